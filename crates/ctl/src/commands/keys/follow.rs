//! `get --watch`: reads keys, and then prints their changes.

use std::io::Write;

use clap::Args;
use quorate_client::raw::{End, Leader, Watcher};
use quorate_proto::etcdserverpb::{RangeRequest, WatchCreateRequest, WatchResponse};

use crate::client::Client;
use crate::commands::keys::kv::{self, GetArgs};
use crate::commands::printer;
use crate::error::Error;
use crate::flags::GlobalFlags;
use crate::keys::time::Time;
use crate::print::{Format, Output};

/// Flags and arguments of `get`, with `--at` and `--watch`, which etcdctl and the lines of `txn` lack.
#[derive(Args, Clone, Debug)]
pub(crate) struct FollowArgs {
    #[command(flatten)]
    pub(crate) get: GetArgs,
    /// Read the store as it was at this time, such as '2026-12-26 14:05' (UTC) or 10m
    #[arg(long, value_name = "TIME", value_parser = Time::parse, conflicts_with = "rev")]
    at: Option<Time>,
    /// Then print changes of these keys, as `watch` does
    #[arg(long)]
    watch: bool,
}

/// Runs `get`.
pub(crate) async fn get(
    args: &FollowArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    if !args.watch {
        return kv::get(&args.get, args.at, flags, out).await.map(drop);
    }
    let request = kv::range_request(&args.get)?;
    if is_selective(&request) {
        let text = "`--watch` cannot be combined with flags that sort, count or filter keys";
        return Err(Error::BadArgs(text.to_owned()));
    }
    let (client, revision) = kv::get(&args.get, args.at, flags, out).await?;
    out.flush()?;
    let watched = WatchCreateRequest {
        key: request.key,
        range_end: request.range_end,
        start_revision: revision + 1,
        ..WatchCreateRequest::default()
    };
    let mut printer = printer(Format::parse(&flags.write_out)?, flags, out);
    printer.value_only = args.get.print_value_only;
    let mut show = |response: WatchResponse| {
        printer.print(&Output::Watch(&response))?;
        Ok(printer.out.flush()?)
    };
    follow(&client, watched, request.keys_only, &mut show).await
}

/// Whether the request filters or sorts the keys.
fn is_selective(request: &RangeRequest) -> bool {
    let revisions = [
        request.min_mod_revision,
        request.max_mod_revision,
        request.min_create_revision,
        request.max_create_revision,
    ];
    let is_sorted = request.sort_order != 0 || request.sort_target != 0;
    request.limit != 0 || request.count_only || is_sorted || revisions.iter().any(|it| *it != 0)
}

async fn follow(
    client: &Client,
    watched: WatchCreateRequest,
    keys_only: bool,
    show: &mut dyn FnMut(WatchResponse) -> Result<(), Error>,
) -> Result<(), Error> {
    let mut watcher = Watcher::new(client, watched, Leader::Optional).after_read();
    loop {
        let mut response = match watcher.next().await {
            Ok(response) => response,
            Err(End::Failed(error)) => return Err(error.into()),
            Err(End::Canceled) => {
                return Err(Error::Interrupted("watch is canceled by the server".to_owned()));
            }
        };
        if response.compact_revision != 0 {
            let text = "etcdserver: mvcc: required revision has been compacted";
            return Err(Error::General(text.to_owned()));
        }
        if keys_only {
            let kvs = response.events.iter_mut().filter_map(|event| event.kv.as_mut());
            kvs.for_each(|kv| kv.value.clear());
        }
        show(response)?;
    }
}
