//! The feature levels and the cluster incarnation that members exchange with every call.
//!
//! Cluster and member ids are derived from flags. If the cluster is formed again with the same flags, empty or from a
//! backup, the new cluster has the same ids as the old one. A member that kept its old data would then be accepted into
//! the new cluster. The incarnation id prevents that: it is a random number that is chosen when a cluster is formed,
//! and so distinguishes the two clusters.
//!
//! **Invariant:** members with different incarnation ids never exchange data. A member that has no incarnation id yet
//! is accepted, because it will receive the id when the log is replicated to it.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use http::HeaderMap;
use parking_lot::{Mutex, RwLock};
use quorate_state::level::{self, ClusterVersion, FLOOR, Level, UnsupportedLevel};
use quorate_tasks::{clock, watch};
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Code, Status};

use super::hex;

/// The minimum time between log messages about a refused member.
const REFUSAL_LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Metadata keys: the highest level that the sender supports, the level in effect, and the incarnation id.
const SUPPORTED_LEVEL: &str = "quorate-knows-level";
const CURRENT_LEVEL: &str = "quorate-level";
const INCARNATION: &str = "quorate-birth";

/// The versions of this member and the others.
#[derive(Debug)]
pub struct PeerVersion {
    /// The highest feature level that this release supports.
    supported: Level,
    cluster_version: RwLock<ClusterVersion>,
    /// The highest supported level that each other member last reported.
    others: Mutex<BTreeMap<u64, Level>>,
    /// For each member, the last refusal that was logged.
    logged: Mutex<BTreeMap<u64, LoggedRefusal>>,
    /// The id of a member of another incarnation that has called this member; 0 if there was no such call.
    foreign_member: watch::Sender<u64>,
    /// See [`PeerVersion::require_proof`].
    requires_proof: AtomicBool,
    /// See [`PeerVersion::has_seen_floor`].
    has_seen_floor: AtomicBool,
}

#[derive(Debug)]
struct LoggedRefusal {
    text: String,
    at: Instant,
}

impl PeerVersion {
    /// Creates the instance for a member whose release supports feature levels up to `supported`.
    pub(crate) fn new(supported: Level) -> PeerVersion {
        let others = Mutex::default();
        let logged = Mutex::default();
        PeerVersion {
            supported,
            cluster_version: RwLock::default(),
            others,
            logged,
            foreign_member: watch::Sender::new(0),
            requires_proof: AtomicBool::new(false),
            has_seen_floor: AtomicBool::new(false),
        }
    }

    /// The highest feature level that this member supports.
    pub fn supported(&self) -> Level {
        self.supported
    }

    /// The feature level in effect and the incarnation id of the cluster.
    pub fn cluster_version(&self) -> ClusterVersion {
        *self.cluster_version.read()
    }

    /// Sets the version of the cluster, which later calls carry.
    pub fn set_cluster_version(&self, cluster_version: ClusterVersion) {
        *self.cluster_version.write() = cluster_version;
    }

    /// The highest feature level that `member` supports; `None` if it has not reported one.
    pub(crate) fn supported_by(&self, member: u64) -> Option<Level> {
        self.others.lock().get(&member).copied()
    }

    /// Records the levels in the metadata of a call or a response of `member`. Returns the highest level that it
    /// supports, and the level in effect on it.
    pub(crate) fn record(&self, member: u64, metadata: &MetadataMap) -> (Level, Level) {
        let supported = number(metadata, SUPPORTED_LEVEL);
        let current = number(metadata, CURRENT_LEVEL);
        self.others.lock().insert(member, supported);
        if current >= FLOOR {
            self.has_seen_floor.store(true, Ordering::Relaxed);
        }
        (supported, current)
    }

    /// Whether another member has reported that the cluster is at [`FLOOR`] or above.
    pub(crate) fn has_seen_floor(&self) -> bool {
        self.has_seen_floor.load(Ordering::Relaxed)
    }

    /// Forgets the level that `member` has reported, because the report came from another cluster.
    pub(crate) fn forget(&self, member: u64) {
        self.others.lock().remove(&member);
    }

    /// Adds this member's versions to `metadata`.
    pub(crate) fn write_metadata(&self, metadata: &mut MetadataMap) {
        let ClusterVersion { level, incarnation } = self.cluster_version();
        metadata.insert(SUPPORTED_LEVEL, MetadataValue::from(self.supported.0));
        if level > Level(0) {
            metadata.insert(CURRENT_LEVEL, MetadataValue::from(level.0));
            metadata.insert(INCARNATION, hex(incarnation));
        }
    }

    /// Returns the incarnation id of the caller `member` if it contradicts this member's.
    pub(super) fn other_incarnation(&self, member: u64, metadata: &MetadataMap) -> Option<u64> {
        let incarnation = incarnation_in(metadata);
        let own = self.cluster_version().incarnation;
        if incarnation == own || incarnation == 0 || own == 0 {
            return None;
        }
        self.foreign_member.send_replace(member);
        Some(incarnation)
    }

    /// Sets whether this member, while it has no incarnation id, may be about to get a new one by a restore.
    pub(crate) fn require_proof(&self, requires_proof: bool) {
        self.requires_proof.store(requires_proof, Ordering::Relaxed);
    }

    /// Whether a refusal with `headers` counts as one by this member's cluster.
    pub(super) fn is_own_cluster(&self, headers: &HeaderMap) -> bool {
        match self.cluster_version().incarnation {
            0 => !self.requires_proof.load(Ordering::Relaxed),
            own => own == incarnation_in(&MetadataMap::from_headers(headers.clone())),
        }
    }

    /// Checks whether the feature levels of `member` allow its call with `metadata` to be served.
    ///
    /// # Errors
    /// If the member does not support [`FLOOR`] or the cluster's feature level, or uses a level that this release does
    /// not support. Each case is logged.
    pub(crate) fn check(&self, member: u64, metadata: &MetadataMap) -> Result<(), Status> {
        let (supported, level) = self.record(member, metadata);
        let required = self.cluster_version().level.max(FLOOR);
        let refusal = if level > self.supported {
            let what = format!("the cluster of member {member:x}");
            UnsupportedLevel { what, level, release: String::new(), known: self.supported }
                .to_string()
        } else if supported < required {
            format!(
                "member {member:x} runs release {}, but feature level {required} requires release {} or later: start \
                 such a release there",
                level::release_of(supported),
                level::release_of(required)
            )
        } else {
            return Ok(());
        };
        self.log_refusal(member, &refusal);
        Err(Status::new(Code::FailedPrecondition, refusal))
    }

    /// Records a call by `member`, which is known to belong to another incarnation although the ids cannot be compared.
    pub(super) fn set_foreign_member(&self, member: u64) {
        self.foreign_member.send_replace(member);
    }

    /// Waits until a member of another incarnation has called, and returns its id.
    pub async fn foreign_member(&self) -> u64 {
        let mut calls = self.foreign_member.subscribe();
        // The sender lives as long as `self`.
        calls
            .wait_for(|foreign_member| *foreign_member != 0)
            .await
            .map_or(0, |foreign_member| *foreign_member)
    }

    /// Logs why `member` was refused. The same message is repeated only after a while.
    pub(crate) fn log_refusal(&self, member: u64, text: &str) {
        let now = clock::now();
        let mut logged = self.logged.lock();
        let is_due = logged.get(&member).is_none_or(|last| {
            last.text != text || now.saturating_duration_since(last.at) >= REFUSAL_LOG_INTERVAL
        });
        if is_due {
            tracing::error!(member = format!("{member:x}"), "{text}");
            logged.insert(member, LoggedRefusal { text: text.to_owned(), at: now });
        }
    }
}

/// The incarnation id of the member that has sent `metadata`; 0 if there is none.
pub(crate) fn incarnation_in(metadata: &MetadataMap) -> u64 {
    text(metadata, INCARNATION).and_then(|text| u64::from_str_radix(text, 16).ok()).unwrap_or(0)
}

fn text<'m>(metadata: &'m MetadataMap, key: &str) -> Option<&'m str> {
    metadata.get(key)?.to_str().ok()
}

/// Parses the level under `key`. Defaults to 0, which is not sent.
fn number(metadata: &MetadataMap, key: &str) -> Level {
    text(metadata, key).and_then(|text| text.parse().ok()).map_or(Level(0), Level)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The levels count from the floor.
    fn version(known: i32, level: Option<i32>, incarnation: u64) -> PeerVersion {
        let from_floor = |offset| Level(FLOOR.0.saturating_add_signed(offset));
        let version = PeerVersion::new(from_floor(known));
        let level = level.map_or(Level(0), from_floor);
        version.set_cluster_version(ClusterVersion { level, incarnation });
        version
    }

    fn call(receiver: &PeerVersion, caller: &PeerVersion) -> Result<(), String> {
        let mut metadata = MetadataMap::new();
        caller.write_metadata(&mut metadata);
        if let Some(other) = receiver.other_incarnation(7, &metadata) {
            return Err(format!("another incarnation, {other}"));
        }
        receiver.check(7, &metadata).map_err(|status| status.message().to_owned())
    }

    #[test]
    fn members_of_one_incarnation_are_accepted() {
        for (receiver, caller) in [
            (version(0, Some(0), 5), version(0, Some(0), 5)),
            (version(0, Some(0), 5), version(0, None, 0)),
            (version(0, None, 0), version(0, Some(0), 5)),
            (version(1, Some(-3), 5), version(0, Some(-3), 5)),
            (version(0, Some(0), 5), version(1, Some(0), 5)),
        ] {
            assert_eq!(call(&receiver, &caller), Ok(()), "{receiver:?} {caller:?}");
        }
    }

    /// Regression: two incarnations of a cluster have the same ids, and their members exchanged data.
    #[test]
    fn other_incarnation_is_refused() {
        let text = call(&version(0, Some(0), 5), &version(0, Some(0), 6)).unwrap_err();
        assert!(text.contains("another incarnation"), "{text}");
    }

    #[test]
    fn refusal_counts_only_within_an_incarnation() {
        let counts = |receiver: &PeerVersion, sender: PeerVersion| {
            let mut metadata = MetadataMap::new();
            sender.write_metadata(&mut metadata);
            receiver.is_own_cluster(&metadata.into_headers())
        };
        let own = version(0, Some(0), 7);
        assert!(counts(&own, version(0, Some(0), 7)));
        assert!(!counts(&own, version(0, Some(0), 8)));
        assert!(!counts(&own, version(0, None, 0)));
        let joining = version(0, None, 0);
        assert!(counts(&joining, version(0, Some(0), 7)));
        joining.require_proof(true);
        assert!(!counts(&joining, version(0, Some(0), 7)));
    }

    #[test]
    fn unsupported_levels_are_refused() {
        let text = call(&version(1, Some(1), 5), &version(0, Some(0), 5)).unwrap_err();
        assert!(text.contains(&format!("level {} requires", FLOOR.0 + 1)), "{text}");
        let text = call(&version(0, Some(0), 5), &version(1, Some(1), 5)).unwrap_err();
        assert!(text.contains(&format!("is of level {}", FLOOR.0 + 1)), "{text}");
    }

    #[test]
    fn release_below_the_floor_is_refused_at_its_own_level() {
        let receiver = version(1, Some(-1), 5);
        let text = call(&receiver, &version(-1, Some(-1), 5)).unwrap_err();
        assert!(text.contains(&format!("release {} or later", level::release_of(FLOOR))), "{text}");
        assert!(!receiver.has_seen_floor());
        call(&receiver, &version(0, Some(0), 5)).unwrap();
        assert!(receiver.has_seen_floor());
    }
}
