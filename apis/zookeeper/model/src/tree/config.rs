//! The node `/zookeeper/config`, which lists the servers of the ensemble.
//!
//! As in ZooKeeper, its data is a line for each server, followed by `version=` and the zxid of the last change in
//! hexadecimal. Without servers, the node is empty, like that of a standalone ZooKeeper server.

use super::data::Tree;
use super::node::CONFIG;

const PATH: &str = "/zookeeper/config";

/// The contents of `/zookeeper/config`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Config<'t> {
    /// A line for each server, without a line break after the last one.
    pub servers: &'t str,
    /// The version of the node's data.
    pub version: i32,
}

impl Tree {
    /// The contents of `/zookeeper/config`.
    pub fn config(&self) -> Config<'_> {
        let node = self.node(CONFIG);
        // Tolerate any content, because the user `super` can write arbitrary data to the node.
        let text = node.data.and_then(|data| str::from_utf8(data).ok()).unwrap_or_default();
        let servers = text.rsplit_once("\nversion=").map_or(text, |(servers, _)| servers);
        Config { servers, version: node.version }
    }

    pub(super) fn set_config(&mut self, servers: &str, version: i32) {
        if self.node(CONFIG).version != version {
            return;
        }
        let at = self.locate(PATH).expect("the node cannot be deleted");
        self.facts.zxid += 1;
        let text = match servers {
            "" => String::new(),
            _ => format!("{servers}\nversion={:x}", self.facts.zxid),
        };
        self.replace_data(at, PATH, Some(text.as_bytes()), version.wrapping_add(1));
    }
}
