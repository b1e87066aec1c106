//! Commands that are executed by the connection rather than on the keyspace. They are listed in the command table so
//! that COMMAND reports them and their number of arguments is checked.

use super::args::{is, option_value};
use crate::keyspace::entry::Entry;
use crate::keyspace::{View, Work};
use crate::reply::{Answer, Error, Reply};
use crate::settings;
use crate::spec::Run::{Read, Session, Write};
use crate::spec::{Args, Spec, table};

pub(crate) const CONNECTION: &[Spec] = table! {
    "hello", -1, Session, [NOSCRIPT LOADING STALE FAST NO_AUTH], (0 0 0), Reads, Arguments, Never, Level1, "Selects the protocol version, and can authenticate.";
    "auth", -2, Session, [NOSCRIPT LOADING STALE FAST NO_AUTH], (0 0 0), Reads, Arguments, Never, Level1, "Authenticates the connection.";
    "ping", -1, Session, [FAST], (0 0 0), Reads, Arguments, Never, Level1, "Checks that the server responds.";
    "echo", 2, Session, [FAST LOADING STALE], (0 0 0), Reads, Arguments, Never, Level1, "Returns its argument.";
    "select", 2, Session, [LOADING STALE FAST], (0 0 0), Reads, Arguments, Never, Level1, "Selects one of the 16 databases.";
    "quit", -1, Session, [NOSCRIPT LOADING STALE FAST NO_AUTH], (0 0 0), Reads, Arguments, Never, Level1, "Closes the connection.";
    "reset", 1, Session, [NOSCRIPT LOADING STALE FAST NO_AUTH], (0 0 0), Reads, Arguments, Never, Level1, "Resets the connection to its initial state.";
    "client", -2, Session, [NOSCRIPT LOADING STALE], (0 0 0), Reads, Arguments, Never, Level1, "Shows and changes client connections.";
};

pub(crate) const PUBSUB: &[Spec] = table! {
    "subscribe", -2, Session, [PUBSUB NOSCRIPT LOADING STALE], (0 0 0), Reads, Arguments, Never, Level1, "Subscribes to channels.";
    "unsubscribe", -1, Session, [PUBSUB NOSCRIPT LOADING STALE], (0 0 0), Reads, Arguments, Never, Level1, "Unsubscribes from channels.";
    "psubscribe", -2, Session, [PUBSUB NOSCRIPT LOADING STALE], (0 0 0), Reads, Arguments, Never, Level1, "Subscribes to all channels that match a pattern.";
    "punsubscribe", -1, Session, [PUBSUB NOSCRIPT LOADING STALE], (0 0 0), Reads, Arguments, Never, Level1, "Unsubscribes from patterns.";
    "ssubscribe", -2, Session, [PUBSUB NOSCRIPT LOADING STALE], (1 -1 1), Reads, Arguments, Never, Level1, "Subscribes to shard channels.";
    "sunsubscribe", -1, Session, [PUBSUB NOSCRIPT LOADING STALE], (1 -1 1), Reads, Arguments, Never, Level1, "Unsubscribes from shard channels.";
    "publish", 3, Write(publish), [PUBSUB LOADING STALE FAST], (0 0 0), Updates, Arguments, Never, Level1, "Publishes a message to a channel.";
    "spublish", 3, Write(publish), [PUBSUB LOADING STALE FAST], (1 1 1), Updates, Arguments, Never, Level1, "Publishes a message to a shard channel.";
    "pubsub", -2, Session, [PUBSUB LOADING STALE], (0 0 0), Reads, Arguments, Never, Level1, "Shows channels and their subscribers.";
};

pub(crate) const SERVER: &[Spec] = table! {
    "info", -1, Session, [LOADING STALE], (0 0 0), Reads, Arguments, Never, Level1, "Returns information about the server.";
    "command", -1, Session, [LOADING STALE], (0 0 0), Reads, Arguments, Never, Level1, "Describes the commands.";
    "config", -2, Write(settings::set), [ADMIN NOSCRIPT LOADING STALE], (0 0 0), Updates, Arguments, Never, Level1, "Reads and changes settings.";
    "time", 1, Session, [LOADING STALE FAST], (0 0 0), Reads, Arguments, Never, Level1, "Returns the time of the cluster.";
    "acl", -2, Session, [NOSCRIPT LOADING STALE], (0 0 0), Reads, Arguments, Never, Level1, "Shows the current user.";
    "memory", -2, Read(memory), [], (2 2 1), Reads, Arguments, Never, Level1, "Shows memory usage.";
    "slowlog", -2, Session, [ADMIN LOADING STALE], (0 0 0), Reads, Arguments, Never, Level1, "Shows slow commands.";
    "latency", -2, Session, [ADMIN NOSCRIPT LOADING STALE], (0 0 0), Reads, Arguments, Never, Level1, "Shows latency events.";
    "monitor", 1, Session, [ADMIN NOSCRIPT LOADING STALE], (0 0 0), Reads, Arguments, Never, Level1, "Shows the commands that this member receives.";
    "role", 1, Session, [NOSCRIPT LOADING STALE FAST], (0 0 0), Reads, Arguments, Never, Level1, "Returns the role of this member.";
    "replicaof", 3, Session, [ADMIN NOSCRIPT STALE], (0 0 0), Reads, Arguments, Never, Level2, "Accepts NO ONE. Members replicate only each other.";
    "slaveof", 3, Session, [ADMIN NOSCRIPT STALE], (0 0 0), Reads, Arguments, Never, Level2, "The former name of REPLICAOF.";
    "lastsave", 1, Session, [LOADING STALE FAST], (0 0 0), Reads, Arguments, Never, Level1, "Returns the time of the last save. All acknowledged data is saved.";
    "save", 1, Session, [ADMIN NOSCRIPT NO_MULTI], (0 0 0), Reads, Arguments, Never, Level1, "Has no effect: all acknowledged data is on disk.";
    "bgsave", -1, Session, [ADMIN NOSCRIPT], (0 0 0), Reads, Arguments, Never, Level1, "Has no effect: all acknowledged data is on disk.";
    "bgrewriteaof", 1, Session, [ADMIN NOSCRIPT], (0 0 0), Reads, Arguments, Never, Level1, "Has no effect: the log is compacted automatically.";
    "debug", -2, Session, [ADMIN NOSCRIPT LOADING STALE], (0 0 0), Reads, Arguments, Never, Level1, "Supports SLEEP, and accepts some subcommands without effect.";
    "lolwut", -1, Session, [READONLY FAST], (0 0 0), Reads, Arguments, Never, Level1, "Returns the release.";
    "cluster", -2, Session, [STALE], (0 0 0), Reads, Arguments, Never, Level1, "In cluster mode, describes the members as one shard.";
    "readonly", 1, Session, [LOADING STALE FAST], (0 0 0), Reads, Arguments, Never, Level1, "Allows stale reads on this connection.";
    "readwrite", 1, Session, [LOADING STALE FAST], (0 0 0), Reads, Arguments, Never, Level1, "Requires linearizable reads on this connection.";
    "wait", 3, Session, [], (0 0 0), Reads, Arguments, Never, Level1, "Returns how many members have all writes.";
    "waitaof", 4, Session, [NOSCRIPT], (0 0 0), Reads, Arguments, Never, Level1, "Returns how many members have all writes on disk.";
    "module", -2, Session, [ADMIN NOSCRIPT], (0 0 0), Reads, Arguments, Never, Level1, "Lists the modules, of which there are none.";
    "function", -2, Session, [NOSCRIPT], (0 0 0), Reads, Arguments, Never, Level1, "Lists the functions, of which there are none.";
};

pub(crate) const TRANSACTIONS: &[Spec] = table! {
    "multi", 1, Session, [NOSCRIPT LOADING STALE FAST], (0 0 0), Reads, Arguments, Never, Level1, "Starts a transaction.";
    "exec", 1, Session, [NOSCRIPT LOADING STALE], (0 0 0), Reads, Arguments, Never, Level1, "Executes the queued commands atomically.";
    "discard", 1, Session, [NOSCRIPT LOADING STALE FAST], (0 0 0), Reads, Arguments, Never, Level1, "Discards the queued commands.";
    "watch", -2, Session, [NOSCRIPT LOADING STALE FAST NO_MULTI], (1 -1 1), Reads, Arguments, Never, Level1, "Cancels the next EXEC if one of the keys changes before it.";
    "unwatch", 1, Session, [NOSCRIPT LOADING STALE FAST], (0 0 0), Reads, Arguments, Never, Level1, "Removes all keys from WATCH.";
};

/// PUBLISH in a transaction or script. Each cluster member delivers the message to its own subscribers when it applies
/// the log entry, so the total number of receivers is not known here.
fn publish(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    work.publish(&args[1], &args[2], is(&args[0], "SPUBLISH"));
    Ok(Reply::Integer(0))
}

/// MEMORY USAGE. The connection executes the other subcommands, which access no keys.
fn memory(view: &View<'_>, args: Args<'_>) -> Answer {
    match &args[1..] {
        [part, key, rest @ ..] if is(part, "USAGE") => {
            option_value(rest, "SAMPLES", view.space.rules, |_| Ok(()))?;
            let bytes = view.entry(key).map(Entry::bytes);
            Ok(bytes.map_or(Reply::Null, Reply::count))
        }
        _ => Err(Error::SYNTAX),
    }
}
