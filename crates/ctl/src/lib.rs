//! `quoratectl`: the command-line client.
//!
//! It uses the etcd v3 API, so it works with Quorate and etcd. Scripts can use it in place of etcdctl: commands, flags,
//! variables, standard output and exit codes are identical (`tests/interop/ctl_compare.sh`). It also has commands that
//! etcdctl lacks, such as `backup`, `migrate`, `top` and `ls`.
//!
//! This file parses the command line and runs one of `commands`. The command turns its flags into a request,
//! `client` sends it to a member, and `print` writes the response in the requested format.
//!
//! The larger commands have folders of their own, which do not import from `commands`:
//!
//! - `backup`: backups on a schedule or continuously, in a directory or a bucket
//! - `snapshot`: downloads and reads snapshot files
//! - `restore`: writes data directories, from both
//! - `migrate`: copies a running etcd, Quorate, Redis or ZooKeeper; also `make-mirror`
//! - `import`: `import`, `export`, `copy` and `undo`
//! - `sync`: keeps files equal to the keys with a prefix
//! - `supervisor`: runs the program of `lock` and `elect`, and stops it in time
//!
//! The remaining modules support all commands:
//!
//! - `keys`: paths, earlier revisions, differences and rollouts
//! - `flags`: global flags, environment variables, and etcdctl's flag syntax
//! - `help`: the overview of all commands
//! - `error`: errors with etcdctl's texts and exit codes
//! - `hints`: suggestions that are printed below an error
//! - `terminal`: prompts, colours, progress, signals and child processes
//! - `go`: strings, numbers, durations and sizes in Go's formats
//! - `duration`: durations in flags
//! - `calendar`: timestamps as text
//! - `local`: files that commands write

// First, because its macros are visible only to the modules after it.
#[macro_use]
mod terminal;

mod backup;
mod calendar;
mod client;
mod commands;
mod duration;
mod error;
mod flags;
#[cfg(test)]
#[path = "../../../tests/support/fuzz.rs"]
mod fuzz;
mod go;
mod help;
mod hints;
mod import;
mod keys;
mod local;
mod migrate;
mod print;
mod restore;
mod snapshot;
#[cfg_attr(not(target_os = "linux"), path = "supervisor/unsupported.rs")]
mod supervisor;
mod sync;

use std::ffi::OsString;
use std::io::{self, BufWriter, IsTerminal, Write};
use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use futures_util::future::LocalBoxFuture;

use crate::client::discovery;
use crate::commands::access::{auth, cert, role, user};
use crate::commands::cluster::{alarm, debug, downgrade, endpoint, member, move_leader, top};
use crate::commands::coordination::{elect, lease, lock, locks};
use crate::commands::keys::history::{self, retention, rollback};
use crate::commands::keys::{browse, diff, edit, follow, kv, rollout, txn, watch};
use crate::commands::performance::{bench, check};
use crate::commands::{completion, data, dynamodb, zookeeper};
use crate::error::Error;
use crate::flags::GlobalFlags;
use crate::keys::message::{MessageArgs, WithMessage};
use crate::migrate::keys::mirror;
use crate::terminal::escaping::Escaping;

/// The command-line client for Quorate and etcd.
#[derive(Debug, Parser)]
#[command(name = "quoratectl", infer_subcommands = true, subcommand_required = true)]
#[command(arg_required_else_help = true, disable_version_flag = true)]
#[command(override_help = help::overview(), disable_help_subcommand = true)]
struct Cli {
    #[command(flatten)]
    flags: GlobalFlags,
    #[command(subcommand)]
    verb: Verb,
}

/// The commands.
#[derive(Debug, Subcommand)]
enum Verb {
    /// Read a key or a range of keys
    Get(follow::FollowArgs),
    /// Write a key
    #[command(long_about = kv::PUT_HELP)]
    Put(WithMessage<kv::PutArgs>),
    /// Delete a key or a range of keys
    Del(WithMessage<kv::DelCommandArgs>),
    /// Execute a transaction: conditions, and requests for both outcomes
    #[command(long_about = txn::HELP)]
    Txn(WithMessage<txn::TxnArgs>),
    /// List keys like files in directories
    Ls(browse::LsArgs),
    /// Print keys as a tree
    Tree(browse::TreeArgs),
    /// Edit a value in your editor
    #[command(long_about = edit::HELP)]
    Edit(WithMessage<edit::EditArgs>),
    /// Compare keys at two revisions
    #[command(long_about = diff::HELP)]
    Diff(diff::DiffArgs),
    /// List who changed keys, when, and how
    #[command(long_about = history::list::HELP)]
    History(history::list::HistoryArgs),
    /// Restore the keys with a prefix to an earlier revision or time
    #[command(long_about = rollback::HELP)]
    Rollback(WithMessage<rollback::RollbackArgs>),
    /// Revert the changes of one revision
    #[command(long_about = import::undo::HELP)]
    Undo(WithMessage<import::undo::UndoArgs>),
    /// Copy the keys with one prefix to another, after showing what changes
    #[command(long_about = import::copy::HELP)]
    Copy(WithMessage<import::copy::CopyArgs>),
    /// List which machines have applied the settings with a prefix
    #[command(long_about = rollout::HELP)]
    Rollout(rollout::RolloutArgs),
    /// Keep the history of a prefix through compactions
    #[command(subcommand, long_about = retention::HELP)]
    Retention(retention::RetentionCommand),
    /// Write the keys with a prefix as YAML, JSON or files
    #[command(long_about = import::export::HELP)]
    Export(import::export::ExportArgs),
    /// Apply YAML, JSON, TOML and other files, after showing what changes
    #[command(long_about = import::IMPORT_HELP)]
    Import(WithMessage<import::ImportArgs>),
    /// Keep files equal to the keys with a prefix
    #[command(long_about = sync::HELP)]
    Sync(sync::SyncArgs),
    /// Print changes of keys as they happen
    #[command(long_about = watch::HELP)]
    Watch(watch::WatchArgs),
    /// Grant, renew, list and revoke leases
    #[command(subcommand_required = true, arg_required_else_help = true)]
    Lease(lease::LeaseArgs),
    /// Acquire a lock and hold it, or run a program while holding it
    #[command(long_about = lock::HELP)]
    Lock(lock::LockArgs),
    /// List locks and elections with their holders and waiters
    #[command(long_about = locks::HELP)]
    Locks(locks::LocksArgs),
    /// Campaign in an election, run a program as its leader, or observe it
    #[command(long_about = elect::HELP)]
    Elect(elect::ElectArgs),
    /// Discard the history before a revision
    Compaction(kv::CompactionArgs),
    /// Show status, health and checksums of members
    #[command(subcommand_required = true, arg_required_else_help = true)]
    Endpoint(endpoint::EndpointArgs),
    /// Show load, latency and problems of all members, live
    #[command(long_about = top::HELP)]
    Top(top::TopArgs),
    /// Save status, metrics and flags of all members to an archive
    #[command(long_about = debug::HELP)]
    Debug(debug::DebugArgs),
    /// List, add, remove, promote and replace members
    #[command(subcommand_required = true, arg_required_else_help = true)]
    Member(member::MemberArgs),
    /// Transfer leadership to another member
    MoveLeader(move_leader::MoveLeaderArgs),
    /// List and disarm alarms
    #[command(subcommand_required = true, arg_required_else_help = true)]
    Alarm(alarm::AlarmArgs),
    /// Enable and disable authentication
    #[command(long_about = auth::HELP)]
    #[command(subcommand_required = true, arg_required_else_help = true)]
    Auth(auth::AuthArgs),
    /// Manage users
    #[command(subcommand_required = true, arg_required_else_help = true, alias = "u")]
    User(user::UserArgs),
    /// Manage roles and their permissions
    #[command(subcommand_required = true, arg_required_else_help = true)]
    Role(role::RoleArgs),
    /// Manage access keys of DynamoDB clients, and show tables
    #[command(long_about = dynamodb::HELP)]
    #[command(subcommand_required = true, arg_required_else_help = true)]
    Dynamodb(dynamodb::DynamoDbArgs),
    /// Create certificates for members, clients and Kubernetes
    #[command(subcommand_required = true, arg_required_else_help = true)]
    Cert(cert::CertArgs),
    /// Prepare the cluster for a downgrade
    #[command(subcommand_required = true, arg_required_else_help = true)]
    Downgrade(downgrade::DowngradeArgs),
    /// Save, inspect and restore snapshots
    #[command(subcommand_required = true, arg_required_else_help = true)]
    Snapshot(data::snapshot::SnapshotArgs),
    /// Back up to a directory or a bucket, and restore from there
    #[command(subcommand_required = true, arg_required_else_help = true)]
    Backup(data::backup::BackupArgs),
    /// Copy keys and their changes to another cluster
    MakeMirror(mirror::MirrorArgs),
    /// Check the performance of the cluster
    #[command(subcommand_required = true, arg_required_else_help = true)]
    Check(check::CheckArgs),
    /// Copy a running etcd, Quorate, Redis or ZooKeeper into this cluster
    #[command(long_about = data::migrate::HELP)]
    Migrate(migrate::MigrateArgs),
    /// Show znodes, sessions and watches of ZooKeeper clients
    #[command(name = "zookeeper", alias = "zk", long_about = zookeeper::HELP)]
    #[command(subcommand_required = true, arg_required_else_help = true)]
    ZooKeeper(zookeeper::ZooKeeperArgs),
    /// Compute the checksum of a snapshot file, as `endpoint hashkv` does for a member
    Hashkv(data::snapshot::HashkvArgs),
    /// Release unused disk space of members
    Defrag(data::snapshot::DefragArgs),
    /// Measure throughput and latency
    #[command(subcommand_required = true, arg_required_else_help = true)]
    Bench(bench::BenchArgs),
    /// Print a completion script for your shell
    #[command(long_about = completion::HELP)]
    Completion(completion::CompletionArgs),
    /// Print completions of a command line, for the scripts of `completion`
    #[command(name = "__complete", hide = true, disable_help_flag = true)]
    Complete {
        /// The words after `quoratectl`; the last one is to be completed
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        words: Vec<String>,
    },
    /// List the flags that every command takes
    Options {
        /// Ignored, as in etcdctl
        #[arg(hide = true)]
        arguments: Vec<OsString>,
    },
    /// Print the version of quoratectl
    Version {
        /// Ignored, as in etcdctl
        #[arg(hide = true)]
        arguments: Vec<OsString>,
    },
    /// Describe all commands, or one
    Help {
        /// A command
        #[arg(value_name = "COMMAND")]
        arguments: Vec<String>,
    },
}

/// Runs the program with the arguments and the environment of this process.
pub fn main() -> ExitCode {
    if let Some(code) = supervisor::run_helper() {
        return code;
    }
    let mut out = BufWriter::new(io::stdout().lock());
    let parsed = parse(&mut out);
    if parsed.is_err() {
        restore::destination::mark_if_restore(&Vec::from_iter(std::env::args_os()));
    }
    let mut out: Box<dyn Write> = match &parsed {
        Ok(Some(cli)) if io::stdout().is_terminal() && !cli.verb.paints() => {
            Box::new(Escaping::new(out))
        }
        _ => Box::new(out),
    };
    let result = parsed.and_then(|cli| cli.map_or(Ok(()), |cli| run(cli, &mut out)));
    let result = result.and_then(|()| Ok(out.flush()?));
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            // Flush even if the command failed, so that the output it wrote before the failure is not lost.
            let flushed = out.flush();
            if !error.is_silent() && flushed.is_ok() {
                eprintln!("Error: {error}");
                if let Some(hint) = error.hint() {
                    eprintln!("{hint}");
                }
            }
            ExitCode::from(error.exit_code())
        }
    }
}

/// The definition of the command line, with etcdctl's flag syntax.
fn command() -> clap::Command {
    flags::with_pflag_syntax(Cli::command())
}

/// Parses the command line. If it asks for help, writes the help and returns `None`.
fn parse(out: &mut dyn Write) -> Result<Option<Cli>, Error> {
    let command = command();
    let mut arguments: Vec<OsString> = std::env::args_os().collect();
    if arguments.is_empty() {
        arguments.push(OsString::from("quoratectl"));
    }
    if arguments[1..] == ["--version"] {
        arguments[1] = OsString::from("version");
    }
    let arguments = flags::verb_first(&command, arguments);
    let parsed = command.clone().try_get_matches_from(&arguments);
    if let Err(error) = &parsed {
        let group = flags::verb(&command, &arguments).filter(|verb| verb.has_subcommands());
        if let Some(error) = group.and_then(|group| flags::unknown_subcommand(error, group)) {
            return Err(error);
        }
        if error.use_stderr() && !is_missing_verb(error) {
            let hint = group.and_then(|it| hints::for_missing_subcommand(error, it, &arguments));
            return Err(match flags::usage(error) {
                Error::Usage { text, .. } if hint.is_some() => Error::Usage { text, hint },
                error => error,
            });
        }
        write!(out, "{}", help::simplified(error.render().to_string()))?;
        return Ok(None);
    }
    // This restarts the process, so it precedes the warnings about variables, which would be printed twice.
    if parsed.as_ref().is_ok_and(data::backup::opens_storage) {
        quorate_os::hide_sync_program(|_| {});
    }
    let variables = flags::environment();
    let arguments = flags::arguments_with_environment(&command, arguments, &variables)?;
    let matches = command.try_get_matches_from(arguments).map_err(|error| flags::usage(&error))?;
    Cli::from_arg_matches(&matches).map(Some).map_err(|error| flags::usage(&error))
}

/// Whether the error is a missing subcommand. As in etcdctl, this case prints help and exits with 0.
fn is_missing_verb(error: &clap::Error) -> bool {
    error.kind() == clap::error::ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
}

fn run(cli: Cli, out: &mut dyn Write) -> Result<(), Error> {
    if let Verb::Version { .. } = cli.verb {
        writeln!(out, "quoratectl version: {}", env!("CARGO_PKG_VERSION"))?;
        writeln!(out, "API version: 3.7")?;
        if let Some(commit) = option_env!("QUORATE_GIT_SHA") {
            writeln!(out, "Git SHA: {commit}")?;
        }
        return Ok(());
    }
    match &cli.verb {
        Verb::Options { .. } => return Ok(write!(out, "{}", flags::help(&command()))?),
        Verb::Help { arguments } => {
            return Ok(write!(out, "{}", help::describe(&command(), arguments)?)?);
        }
        Verb::Completion(args) => return completion::run(args, command(), out),
        Verb::Cert(args) => return cert::run(args, out),
        _ => {}
    }
    let flags = discovery::with_discovered(cli.flags.expand_tls_dir())?;
    let flags = cli.verb.message().map(|message| message.added_to(&flags)).unwrap_or(flags);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let result = runtime.block_on(run_verb(&cli.verb, &flags, out));
    // Do not wait for blocking threads: one may still be reading standard input.
    runtime.shutdown_background();
    result
}

impl Verb {
    /// Whether the command prints colours. It then has to escape the text of users itself.
    fn paints(&self) -> bool {
        matches!(
            self,
            Verb::Ls(_)
                | Verb::Tree(_)
                | Verb::Edit(_)
                | Verb::Diff(_)
                | Verb::History(_)
                | Verb::Rollback(_)
                | Verb::Undo(_)
                | Verb::Copy(_)
                | Verb::Import(_)
                | Verb::Top(_)
        )
    }

    /// The flag `--message`, if the command has it.
    fn message(&self) -> Option<&MessageArgs> {
        match self {
            Verb::Put(WithMessage { message, .. })
            | Verb::Del(WithMessage { message, .. })
            | Verb::Txn(WithMessage { message, .. })
            | Verb::Edit(WithMessage { message, .. })
            | Verb::Rollback(WithMessage { message, .. })
            | Verb::Undo(WithMessage { message, .. })
            | Verb::Copy(WithMessage { message, .. })
            | Verb::Import(WithMessage { message, .. }) => Some(message),
            _ => None,
        }
    }
}

/// The future of a command. Its type is erased, because the compiler copies an async body, with all that it awaits, into
/// every codegen unit that polls it.
fn run_verb<'a>(
    verb: &'a Verb,
    flags: &'a GlobalFlags,
    out: &'a mut dyn Write,
) -> LocalBoxFuture<'a, Result<(), Error>> {
    match verb {
        Verb::Get(args) => Box::pin(follow::get(args, flags, out)),
        Verb::Put(it) => Box::pin(kv::put(&it.args, flags, out)),
        Verb::Del(it) => Box::pin(kv::del(&it.args, flags, out)),
        Verb::Txn(it) => Box::pin(txn::txn(&it.args, flags, out)),
        Verb::Ls(args) => Box::pin(browse::ls(args, flags, out)),
        Verb::Tree(args) => Box::pin(browse::tree(args, flags, out)),
        Verb::Edit(it) => Box::pin(edit::run(&it.args, flags, out)),
        Verb::Diff(args) => Box::pin(diff::run(args, flags, out)),
        Verb::History(args) => Box::pin(history::list::run(args, flags, out)),
        Verb::Retention(command) => Box::pin(retention::run(command, flags, out)),
        Verb::Rollback(it) => Box::pin(rollback::run(&it.args, flags, out)),
        Verb::Undo(it) => Box::pin(import::undo::run(&it.args, flags, out)),
        Verb::Copy(it) => Box::pin(import::copy::run(&it.args, flags, out)),
        Verb::Rollout(args) => Box::pin(rollout::run(args, flags, out)),
        Verb::Export(args) => Box::pin(import::export::run(args, flags, out)),
        Verb::Import(it) => Box::pin(import::import(&it.args, flags, out)),
        Verb::Sync(args) => Box::pin(sync::run(args, flags, out)),
        Verb::Watch(args) => Box::pin(watch::watch(args, flags, out)),
        Verb::Lease(args) => Box::pin(lease::run(args, flags, out)),
        Verb::Lock(args) => Box::pin(lock::lock(args, flags, out)),
        Verb::Locks(args) => Box::pin(locks::run(args, flags, out)),
        Verb::Elect(args) => Box::pin(elect::elect(args, flags, out)),
        Verb::Compaction(args) => Box::pin(kv::compaction(args, flags, out)),
        Verb::Endpoint(args) => Box::pin(endpoint::run(args, flags, out)),
        Verb::Top(args) => Box::pin(top::run(args, flags, out)),
        Verb::Debug(args) => Box::pin(debug::run(args, flags, out)),
        Verb::Member(args) => Box::pin(member::run(args, flags, out)),
        Verb::MoveLeader(args) => Box::pin(move_leader::move_leader(args, flags, out)),
        Verb::Alarm(args) => Box::pin(alarm::run(args, flags, out)),
        Verb::Auth(args) => Box::pin(auth::run(args, flags, out)),
        Verb::User(args) => Box::pin(user::run(args, flags, out)),
        Verb::Role(args) => Box::pin(role::run(args, flags, out)),
        Verb::Dynamodb(args) => Box::pin(dynamodb::run(args, flags, out)),
        Verb::Downgrade(args) => Box::pin(downgrade::run(args, flags, out)),
        Verb::Snapshot(args) => Box::pin(data::snapshot::run(args, flags, out)),
        Verb::Backup(args) => Box::pin(data::backup::run(args, flags, out)),
        Verb::MakeMirror(args) => Box::pin(mirror::run(args, flags, out)),
        Verb::Check(args) => Box::pin(check::run(args, flags, out)),
        Verb::Migrate(args) => Box::pin(data::migrate::run(args, flags, out)),
        Verb::ZooKeeper(args) => Box::pin(zookeeper::run(args, flags, out)),
        Verb::Hashkv(args) => Box::pin(async move { data::snapshot::hashkv(args, flags, out) }),
        Verb::Defrag(args) => Box::pin(data::snapshot::defrag(args, flags, out)),
        Verb::Bench(args) => Box::pin(bench::run(args, flags, out)),
        Verb::Complete { words } => Box::pin(completion::complete(command(), words, flags, out)),
        // Unreachable: `run` handles these without a runtime.
        Verb::Cert(_)
        | Verb::Completion(_)
        | Verb::Help { .. }
        | Verb::Options { .. }
        | Verb::Version { .. } => Box::pin(async { Ok(()) }),
    }
}
