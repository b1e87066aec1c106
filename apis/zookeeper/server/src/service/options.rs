//! The options of a member for ZooKeeper's tree.

use std::time::Duration;

/// The options of a member for ZooKeeper's tree.
#[derive(Debug, Clone)]
pub struct ZooKeeperOptions {
    /// Whether this member serves ZooKeeper clients.
    pub is_enabled: bool,
    /// `--quorate-zookeeper-advertise-url` as `host:port`.
    pub advertised_address: Option<String>,
    /// `--quorate-zookeeper-quota-bytes`: above this size of the tree, writes that make it larger are refused.
    pub bytes_max: u64,
    /// `znode.container.checkIntervalMs`: how often the leader looks for idle containers and TTL nodes.
    pub node_check_interval: Duration,
}

impl Default for ZooKeeperOptions {
    fn default() -> Self {
        ZooKeeperOptions {
            is_enabled: false,
            advertised_address: None,
            bytes_max: u64::MAX,
            node_check_interval: Duration::from_secs(60),
        }
    }
}
