//! The versions of Quorate, and of the software that it is compatible with.

/// The etcd release whose API is implemented, as reported by Status and `/version`.
pub const ETCD_VERSION: &str = "3.7.1";

/// The cluster version that `/version` reports.
pub const CLUSTER_VERSION: &str = "3.7.0";

/// The storage version that Status reports.
pub const STORAGE_VERSION: &str = "3.7.0";

/// The release of Redis that is reported to clients. They derive the supported features from it.
pub const REDIS: &str = "7.4.0";

/// The release of ZooKeeper that is reported to clients. They derive the supported features from it.
pub const ZOOKEEPER: &str = "3.9.5";

/// The version of Quorate.
pub const QUORATE_VERSION: &str = env!("CARGO_PKG_VERSION");

/// Formats a system error as Go does: in lower case and without the error number.
pub fn error_text(error: &std::io::Error) -> String {
    let text = error.to_string();
    text.split(" (os error").next().unwrap_or_default().to_lowercase()
}
