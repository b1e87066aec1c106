//! `history`: who changed keys, when, why, and how.
//!
//! The server sends pages of changes, newest first. A revision can span pages, so it is printed only after the first
//! change of an older revision has arrived.

use std::ffi::OsString;
use std::io::Write;
use std::os::unix::ffi::OsStrExt;

use clap::Args;
use quorate_proto::mvccpb::Event;
use quorate_proto::quorate::operate::{Change, ListChangesRequest, ListWithMessagesResponse};
use serde_json::{Value, json};

use crate::client::range::key_range;
use crate::client::{Client, client_and_format};
use crate::error::Error;
use crate::flags::{GlobalFlags, parse_uint};
use crate::keys::diff::{self, Difference};
use crate::keys::moment::explain_unsupported;
use crate::keys::time::Time;
use crate::terminal::paint::{self, Paint, harmless_json, readable};

/// Long help of `history`.
pub(crate) const HELP: &str = "\
Lists the revisions that changed a key, newest first, with time, user, --message and difference.

Times are in UTC. Pass a revision or a time to `rollback --to`, or a time to `get --at` and `export --at`. Of the \
changes before the last compaction, only the last one of each key is left, unless `retention` keeps more.

  quoratectl history /app/color
  quoratectl history /app/ --prefix --keys-only --limit=10";

/// The number of changes in the first page, and in each later one. Those are large because each page costs a scan of the
/// range.
const FIRST_PAGE_CHANGES: u32 = 100;
const PAGE_CHANGES: u32 = 10_000;

/// Flags and arguments of `history`.
#[derive(Args, Clone, Debug)]
pub(crate) struct HistoryArgs {
    /// List the changes of all keys that begin with KEY
    #[arg(long)]
    prefix: bool,
    /// Maximum number of revisions; 0 is unlimited
    #[arg(long, default_value = "0", value_parser = parse_uint)]
    limit: u64,
    /// Print the names of changed keys without their values
    #[arg(long)]
    keys_only: bool,
    /// A key, or a prefix with --prefix
    #[arg(value_name = "KEY")]
    key_or_prefix: OsString,
}

/// Runs `history`.
pub(crate) async fn run(
    args: &HistoryArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let (client, format) = client_and_format(flags)?;
    let is_json = format.is_json()?;
    let mut changes = Changes::new(&client, args);
    let mut list = Vec::new();
    let mut count = 0;
    let mut oldest = i64::MAX;
    while (args.limit == 0 || count < args.limit)
        && let Some(revision) = changes.next_revision().await?
    {
        if is_json {
            list.push(revision.describe(args.keys_only));
        } else {
            if count > 0 && !args.keys_only {
                writeln!(out)?;
            }
            revision.show(args.keys_only, out)?;
        }
        count += 1;
        oldest = revision.number;
    }
    let more = changes.peek().await?.is_some();
    let compacted = changes.page.compact_revision;
    if is_json {
        let all = json!({ "revisions": list, "more": more, "compact_revision": compacted });
        return Ok(writeln!(out, "{}", harmless_json(&all))?);
    }
    out.flush()?;
    if count == 0 {
        let key = readable(args.key_or_prefix.as_bytes());
        match args.prefix {
            true => eprintln!("No changes of keys that begin with {key}."),
            false => eprintln!("No changes of the key {key}. For the keys below it, add --prefix."),
        }
    }
    if compacted > 0 && (!more || oldest <= compacted) {
        eprintln!(
            "The history up to revision {compacted} is compacted or purged: changes may be missing."
        );
    }
    Ok(())
}

/// The changes of a range, newest first. Reads pages as they are needed.
struct Changes<'a> {
    client: &'a Client,
    /// The request for the next page; `None` after the last one.
    request: Option<ListChangesRequest>,
    /// The current page. Its remaining changes are in reverse order, so that the next one is last.
    page: ListWithMessagesResponse,
}

impl<'a> Changes<'a> {
    fn new(client: &'a Client, args: &HistoryArgs) -> Self {
        let (key, range_end) = key_range(&args.key_or_prefix, None, args.prefix, false);
        let request = Some(ListChangesRequest {
            key,
            range_end,
            limit: FIRST_PAGE_CHANGES,
            ..Default::default()
        });
        Self { client, request, page: ListWithMessagesResponse::default() }
    }

    /// The revision of the next change.
    async fn peek(&mut self) -> Result<Option<i64>, Error> {
        if self.page.changes.is_empty()
            && let Some(request) = self.request.take()
        {
            let response = self.client.explained(self.client.list_changes(&request)).await;
            let response = response.map_err(|error| explain_unsupported(error, "history"))?;
            let last = response.changes.last().filter(|_| response.more);
            self.request = last.map(|last| ListChangesRequest {
                limit: PAGE_CHANGES,
                before_revision: last.revision,
                before_index: last.index,
                ..request
            });
            self.page = response;
            self.page.changes.reverse();
        }
        Ok(self.page.changes.last().map(|change| change.revision))
    }

    async fn next_revision(&mut self) -> Result<Option<Revision>, Error> {
        self.peek().await?;
        let Some(last) = self.page.changes.pop() else { return Ok(None) };
        let message = self.page.message_of(last.revision).map(str::to_owned);
        let mut revision = Revision { message, ..Revision::new(last) };
        while self.peek().await? == Some(revision.number) {
            revision.events.extend(self.page.changes.pop().and_then(|change| change.event));
        }
        revision.events.reverse();
        Ok(Some(revision))
    }
}

/// The changes that one revision made in the range.
struct Revision {
    number: i64,
    /// `None` if time and user are unknown.
    time: Option<Time>,
    /// Empty if the client was not authenticated.
    user: String,
    is_lease_expiry: bool,
    message: Option<String>,
    /// In the order in which they were made.
    events: Vec<Event>,
}

impl Revision {
    fn new(change: Change) -> Self {
        Self {
            number: change.revision,
            time: (change.time_unix_ms != 0).then_some(Time { unix_ms: change.time_unix_ms }),
            user: change.user,
            is_lease_expiry: change.lease_expired,
            message: None,
            events: change.event.into_iter().collect(),
        }
    }

    /// Formats the heading of the revision. User names are prefixed with `user`, so that no name can be mistaken for
    /// `anonymous` or `lease expired`.
    fn heading(&self) -> String {
        let number = self.number;
        match self.time {
            None => format!("Revision {number}  time and user unknown"),
            Some(time) if self.is_lease_expiry => {
                format!("Revision {number}  {time}  lease expired")
            }
            Some(time) if self.user.is_empty() => format!("Revision {number}  {time}  anonymous"),
            Some(time) => {
                format!("Revision {number}  {time}  user {}", readable(self.user.as_bytes()))
            }
        }
    }

    fn show(&self, keys_only: bool, out: &mut dyn Write) -> Result<(), Error> {
        writeln!(out, "{}", Paint::Strong.on(&self.heading(), paint::is_wanted()))?;
        if let Some(message) = &self.message {
            // One line with a label, so that no message can be mistaken for a change or a heading.
            writeln!(out, "Message: {}", readable(message.as_bytes()))?;
        }
        for difference in self.events.iter().map(Difference::of_event) {
            if keys_only {
                writeln!(out, "  {} {}", difference.kind(), readable(difference.key()))?;
            } else {
                diff::show(&difference, out)?;
            }
        }
        Ok(())
    }

    fn describe(&self, keys_only: bool) -> Value {
        let describe = |event| {
            let mut difference = Difference::of_event(event);
            if keys_only {
                difference
                    .old
                    .iter_mut()
                    .chain(&mut difference.new)
                    .for_each(|kv| kv.value.clear());
            }
            diff::describe(&difference)
        };
        json!({
            "revision": self.number,
            "time": self.time.map(|time| time.to_string()),
            "user": self.time.map(|_| &self.user),
            "lease_expired": self.is_lease_expiry,
            "message": self.message,
            "differences": self.events.iter().map(describe).collect::<Value>(),
        })
    }
}

#[cfg(test)]
mod tests {
    use quorate_proto::mvccpb::KeyValue;
    use quorate_proto::mvccpb::event::EventType;

    use super::*;

    fn shown(change: Change) -> String {
        let mut text = Vec::new();
        Revision::new(change).show(false, &mut text).unwrap();
        // Strip the colours that appear if the test's own output is a terminal.
        let colours = ["\x1b[0m", "\x1b[1m", "\x1b[2m", "\x1b[31m", "\x1b[32m"];
        colours.iter().fold(String::from_utf8(text).unwrap(), |text, it| text.replace(it, ""))
    }

    #[test]
    fn kinds_of_authors_are_told_apart() {
        for (time_unix_ms, user, lease_expired, expected) in [
            (0, "", false, "time and user unknown"),
            (1, "", false, "1970-01-01T00:00:00.001Z  anonymous"),
            (1, "", true, "1970-01-01T00:00:00.001Z  lease expired"),
            (1, "anonymous", false, "1970-01-01T00:00:00.001Z  user anonymous"),
            (1, "a\n\x1b[2J", false, "1970-01-01T00:00:00.001Z  user a\\n\\x1b[2J"),
        ] {
            let user = user.to_owned();
            let change =
                Change { revision: 7, time_unix_ms, user, lease_expired, ..Change::default() };
            assert_eq!(shown(change), format!("Revision 7  {expected}\n"));
        }
    }

    #[test]
    fn change_whose_previous_value_is_compacted_is_not_a_creation() {
        for (kind, version, name, expected) in [
            (EventType::Put, 1, "created", "--- /dev/null\n+++ k\trevision 7\n"),
            (EventType::Put, 2, "changed", "--- k\tcompacted\n+++ k\trevision 7\n"),
            (EventType::Delete, 0, "deleted", "--- k\tcompacted\n+++ /dev/null\n"),
        ] {
            let kv = KeyValue { key: "k".into(), mod_revision: 7, version, ..KeyValue::default() };
            let event = Some(Event { r#type: kind.into(), kv: Some(kv), prev_kv: None });
            let change = Change { revision: 7, event, ..Change::default() };
            assert_eq!(shown(change.clone()).split_once('\n').unwrap().1, expected);
            let described = Revision::new(change).describe(false);
            assert_eq!(described["differences"][0]["kind"], name);
            assert_eq!(described["differences"][0]["old"], Value::Null);
            assert_eq!(described["user"], Value::Null);
        }
    }
}
