//! The key that a candidate waits for. The candidate reads it periodically, so that it does not depend on its watch
//! alone, and reports what it is waiting for.

use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::time::sleep_until;

use crate::client::Client;
use crate::clock::now;
use crate::transport::settings::Notice;
use crate::view::snapshot::escaped;

/// The time until the first read, which reports only a key that will never expire.
const FIRST_READ_DELAY: Duration = Duration::from_secs(1);

/// The interval at which waiting clients read what they also watch.
pub(super) const REREAD_INTERVAL: Duration = Duration::from_secs(4);

/// What a candidate waits for.
#[derive(PartialEq, Eq)]
pub(super) enum Awaited {
    /// An older key in the queue.
    Key(Bytes),
    /// The end of the predecessor's term, which has this lease.
    Term(i64),
}

/// What keeps a candidate from its turn.
pub(super) struct Blocker {
    pub(super) awaited: Awaited,
    read_at: Instant,
    was_read: bool,
    is_missing: bool,
    is_permanent: bool,
}

impl Blocker {
    pub(super) fn new(awaited: Awaited) -> Self {
        let read_at = now() + FIRST_READ_DELAY;
        Self { awaited, read_at, was_read: false, is_missing: false, is_permanent: false }
    }

    /// A phrase that can follow "waiting for".
    pub(super) fn describe(&self) -> String {
        match &self.awaited {
            Awaited::Term(lease) => {
                format!("the previous holder to stop (term lease {lease:016x})")
            }
            Awaited::Key(key) if self.is_permanent => {
                let key = escaped(key);
                format!("the key {key}, which has no lease: delete it, or choose another name")
            }
            Awaited::Key(key) => format!("the owner of the key {}", escaped(key)),
        }
    }

    /// Completes when the key has been gone for so long that a watch should have reported it. Cancel-safe.
    pub(super) async fn overlooked(&mut self, client: &Client) {
        loop {
            sleep_until(self.read_at.into()).await;
            if self.is_missing {
                return;
            }
            // The watch reports outages.
            if let Awaited::Key(key) = &self.awaited
                && let Ok(kv) = client.get(key).await
            {
                self.is_missing = kv.is_none();
                self.is_permanent = kv.is_some_and(|kv| kv.lease == 0);
            }
            if self.was_read || self.is_permanent {
                client.settings().notify(&Notice::Waiting { blocker: &self.describe() });
            }
            (self.was_read, self.read_at) = (true, now() + REREAD_INTERVAL);
        }
    }
}
