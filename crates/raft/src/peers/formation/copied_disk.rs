//! Tells the survivor of a lost majority from a copy of its disk that has continued alone.
//!
//! Both have removed the other members, and may lack entries that those have committed. The survivor must stop them if
//! they return, and the copy must not. Either of two facts shows a copy:
//!
//! - It lacks a committed entry that this very member has acknowledged to the caller's cluster. A survivor keeps all
//!   that it has ever acknowledged. Every call names the last such entry; see `log/store/acknowledged.rs`.
//! - It has removed the others at another address than the one at which it runs now, and is called.
//!
//! The copy refuses such a caller as one that has forked from it. Unless other voters have confirmed its history, it also
//! stops reporting removals, and has *diverged* once the caller is a leader with a majority.
//!
//! **Limit:** a copy shows neither fact if it has continued at the original's address, and the original has acknowledged
//! nothing since it was copied. The removal then holds, because it may be all that protects the survivor's writes. The
//! removed members keep their data, and `--quorate-serve-diverged` makes them forget the removal.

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
        self.finding.send_modify(|finding| {
            if !matches!(finding, Finding::CopyOf(_)) {
                *finding = original.map_or(Finding::Copy, Finding::CopyOf);
            }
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
}
