//! Prints the responses of a watch stream, and checks the invariants of every watcher.
//!
//! The server may interleave the responses of different watchers in any order. The responses are therefore grouped by
//! watcher, and each watcher's responses are printed in the order of arrival.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_proto::etcdserverpb::WatchResponse;
use quorate_proto::mvccpb::Event;
use quorate_proto::mvccpb::event::EventType;

use super::{Printer, decode};

/// What the watchers of one stream have received so far.
#[derive(Clone, Debug, Default)]
pub struct WatchLog {
    watchers: BTreeMap<i64, Watched>,
}

/// What one watcher has received so far.
#[derive(Clone, Copy, Debug, Default)]
struct Watched {
    canceled: bool,
    /// Revision of the newest event.
    revision: i64,
    /// Whether the last response was a fragment, with more to follow.
    in_pieces: bool,
}

impl WatchLog {
    /// Checks and records a response that is not printed.
    pub fn note(&mut self, message: &Bytes) {
        self.check(&decode(message));
    }

    /// Checks a response against the earlier responses, and returns the violated invariants.
    fn check(&mut self, response: &WatchResponse) -> Vec<&'static str> {
        let mut complaints = Vec::new();
        let id = response.watch_id;
        if response.created && !response.canceled {
            let before = self.watchers.insert(id, Watched::default());
            if before.is_some_and(|before| !before.canceled) {
                complaints.push("CREATED-TWICE");
            }
            return complaints;
        }
        if id < 0 {
            return complaints;
        }
        let Some(watched) = self.watchers.get_mut(&id) else {
            return vec!["NOT-CREATED"];
        };
        if watched.canceled {
            complaints.push("AFTER-CANCELED");
        }
        watched.canceled |= response.canceled;
        for (index, event) in response.events.iter().enumerate() {
            let revision = event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
            if revision < watched.revision {
                complaints.push("REVISION-WENT-BACK");
            }
            if index == 0 && revision == watched.revision && !watched.in_pieces {
                complaints.push("SPLIT-REVISION");
            }
            watched.revision = revision;
        }
        let behind = response.header.as_ref().is_none_or(|head| head.revision < watched.revision);
        if behind && !response.events.is_empty() {
            complaints.push("HEADER-BEHIND-EVENTS");
        }
        watched.in_pieces = response.fragment;
        complaints
    }
}

impl Printer<'_> {
    /// Prints complete responses, grouped by watcher.
    pub fn watch_responses(&mut self, name: &str, messages: &[Bytes], log: &mut WatchLog) {
        let mut responses: Vec<WatchResponse> = messages.iter().map(decode).collect();
        responses.sort_by_key(|response| response.watch_id);
        for response in &responses {
            self.watch_head(name, response, log);
            for event in &response.events {
                self.event(event);
            }
        }
    }

    /// Prints only the events. Use this where the server is free to split the events into responses in any way, so that
    /// neither the responses nor their header revisions are predictable.
    pub fn watch_events(&mut self, name: &str, messages: &[Bytes], log: &mut WatchLog) {
        let mut watchers: BTreeMap<i64, (bool, Vec<Event>)> = BTreeMap::new();
        for message in messages {
            let mut response: WatchResponse = decode(message);
            if response.events.is_empty() {
                self.watch_head(name, &response, log);
                continue;
            }
            let complaints = log.check(&response);
            self.complain(name, &complaints);
            let (fragments, events) = watchers.entry(response.watch_id).or_default();
            *fragments |= response.fragment;
            events.append(&mut response.events);
        }
        for (id, (fragments, events)) in watchers {
            let fragments = if fragments { " in fragments" } else { "" };
            self.line(0, format!("{name} #{id} events{fragments}"));
            for event in &events {
                self.event(event);
            }
        }
    }

    /// Prints the number of events in each response.
    pub fn watch_answers(&mut self, name: &str, messages: &[Bytes], log: &mut WatchLog) {
        let mut responses: Vec<WatchResponse> = messages.iter().map(decode).collect();
        responses.sort_by_key(|response| response.watch_id);
        for response in &responses {
            self.watch_head(name, response, log);
            if let Some(Event { kv: Some(last), .. }) = response.events.last() {
                let count = response.events.len();
                let last = last.mod_revision;
                let last = self.scope.show_revision(last);
                self.line(1, format!("{count} events up to {last}"));
            }
        }
    }

    fn complain(&mut self, name: &str, complaints: &[&str]) {
        for complaint in complaints {
            self.line(0, format!("{name} {complaint}"));
        }
    }

    /// Prints a response without its events.
    fn watch_head(&mut self, name: &str, response: &WatchResponse, log: &mut WatchLog) {
        let complaints = log.check(response);
        self.complain(name, &complaints);
        let mut line = format!("{name} #{}", response.watch_id);
        let is_news = response.created || response.canceled;
        for (is_set, word) in [
            (response.created, "created"),
            (response.canceled, "canceled"),
            (!is_news && response.events.is_empty(), "progress"),
            (response.fragment, "fragment"),
        ] {
            if is_set {
                line = format!("{line} {word}");
            }
        }
        line = format!("{line} {}", self.header(0, response.header.as_ref()));
        if response.compact_revision != 0 {
            let compact = self.scope.show_revision(response.compact_revision);
            line = format!("{line} compact_revision={compact}");
        }
        if !response.cancel_reason.is_empty() {
            line = format!("{line}: {}", response.cancel_reason);
        }
        self.line(0, line);
    }

    fn event(&mut self, event: &Event) {
        let kv = event.kv.clone().unwrap_or_default();
        let bare = (kv.create_revision, kv.version, kv.lease) == (0, 0, 0) && kv.value.is_empty();
        match EventType::try_from(event.r#type) {
            Ok(EventType::Put) => self.kv(1, "PUT ", &kv),
            Ok(EventType::Delete) if bare => {
                let revision = self.scope.show_revision(kv.mod_revision);
                self.line(1, format!("DELETE {} mod={revision}", self.scope.show_key(&kv.key)));
            }
            Ok(EventType::Delete) => self.kv(1, "DELETE WITH-MORE-THAN-KEY-AND-MOD ", &kv),
            Err(_) => self.line(1, format!("UNKNOWN-EVENT-TYPE {}", event.r#type)),
        }
        if let Some(kv) = &event.prev_kv {
            self.kv(2, "prev ", kv);
        }
    }
}
