//! Tells the survivor of a lost majority from a copy of its disk that has continued alone.
//!
//! Both have removed the other members, and may lack entries that those have committed. The survivor must stop them if
//! they return, and the copy must not. A survivor keeps every entry that it has ever acknowledged, whereas a copy lacks
//! those that its original has acknowledged since. Every call names the last such entry; see `log/store/acknowledged.rs`.
//! Addresses show nothing, because survivors move, too.
//!
//! The copy refuses such a caller as one that has forked from it, stops reporting removals, and has *diverged* once the
//! caller is a leader with a majority. A member whose history other voters have confirmed never does that, or two clusters
//! would serve.
//!
//! **Limits:**
//! - Nothing shows a copy whose original has acknowledged nothing since. The removal then holds, because it may be all that
//!   protects a survivor's writes. The removed members keep their data, and `--quorate-serve-diverged` makes them forget it.
//! - A sole survivor that was started from an older copy of its disk is a copy, and yields to a majority that returns.

use std::sync::OnceLock;

use prost::Message;
use quorate_proto::quorate::peer as pb;
use quorate_tasks::watch;
use tonic::metadata::{MetadataMap, MetadataValue};

use crate::codec;
use crate::log::LogStore;

/// Metadata key of every call: the last committed entry that the receiver is known to have had. It is no field, because
/// the calls of removed members are refused before their messages are read.
const ACKNOWLEDGED: &str = "quorate-acknowledged-bin";

/// A leader with a majority, whose history differs from this member's at `index`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Original {
    pub(crate) leader: u64,
    pub(crate) index: u64,
}

/// What the calls of removed members have shown about this member's disk.
#[derive(Debug, Clone, Copy)]
enum Finding {
    Nothing,
    /// It is a copy, but the original cluster may have no majority.
    Copy,
    CopyOf(Original),
}

/// Detects that this member's disk is from a copy of the cluster, which has removed members that the original still has.
pub struct CopiedDisk {
    log: OnceLock<LogStore>,
    finding: watch::Sender<Finding>,
}

impl CopiedDisk {
    pub(crate) fn new() -> CopiedDisk {
        CopiedDisk { log: OnceLock::new(), finding: watch::Sender::new(Finding::Nothing) }
    }

    /// Provides the log. Must be called before a member with data takes calls.
    pub fn set_log(&self, log: &LogStore) {
        self.log.get_or_init(|| log.clone());
    }

    /// Adds to the `metadata` of a call what this member knows about the disk of its `target`.
    pub(crate) fn write_metadata(&self, target: u64, metadata: &mut MetadataMap) {
        if let Some(entry) = self.log.get().and_then(|log| log.acknowledged_by(target)) {
            let encoded = codec::log_id_to_pb(&entry).encode_to_vec();
            metadata.insert_bin(ACKNOWLEDGED, MetadataValue::from_bytes(&encoded));
        }
    }

    /// The log, once it is known.
    pub(super) fn log(&self) -> Option<&LogStore> {
        self.log.get()
    }

    /// The index of the entry that the `metadata` of a call names, if this member's log lacks that.
    pub(super) fn missing_index(&self, metadata: &MetadataMap) -> Option<u64> {
        let encoded = metadata.get_bin(ACKNOWLEDGED)?.to_bytes().ok()?;
        let entry = codec::log_id_from_pb(pb::LogId::decode(encoded).ok()?);
        self.log()?.lacks(entry).then_some(entry.index)
    }

    /// Records that the disk is a copy, and its `original` if that has a majority.
    pub(super) fn record(&self, original: Option<Original>) {
        self.finding.send_if_modified(|finding| {
            let is_news = original.is_some() || matches!(finding, Finding::Nothing);
            if is_news {
                *finding = original.map_or(Finding::Copy, Finding::CopyOf);
            }
            is_news
        });
    }

    /// Whether a call has shown that the disk is a copy.
    pub(crate) fn is_detected(&self) -> bool {
        !matches!(*self.finding.borrow(), Finding::Nothing)
    }

    /// Completes once the original cluster has called with a majority.
    pub(crate) async fn original(&self) -> Original {
        let mut findings = self.finding.subscribe();
        loop {
            if let Finding::CopyOf(original) = *findings.borrow_and_update() {
                return original;
            }
            findings.changed().await.expect("the sender lives as long as `self`");
        }
    }

    /// Completes when it calls again.
    pub(crate) async fn next_call(&self) -> Original {
        self.finding.subscribe().changed().await.expect("the sender lives as long as `self`");
        self.original().await
    }
}
