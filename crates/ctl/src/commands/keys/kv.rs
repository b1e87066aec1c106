//! `get`, `put`, `del` and `compaction`.
//!
//! Flags are converted to requests in separate functions, so that `txn` can reuse them: its input lines take the same
//! flags.

use std::ffi::OsString;
use std::io::{Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use quorate_proto::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, PutRequest, RangeRequest,
};
use quorate_proto::mvccpb::KeyValue;

use crate::client::range::{bytes_of, key_range};
use crate::client::{Client, Repeat, client_and_format, reader_and_format};
use crate::commands::printer;
use crate::error::Error;
use crate::flags::{GlobalFlags, parse_int};
use crate::go;
use crate::import::revert::UndoOnFailureArgs;
use crate::keys::diff::Difference;
use crate::keys::moment::revision_at;
use crate::keys::past::Source;
use crate::keys::path::warn_of_deleted_siblings;
use crate::keys::rollout::Change;
use crate::keys::time::Time;
use crate::print::{Format, Output};

/// Long help of `put`.
pub(crate) const PUT_HELP: &str = "\
Writes a key.

Without VALUE, the value is read from standard input, unless --ignore-value keeps the current one. If VALUE begins \
with a dash, write `--` before KEY: `put -- KEY -1`.";

/// Flags and arguments of `get`.
#[derive(Args, Clone, Debug)]
pub(crate) struct GetArgs {
    /// l for linearizable reads, s for serializable ones, which may be stale
    #[arg(long, default_value = "l")]
    consistency: String,
    /// Sort order: ASCEND (default) or DESCEND
    #[arg(long, default_value = "", hide_default_value = true)]
    order: String,
    /// Sort by KEY, VALUE, VERSION, CREATE or MODIFY
    #[arg(long, default_value = "", hide_default_value = true)]
    sort_by: String,
    /// Maximum number of keys; 0 is unlimited
    #[arg(long, default_value = "0", value_parser = parse_int)]
    limit: i64,
    /// Read all keys that begin with KEY
    #[arg(long)]
    prefix: bool,
    /// Read KEY and all keys after it, in byte order
    #[arg(long)]
    from_key: bool,
    /// Read at this revision; 0 is the current one
    #[arg(long, default_value = "0", value_parser = parse_int)]
    rev: i64,
    /// Print keys without values
    #[arg(long)]
    keys_only: bool,
    /// Print only the number of keys
    #[arg(long)]
    count_only: bool,
    /// Print values without keys; only with -w simple
    #[arg(long)]
    pub(crate) print_value_only: bool,
    /// Skip keys created before this revision
    #[arg(long, default_value = "0", value_parser = parse_int)]
    min_create_rev: i64,
    /// Skip keys created after this revision
    #[arg(long, default_value = "0", value_parser = parse_int)]
    max_create_rev: i64,
    /// Skip keys last changed before this revision
    #[arg(long, default_value = "0", value_parser = parse_int)]
    min_mod_rev: i64,
    /// Skip keys last changed after this revision
    #[arg(long, default_value = "0", value_parser = parse_int)]
    max_mod_rev: i64,
    /// Receive the response in parts, with RangeStream
    #[arg(long)]
    stream: bool,
    /// A key, or the start and the exclusive end of a range
    #[arg(value_name = "KEY [RANGE_END]")]
    arguments: Vec<OsString>,
}

/// Flags and arguments of `put`.
#[derive(Args, Clone, Debug)]
pub(crate) struct PutArgs {
    /// Attach the key to the lease with this hexadecimal ID
    #[arg(long, default_value = "0")]
    lease: String,
    /// Print the previous key and value
    #[arg(long)]
    prev_kv: bool,
    /// Keep the current value
    #[arg(long)]
    ignore_value: bool,
    /// Keep the current lease
    #[arg(long)]
    ignore_lease: bool,
    #[command(flatten)]
    undo: UndoOnFailureArgs,
    /// A key and its value
    #[arg(value_name = "KEY VALUE")]
    arguments: Vec<OsString>,
}

/// Flags and arguments of the command `del`.
#[derive(Args, Clone, Debug)]
pub(crate) struct DelCommandArgs {
    #[command(flatten)]
    del: DelArgs,
    #[command(flatten)]
    undo: UndoOnFailureArgs,
}

/// Those that `del` also has in a transaction.
#[derive(Args, Clone, Debug)]
pub(crate) struct DelArgs {
    /// Delete all keys that begin with KEY
    #[arg(long)]
    prefix: bool,
    /// Print the deleted keys and values
    #[arg(long)]
    prev_kv: bool,
    /// Delete KEY and all keys after it, in byte order
    #[arg(long)]
    from_key: bool,
    /// Delete a range immediately, without a delay to cancel
    #[arg(long)]
    range: bool,
    /// A key, or the start and the exclusive end of a range
    #[arg(value_name = "KEY [RANGE_END]")]
    arguments: Vec<OsString>,
}

/// Flags and arguments of `compaction`.
#[derive(Args, Clone, Debug)]
pub(crate) struct CompactionArgs {
    /// Wait until the old revisions are deleted from disk
    #[arg(long)]
    physical: bool,
    /// The oldest revision to keep
    #[arg(value_name = "REVISION")]
    arguments: Vec<OsString>,
}

/// Runs `get`. If `at` is given, reads the keys as they were at that time. Returns the client and the revision that was
/// read, so that the caller can watch for later changes.
pub(crate) async fn get(
    args: &GetArgs,
    at: Option<Time>,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(Client, i64), Error> {
    let mut request = range_request(args)?;
    let (client, format) = reader_and_format(flags, request.serializable)?;
    let mut source = Source::Store;
    if let Some(time) = at {
        request.revision = revision_at(&client, (&request.key, &request.range_end), time).await?;
        source = Source::find(&client, &request).await?;
    }
    let response = source.range(&client, &request, args.stream).await?;
    // As in etcdctl, these flags are checked only after the request has been sent.
    if args.count_only && format != Format::Fields {
        let text = "--count-only is only for `--write-out=fields`";
        return Err(Error::BadArgs(text.to_owned()));
    }
    if args.print_value_only && format != Format::Simple {
        let text = "print-value-only is only for `--write-out=simple`";
        return Err(Error::BadArgs(text.to_owned()));
    }
    let mut printer = printer(format, flags, out);
    printer.value_only = args.print_value_only;
    printer.print(&Output::Get(&response))?;
    let current = response.header.map_or(0, |header| header.revision);
    Ok((client, if request.revision == 0 { current } else { request.revision }))
}

/// Runs `put`.
pub(crate) async fn put(
    args: &PutArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let mut request = put_request(args, &mut std::io::stdin().lock())?;
    request.prev_kv |= args.undo.is_set();
    let wait = args.undo.wait();
    wait.check_value(&request.value)?;
    let (client, format) = client_and_format(flags)?;
    let limit = client.response_bytes_max();
    let mut response = client
        .call_once(&request, |session, request| async move {
            KvClient::new(session.channel).max_decoding_message_size(limit).put(request).await
        })
        .await?;
    let old = if args.prev_kv { response.prev_kv.clone() } else { response.prev_kv.take() };
    printer(format, flags, out).print(&Output::Put(&response))?;
    out.flush()?;
    let revision = response.header.unwrap_or_default().revision;
    let waiting = Box::pin(wait.for_revision(&client, [request.key.clone()], revision));
    let written = KeyValue { key: request.key, value: request.value, ..KeyValue::default() };
    let new = if request.ignore_value { old.clone() } else { Some(written) };
    let change = Change { differences: &[Difference { old, new }], revisions: revision..=revision };
    args.undo.supervise(waiting, change, &client, flags).await
}

/// Runs `del`.
pub(crate) async fn del(
    args: &DelCommandArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let wait = args.undo.wait();
    args.del.arguments.iter().try_for_each(|key| wait.check_value(key.as_bytes()))?;
    let mut request = delete_request(&args.del)?;
    request.prev_kv |= args.undo.is_set();
    let (client, format) = client_and_format(flags)?;
    let limit = client.response_bytes_max();
    let mut response = client
        .call_once(&request, |session, request| async move {
            let mut kv = KvClient::new(session.channel).max_decoding_message_size(limit);
            kv.delete_range(request).await
        })
        .await?;
    if let Some(header) = &response.header
        && response.deleted > 1
    {
        warn_of_deleted_siblings(&client, &request, header.revision).await;
    }
    let deleted = if args.del.prev_kv {
        response.prev_kvs.clone()
    } else {
        std::mem::take(&mut response.prev_kvs)
    };
    printer(format, flags, out).print(&Output::Delete(&response))?;
    out.flush()?;
    let revision = response.header.filter(|_| response.deleted > 0).map(|header| header.revision);
    let waiting = Box::pin(wait.for_deletion(&client, &request, revision));
    let Some(revision) = revision else { return waiting.await };
    let differences =
        Vec::from_iter(deleted.into_iter().map(|old| Difference { old: Some(old), new: None }));
    let change = Change { differences: &differences, revisions: revision..=revision };
    args.undo.supervise(waiting, change, &client, flags).await
}

/// Runs `compaction`.
pub(crate) async fn compaction(
    args: &CompactionArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let [revision] = args.arguments.as_slice() else {
        return Err(Error::BadArgs("compaction command needs 1 argument".to_owned()));
    };
    let text = revision.to_string_lossy();
    let revision = go::parse_int(&text, 10).map_err(Error::General)?;
    let request = CompactionRequest { revision, physical: args.physical };
    let (client, _) = client_and_format(flags)?;
    client
        .call(Repeat::Never, &request, |session, request| async move {
            KvClient::new(session.channel).compact(request).await
        })
        .await?;
    writeln!(out, "compacted revision {revision}")?;
    Ok(())
}

const PREFIX_AND_FROM_KEY: &str =
    "`--prefix` and `--from-key` cannot be set at the same time, choose one";
const RANGE_END_TOO_MANY: &str =
    "too many arguments, only accept one argument when `--prefix` or `--from-key` is set";

/// Converts the flags of `get` to a request.
pub(crate) fn range_request(args: &GetArgs) -> Result<RangeRequest, Error> {
    let Some(key) = args.arguments.first() else {
        return Err(Error::BadArgs(
            "get command needs one argument as key and an optional argument as range_end"
                .to_owned(),
        ));
    };
    if args.prefix && args.from_key {
        return Err(Error::BadArgs(PREFIX_AND_FROM_KEY.to_owned()));
    }
    if args.keys_only && args.count_only {
        let text = "`--keys-only` and `--count-only` cannot be set at the same time, choose one";
        return Err(Error::BadArgs(text.to_owned()));
    }
    let serializable = is_serializable(&args.consistency)?;
    let range_end = args.arguments.get(1);
    if range_end.is_some() && (args.prefix || args.from_key) {
        return Err(Error::BadArgs(RANGE_END_TOO_MANY.to_owned()));
    }
    let (sort_order, sort_target) = sort(&args.order, &args.sort_by)?;
    check_revisions("Create", args.min_create_rev, args.max_create_rev)?;
    check_revisions("Mod", args.min_mod_rev, args.max_mod_rev)?;
    let (key, range_end) = key_range(key, range_end, args.prefix, args.from_key);
    Ok(RangeRequest {
        key,
        range_end,
        limit: args.limit,
        revision: args.rev.max(0),
        sort_order: sort_order.into(),
        sort_target: sort_target.into(),
        serializable,
        keys_only: args.keys_only,
        count_only: args.count_only,
        min_mod_revision: args.min_mod_rev.max(0),
        max_mod_revision: args.max_mod_rev.max(0),
        min_create_revision: args.min_create_rev.max(0),
        max_create_revision: args.max_create_rev.max(0),
    })
}

/// Parses `--consistency`: whether reads are serializable.
pub(crate) fn is_serializable(consistency: &str) -> Result<bool, Error> {
    match consistency {
        "s" => Ok(true),
        "l" => Ok(false),
        other => {
            let other = go::quote(other.as_bytes());
            Err(Error::BadFeature(format!("unknown consistency flag {other}")))
        }
    }
}

fn check_revisions(kind: &str, min: i64, max: i64) -> Result<(), Error> {
    if max > 0 && min > max {
        let text = format!("getMin{kind}Rev(={min}) > getMax{kind}Rev(={max})");
        return Err(Error::BadFeature(text));
    }
    Ok(())
}

fn sort(order: &str, target: &str) -> Result<(SortOrder, SortTarget), Error> {
    let sort_order = match order.to_uppercase().as_str() {
        "" => SortOrder::None,
        "ASCEND" => SortOrder::Ascend,
        "DESCEND" => SortOrder::Descend,
        _ => return Err(Error::BadFeature(format!("bad sort order {order}"))),
    };
    let sort_target = match target.to_uppercase().as_str() {
        "" | "KEY" => SortTarget::Key,
        "CREATE" => SortTarget::Create,
        "MODIFY" => SortTarget::Mod,
        "VALUE" => SortTarget::Value,
        "VERSION" => SortTarget::Version,
        _ => return Err(Error::BadFeature(format!("bad sort target {target}"))),
    };
    // As in etcd's client, omit this sort order. Keys are ascending anyway, and without a sort order the server can
    // stop reading at the limit.
    if (sort_order, sort_target) == (SortOrder::Ascend, SortTarget::Key) {
        return Ok((SortOrder::None, sort_target));
    }
    Ok((sort_order, sort_target))
}

/// Converts the flags of `put` to a request. The value may be read from `stdin`.
pub(crate) fn put_request(args: &PutArgs, stdin: &mut dyn Read) -> Result<PutRequest, Error> {
    let arguments = || {
        let text = "put command needs 1 argument and input from stdin or 2 arguments";
        Error::BadArgs(text.to_owned())
    };
    let key = bytes_of(args.arguments.first().ok_or_else(arguments)?);
    if args.ignore_value && args.arguments.len() > 1 {
        let text = "put command needs only 1 argument when 'ignore-value' is set";
        return Err(Error::BadArgs(text.to_owned()));
    }
    let value = match args.arguments.get(1) {
        _ if args.ignore_value => Bytes::new(),
        Some(_) if args.arguments.len() > 2 => {
            // etcdctl ignores the further arguments, and so stores only the first word of an unquoted value.
            let text = "put command takes one value; put quotes around a value with spaces";
            return Err(Error::BadArgs(text.to_owned()));
        }
        Some(value) => bytes_of(value),
        None => {
            let mut value = Vec::new();
            let read = stdin.read_to_end(&mut value);
            if read.is_err() || value.is_empty() {
                return Err(arguments());
            }
            value.into()
        }
    };
    let lease = go::parse_int(&args.lease, 16)
        .map_err(|cause| Error::BadArgs(format!("bad lease ID ({cause}), expecting ID in Hex")))?;
    Ok(PutRequest {
        key,
        value,
        lease,
        prev_kv: args.prev_kv,
        ignore_value: args.ignore_value,
        ignore_lease: args.ignore_lease,
    })
}

/// Converts the flags of `del` to a request.
///
/// As in etcdctl, deleting a range without `--range` is delayed by two seconds, so that the user can cancel.
pub(crate) fn delete_request(args: &DelArgs) -> Result<DeleteRangeRequest, Error> {
    let (key, range_end) = match args.arguments.as_slice() {
        [key] => (key, None),
        [key, end] => (key, Some(end)),
        _ => {
            return Err(Error::BadArgs(
                "del command needs one argument as key and an optional argument as range_end"
                    .to_owned(),
            ));
        }
    };
    if args.prefix && args.from_key {
        return Err(Error::BadArgs(PREFIX_AND_FROM_KEY.to_owned()));
    }
    if let Some(end) = range_end {
        if args.prefix || args.from_key {
            return Err(Error::BadArgs(RANGE_END_TOO_MANY.to_owned()));
        }
        if !args.range {
            let from = go::quote(key.as_bytes());
            let to = go::quote(end.as_bytes());
            eprintln!(
                "Warning: Keys between {from} and {to} will be deleted. Please interrupt the \
                 command within next 2 seconds to cancel. You can provide `--range` flag to \
                 avoid the delay."
            );
            std::thread::sleep(Duration::from_secs(2));
        }
    }
    let (key, range_end) = key_range(key, range_end, args.prefix, args.from_key);
    Ok(DeleteRangeRequest { key, range_end, prev_kv: args.prev_kv })
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::client::range::prefix_end;
    use crate::{Cli, Verb};

    fn get_args(line: &[&str]) -> GetArgs {
        let line = ["quoratectl", "get"].iter().chain(line);
        match Cli::try_parse_from(line).unwrap().verb {
            Verb::Get(args) => args.get,
            other => panic!("{other:?}"),
        }
    }

    fn interval(line: &[&str]) -> (Vec<u8>, Vec<u8>) {
        let request = range_request(&get_args(line)).unwrap();
        (request.key.to_vec(), request.range_end.to_vec())
    }

    #[test]
    fn prefix_end_carries_over_high_bytes() {
        for (prefix, end) in [
            (&b"a"[..], &b"b"[..]),
            (b"a\xff", b"b"),
            (b"a\xff\xff", b"b"),
            (b"ab", b"ac"),
            (b"\xff", b"\0"),
            (b"\xff\xff", b"\0"),
            (b"", b"\0"),
        ] {
            assert_eq!(prefix_end(prefix), end, "{prefix:?}");
        }
    }

    #[test]
    fn keys_and_flags_become_intervals() {
        let pair = |key: &[u8], end: &[u8]| (key.to_vec(), end.to_vec());
        assert_eq!(interval(&["k"]), pair(b"k", b""));
        assert_eq!(interval(&["k", "l"]), pair(b"k", b"l"));
        assert_eq!(interval(&["k", "l", "ignored"]), pair(b"k", b"l"));
        assert_eq!(interval(&["--prefix", "k"]), pair(b"k", b"l"));
        assert_eq!(interval(&["--prefix", ""]), pair(b"\0", b"\0"));
        assert_eq!(interval(&["--from-key", "k"]), pair(b"k", b"\0"));
        assert_eq!(interval(&["--from-key", ""]), pair(b"\0", b"\0"));
    }

    #[test]
    fn ascending_order_needs_no_sort_request() {
        assert_eq!(sort("ascend", "").unwrap(), (SortOrder::None, SortTarget::Key));
        assert_eq!(sort("Descend", "key").unwrap(), (SortOrder::Descend, SortTarget::Key));
        assert_eq!(sort("", "modify").unwrap(), (SortOrder::None, SortTarget::Mod));
        assert_eq!(sort("up", "").unwrap_err().to_string(), "bad sort order up");
        assert_eq!(sort("", "x").unwrap_err().exit_code(), 4);
    }

    #[test]
    fn missing_value_is_read_from_standard_input() {
        let args = PutArgs {
            lease: "1f".to_owned(),
            undo: UndoOnFailureArgs::default(),
            prev_kv: false,
            ignore_value: false,
            ignore_lease: false,
            arguments: vec![OsString::from("k")],
        };
        let request = put_request(&args, &mut &b"piped\n"[..]).unwrap();
        assert_eq!((request.value.as_ref(), request.lease), (&b"piped\n"[..], 31));
        assert_eq!(put_request(&args, &mut &b""[..]).unwrap_err().exit_code(), 128);
        let bad = PutArgs { lease: "zz".to_owned(), ..args };
        assert_eq!(
            put_request(&bad, &mut &b"v"[..]).unwrap_err().to_string(),
            r#"bad lease ID (strconv.ParseInt: parsing "zz": invalid syntax), expecting ID in Hex"#
        );
    }
}
