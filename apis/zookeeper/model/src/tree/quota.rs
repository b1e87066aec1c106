//! Quotas: limits of subtrees, which clients keep in nodes below `/zookeeper/quota`.
//!
//! The limits of `/a` are in `/zookeeper/quota/a/zookeeper_limits`, and its usage is in `…/zookeeper_stats`. The tree
//! already tracks the usage of every subtree, so the data of `zookeeper_stats` is generated on each read.

use super::data::Tree;
use super::node::{QUOTA, ROOT, Usage};
use crate::Code;
use crate::command::Rules;

const PREFIX: &str = "/zookeeper/quota";
const LIMITS: &str = "zookeeper_limits";
const STATS: &str = "zookeeper_stats";

/// The maximum length of the text in `zookeeper_limits`. The length is limited because every write in a subtree with a
/// quota parses that text. A longer text is ignored, as if it were malformed.
const LIMITS_BYTES_MAX: usize = 1024;

/// The value of `key` in the text of a quota, such as `count=5,bytes=-1=;countHardLimit=9`.
fn value(text: &[u8], key: &str) -> Option<i64> {
    let pairs = std::str::from_utf8(text).ok()?.split([',', ';']);
    let mut values = pairs.filter_map(|pair| pair.strip_prefix(key)?.strip_prefix('='));
    // Ignore the extra `=` that clients write after the `bytes` value for compatibility with old parsers.
    values.next()?.split('=').next()?.parse().ok().filter(|value| *value >= 0)
}

impl Tree {
    /// The usage of a node and all its descendants.
    fn usage(&self, index: u32) -> Usage {
        let node = self.node(index);
        let below = node.directory.map_or(Usage::default(), |it| it.below);
        Usage { nodes: below.nodes + 1, bytes: below.bytes + node.data_len().cast_signed() as i64 }
    }

    /// Fails if adding `nodes` and `bytes` at `path` exceeds a hard limit. If several ancestors have limits, only the
    /// closest ancestor's limits apply.
    pub(super) fn check_quota(
        &self,
        rules: Rules,
        path: &str,
        nodes: i64,
        bytes: i64,
    ) -> Result<(), Code> {
        let mut quota = QUOTA;
        let mut at = Some(ROOT);
        let mut closest = None;
        for name in path.split('/').skip(1) {
            let Some(next) = self.child(quota, name) else { break };
            quota = next;
            at = at.and_then(|at| self.child(at, name));
            closest = self.child(quota, LIMITS).map(|limits| (quota, limits, at)).or(closest);
        }
        // Clients create `zookeeper_limits` first. As in ZooKeeper, the limits apply only once `zookeeper_stats`
        // exists, too.
        let Some((_, limits, at)) =
            closest.filter(|(quota, ..)| self.child(*quota, STATS).is_some())
        else {
            return Ok(());
        };
        let text = self.node(limits).data.unwrap_or_default();
        // Enforce `LIMITS_BYTES_MAX` only from feature level 3 on. A command has `bytes_max` only from that level on.
        if text.len() > LIMITS_BYTES_MAX && rules.bytes_max.is_some() {
            return Ok(());
        }
        let usage = at.map_or(Usage::default(), |at| self.usage(at));
        let exceeds = |key, now: i64, added: i64| {
            added != 0 && value(text, key).is_some_and(|limit| now + added > limit)
        };
        let is_exceeded = exceeds("countHardLimit", usage.nodes, nodes)
            || exceeds("byteHardLimit", usage.bytes, bytes);
        if is_exceeded { Err(Code::QuotaExceeded) } else { Ok(()) }
    }

    /// The text of a `zookeeper_stats` node; `None` for all other paths.
    pub(super) fn quota_stats(&self, path: &str) -> Option<String> {
        let path = path.strip_prefix(PREFIX)?.strip_suffix(STATS)?.strip_suffix('/')?;
        if !path.is_empty() && !path.starts_with('/') {
            // The path is not below the quota node; it only begins with the same characters.
            return None;
        }
        let usage = self.locate(path).map_or(Usage::default(), |at| self.usage(at.index));
        Some(format!("count={},bytes={}", usage.nodes, usage.bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_read_as_clients_write_them() {
        let text = b"count=5,bytes=-1=;byteHardLimit=70;countHardLimit=9";
        assert_eq!(value(text, "count"), Some(5));
        assert_eq!(value(text, "bytes"), None);
        assert_eq!(
            (value(text, "countHardLimit"), value(text, "byteHardLimit")),
            (Some(9), Some(70))
        );
        assert_eq!(value(b"\xff", "count"), None);
        assert_eq!(value(b"count=x", "count"), None);
    }
}
