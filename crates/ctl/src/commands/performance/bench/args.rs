//! The subcommands of `bench`, and the flags of the subcommands that send unary requests.

use std::time::Duration;

use clap::{Args, Subcommand};

use super::keys::KeyArgs;
use super::{kubernetes, lease, watch};
use crate::duration;
use crate::flags::{parse_int, parse_positive};

/// The kinds of requests.
#[derive(Clone, Debug, Subcommand)]
pub(super) enum Workload {
    /// Write one key per request
    Put(LoadArgs),
    /// Read one key per request
    Get(LoadArgs),
    /// Read or write one key per request
    Mixed(LoadArgs),
    /// Compare, write and read one key in a transaction per request
    Txn(LoadArgs),
    /// Read a range of keys per request
    Range(RangeArgs),
    /// Write keys that many clients watch
    Watch(watch::WatchLoadArgs),
    /// Grant, renew and revoke leases
    Lease(lease::LeaseLoadArgs),
    /// Update, watch and list pods and node leases, as Kubernetes does
    Kubernetes(kubernetes::KubernetesArgs),
}

/// Flags of `bench range`.
#[derive(Args, Clone, Debug)]
pub(super) struct RangeArgs {
    /// Number of adjacent keys in a range
    #[arg(long, default_value = "1000", value_parser = parse_positive)]
    pub(super) range_keys: usize,
    /// Return at most this many keys; 0 is unlimited
    #[arg(long, default_value = "0", value_parser = parse_int)]
    pub(super) limit: i64,
    /// Return keys without values
    #[arg(long)]
    pub(super) keys_only: bool,
    /// Return the number of keys only
    #[arg(long)]
    pub(super) count_only: bool,
    #[command(flatten)]
    pub(super) load: LoadArgs,
}

/// The amount of load, and the keys.
#[derive(Args, Clone, Debug)]
pub(super) struct LoadArgs {
    /// Number of clients, each with one request in flight
    #[arg(long, default_value = "1", value_parser = parse_positive)]
    pub(super) clients: usize,
    /// Number of connections that the clients share
    #[arg(long, default_value = "1", value_parser = parse_positive)]
    pub(super) conns: usize,
    /// Total number of requests
    #[arg(long, default_value = "10000", value_parser = parse_positive)]
    pub(super) total: usize,
    /// Run for this time instead of a number of requests
    #[arg(long, value_parser = duration::parse)]
    pub(super) duration: Option<Duration>,
    /// Digits of the number in a key
    #[arg(long, default_value = "8", value_parser = parse_positive)]
    pub(super) key_size: usize,
    /// Size of a value in bytes
    #[arg(long, default_value = "256", value_parser = parse_int)]
    pub(super) val_size: i64,
    /// Number of different keys
    #[arg(long, default_value = "10000", value_parser = parse_positive)]
    pub(super) key_space_size: usize,
    /// Use the keys in order instead of randomly
    #[arg(long)]
    pub(super) sequential_keys: bool,
    /// Write every key once before the measurement
    #[arg(long)]
    pub(super) prefill: bool,
    /// Linearizable(l) or Serializable(s) reads
    #[arg(long, default_value = "l")]
    pub(super) consistency: String,
    /// Total requests per second; 0 is unlimited
    #[arg(long, default_value = "0", value_parser = parse_int)]
    pub(super) rate: i64,
    /// Percentage of reads in `mixed`
    #[arg(long, default_value = "90", value_parser = parse_int)]
    pub(super) read_percent: i64,
    /// Seed of keys and values (default: random, see the report)
    #[arg(long, value_parser = parse_int)]
    pub(super) seed: Option<i64>,
    #[command(flatten)]
    pub(super) keys: KeyArgs,
}
