//! `make-mirror`: copies keys to another cluster, and then their changes.
//!
//! As in etcdctl, the command ignores leases, and does not delete keys that only the destination has. Use `migrate` if
//! you need leases to be copied or extra keys to be deleted. All writes are idempotent, so the command can retry after
//! a failure of either side.

use std::convert::Infallible;
use std::io::{self, Write};
use std::time::Duration;

use clap::Args;
use futures_util::{StreamExt, TryStreamExt, stream};
use quorate_client::Error as ClientError;
use quorate_client::raw::Refusal;
use quorate_client::raw::{End, Leader, Pages, Watcher};
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{
    DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, WatchCreateRequest,
    WatchResponse,
};
use quorate_proto::mvccpb::event::EventType;
use quorate_proto::mvccpb::{Event, KeyValue};
use tokio::time::{MissedTickBehavior, interval};
use tonic::Status;

use crate::client::range::key_range;
use crate::client::{Client, client_and_format};
use crate::error::Error;
use crate::flags::{GlobalFlags, parse_int, parse_uint};
use crate::terminal;

/// Interval at which the number of copied keys is printed.
const REPORT_INTERVAL: Duration = Duration::from_secs(30);

/// Writes in flight during the first copy.
const WRITES_MAX: usize = 32;

/// Flags and arguments of `make-mirror`.
#[derive(Args, Clone, Debug)]
pub(crate) struct MirrorArgs {
    /// Copy only keys that begin with this
    #[arg(long, default_value = "", hide_default_value = true)]
    prefix: String,
    /// Copy only changes from this revision on; 0 copies all keys first
    #[arg(long, default_value = "0", value_parser = parse_int)]
    rev: i64,
    /// If a compaction or a restore has caused a gap, copy all keys again instead of exiting; keys deleted in the gap remain
    #[arg(long)]
    resume: bool,
    /// Maximum number of changes per transaction
    #[arg(long, default_value = "128", value_parser = parse_uint)]
    max_txn_ops: u64,
    /// Replace --prefix with this in the destination
    #[arg(long, default_value = "", hide_default_value = true)]
    dest_prefix: String,
    /// Remove --prefix in the destination
    #[arg(long)]
    no_dest_prefix: bool,
    /// Client certificate file for the destination
    #[arg(long)]
    dest_cert: Option<String>,
    /// Private key file of --dest-cert
    #[arg(long)]
    dest_key: Option<String>,
    /// Verify certificates of the destination with the CA certificates in this file
    #[arg(long)]
    dest_cacert: Option<String>,
    /// Connect to the destination without TLS
    #[arg(long, default_value = "true")]
    dest_insecure_transport: bool,
    /// Log in to the destination as NAME or NAME:PASSWORD
    #[arg(long, default_value = "", hide_default_value = true)]
    dest_user: String,
    /// Password for --dest-user=NAME
    #[arg(long, default_value = "", hide_default_value = true)]
    dest_password: String,
    /// Endpoint of the destination
    #[arg(value_name = "DESTINATION")]
    arguments: Vec<String>,
}

/// Runs `make-mirror` until an error or a signal.
pub(crate) async fn run(
    args: &MirrorArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let [destination] = &args.arguments[..] else {
        let text = "make-mirror takes one destination argument";
        return Err(Error::BadArgs(text.to_owned()));
    };
    let to = Client::new(&flags_of_destination(args, destination, flags)?)?;
    let (from, _) = client_and_format(flags)?;
    if args.no_dest_prefix && !args.dest_prefix.is_empty() {
        let text = "`--dest-prefix` and `--no-dest-prefix` cannot be set at the same time, \
                    choose one";
        return Err(Error::BadArgs(text.to_owned()));
    }
    // Apply the destination prefix even with --rev. etcdctl ignores the prefix if --rev is given, so in that case the
    // two programs write to different keys.
    let prefix = match args.no_dest_prefix || !args.dest_prefix.is_empty() {
        true => &args.dest_prefix,
        false => &args.prefix,
    };
    let operations_max = usize::try_from(args.max_txn_ops).unwrap_or(usize::MAX);
    let mirror = Mirror {
        from,
        to,
        old_prefix_bytes: args.prefix.len(),
        prefix: prefix.as_bytes(),
        operations_max: if operations_max == 0 { usize::MAX } else { operations_max },
        total: std::cell::Cell::new(0),
    };
    let work = mirror.run(args);
    tokio::pin!(work);
    let mut reports = interval(REPORT_INTERVAL);
    reports.set_missed_tick_behavior(MissedTickBehavior::Delay);
    reports.tick().await;
    loop {
        tokio::select! {
            result = &mut work => return result,
            _ = reports.tick() => {
                writeln!(out, "{}", mirror.total.get())?;
                out.flush()?;
            }
        }
    }
}

fn flags_of_destination(
    args: &MirrorArgs,
    destination: &str,
    flags: &GlobalFlags,
) -> Result<GlobalFlags, Error> {
    let is_asked = !args.dest_user.is_empty()
        && args.dest_password.is_empty()
        && !args.dest_user.contains(':');
    let password = match is_asked {
        true => terminal::ask_hidden("Destination Password: ", &mut io::stdout())?,
        false => args.dest_password.clone(),
    };
    Ok(GlobalFlags {
        endpoints: vec![destination.to_owned()],
        user: args.dest_user.clone(),
        password,
        auth_jwt_token: String::new(),
        insecure_transport: args.dest_insecure_transport,
        insecure_skip_tls_verify: false,
        cacert: args.dest_cacert.clone(),
        cert: args.dest_cert.clone(),
        key: args.dest_key.clone(),
        discovery_srv: String::new(),
        ..flags.clone()
    })
}

struct Mirror<'a> {
    from: Client,
    to: Client,
    /// Length of the prefix that is removed from keys.
    old_prefix_bytes: usize,
    /// The prefix that replaces the removed prefix.
    prefix: &'a [u8],
    /// Maximum number of changes per transaction.
    operations_max: usize,
    /// Number of changes written to the destination.
    total: std::cell::Cell<u64>,
}

impl Mirror<'_> {
    async fn run(&self, args: &MirrorArgs) -> Result<(), Error> {
        let mut revision = args.rev;
        if revision <= 1 {
            // Fail if the source is unreachable at the start. Later outages are waited out.
            self.from.within_timeout(self.from.session(None)).await?;
        }
        loop {
            let Err(error) = self.mirror(&args.prefix, revision).await;
            if !(args.resume
                && (error.is_compacted() || matches!(error, ClientError::HistoryChanged)))
            {
                return Err(error.into());
            }
            let cause = Error::from(error);
            eprintln!("Warning: {cause}; copying all keys again, without deleting any");
            revision = 0;
        }
    }

    async fn mirror(&self, prefix: &str, revision: i64) -> Result<Infallible, ClientError> {
        let (key, range_end) = key_range(&prefix.into(), None, true, false);
        let everything = RangeRequest { key, range_end, ..RangeRequest::default() };
        let start = match revision > 1 {
            true => revision,
            false => self.copy(&everything).await? + 1,
        };
        let request = WatchCreateRequest {
            key: everything.key,
            range_end: everything.range_end,
            start_revision: start,
            ..WatchCreateRequest::default()
        };
        let mut watcher = Watcher::new(&self.from, request, Leader::Optional);
        if revision <= 1 {
            watcher = watcher.after_read();
        }
        loop {
            match watcher.next().await {
                Ok(response) if response.compact_revision != 0 => {
                    let text = "etcdserver: mvcc: required revision has been compacted";
                    return Err(ClientError::Rpc(Status::out_of_range(text)));
                }
                Ok(response) => self.follow(response).await?,
                Err(End::Failed(error)) => return Err(error),
                Err(End::Canceled) => {
                    return Err(ClientError::WatchCanceled("the watch was canceled".to_owned()));
                }
            }
        }
    }

    /// Copies all keys at one revision, and returns the revision.
    async fn copy(&self, everything: &RangeRequest) -> Result<i64, ClientError> {
        let mut pages = Pages::new(&self.from, everything.clone());
        while let Some(page) = self.from.persistently(async || pages.next().await).await? {
            let writes = page.into_iter().map(|kv| self.write(vec![self.put(kv)]));
            let writes = stream::iter(writes).buffer_unordered(WRITES_MAX);
            writes.try_collect::<()>().await?;
        }
        Ok(pages.revision())
    }

    /// Applies events at the destination. The events of one revision are applied in one transaction if they fit.
    async fn follow(&self, response: WatchResponse) -> Result<(), ClientError> {
        let revision = |event: &Event| event.kv.as_ref().map(|kv| kv.mod_revision);
        let revisions = response.events.chunk_by(|one, next| revision(one) == revision(next));
        let mut pending: Vec<_> =
            revisions.flat_map(|events| events.chunks(self.operations_max)).rev().collect();
        while let Some(events) = pending.pop() {
            let changes = events.iter().filter_map(|event| self.change(event)).collect();
            match self.write(changes).await {
                // An import or a rollback can be larger than any transaction that the destination accepts.
                Err(error) if is_too_large(&error) && events.len() > 1 => {
                    let (first, second) = events.split_at(events.len() / 2);
                    pending.extend([second, first]);
                }
                written => written?,
            }
        }
        Ok(())
    }

    fn change(&self, event: &Event) -> Option<RequestOp> {
        let kv = event.kv.clone()?;
        if event.r#type == i32::from(EventType::Put) {
            return Some(self.put(kv));
        }
        let delete = DeleteRangeRequest { key: self.renamed(&kv.key), ..Default::default() };
        Some(RequestOp { request: Some(Request::RequestDeleteRange(delete)) })
    }

    fn put(&self, kv: KeyValue) -> RequestOp {
        let key = self.renamed(&kv.key);
        let put = PutRequest { key, value: kv.value, ..PutRequest::default() };
        RequestOp { request: Some(Request::RequestPut(put)) }
    }

    fn renamed(&self, key: &[u8]) -> bytes::Bytes {
        [self.prefix, &key[self.old_prefix_bytes..]].concat().into()
    }

    /// Writes the changes, and retries after temporary failures. The request id keeps an attempt that a hanging member
    /// delivers late from overwriting newer changes.
    async fn write(&self, changes: Vec<RequestOp>) -> Result<(), ClientError> {
        let count = changes.len() as u64;
        let request = TxnRequest { success: changes, ..TxnRequest::default() };
        let call = |session: crate::client::Session, request| async move {
            KvClient::new(session.channel).txn(request).await
        };
        let write = async || quorate_client::Client::call_once(&self.to, &request, call).await;
        self.to.persistently(write).await?;
        self.total.set(self.total.get() + count);
        Ok(())
    }
}

/// Whether the client or the member has refused a request for its size.
fn is_too_large(error: &ClientError) -> bool {
    let refusals = [Refusal::RequestTooLarge, Refusal::TooLargeToReceive, Refusal::TooLargeToSend];
    error.status().is_some_and(|status| refusals.iter().any(|refusal| refusal.is(status)))
}
