//! The flags of `bench kubernetes`.

use std::time::Duration;

use clap::{Args, ValueEnum};

use super::super::keys::KeyArgs;
use crate::duration;
use crate::flags::{parse_positive, parse_uint};

/// Flags of `bench kubernetes`.
#[derive(Args, Clone, Debug)]
pub(crate) struct KubernetesArgs {
    /// Number of pods, of 2 to 10 KiB each; 175000 are 1 GiB
    #[arg(long, default_value = "10000", value_parser = parse_positive)]
    pub(super) pods: usize,
    /// Number of nodes, each with a lease object of 870 bytes
    #[arg(long, default_value = "1000", value_parser = parse_positive)]
    pub(super) nodes: usize,
    /// Updates of pods per second
    #[arg(long, default_value = "500", value_parser = parse_uint)]
    pub(super) pod_rate: u64,
    /// Updates of node leases per second
    #[arg(long, default_value = "500", value_parser = parse_uint)]
    pub(super) lease_rate: u64,
    /// How long to update objects after they are created
    #[arg(long, default_value = "30s", value_parser = duration::parse)]
    pub(super) duration: Duration,
    /// Number of API servers; each watches all objects, with previous values
    #[arg(long, default_value = "3", value_parser = parse_uint)]
    pub(super) watchers: u64,
    /// Number of clients for each resource, each with one write in flight
    #[arg(long, default_value = "64", value_parser = parse_positive)]
    pub(super) clients: usize,
    /// Number of connections that the writers share; watchers and lists have their own
    #[arg(long, default_value = "3", value_parser = parse_positive)]
    pub(super) conns: usize,
    /// Contents of the objects
    #[arg(long, value_enum, default_value = "text")]
    pub(super) values: Values,
    /// Time between lists of all pods; 0 disables them
    #[arg(long, default_value = "10s", value_parser = duration::parse)]
    pub(super) list_interval: Duration,
    /// Pods per page of a list
    #[arg(long, default_value = "500", value_parser = parse_positive)]
    pub(super) page_size: usize,
    /// Time between compactions, which delete the older history of ALL keys; 0 disables them
    #[arg(long, default_value = "0s", value_parser = duration::parse)]
    pub(super) compact_interval: Duration,
    /// How long to wait for events after the last write
    #[arg(long, default_value = "30s", value_parser = duration::parse)]
    pub(super) drain: Duration,
    /// Seed of keys and values (default: random, see the report)
    #[arg(long, value_parser = parse_uint)]
    pub(super) seed: Option<u64>,
    #[command(flatten)]
    pub(super) keys: KeyArgs,
}

/// The contents of objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Values {
    /// Similar texts, which compress like plain objects
    Text,
    /// Random bytes, like objects that are encrypted at rest
    Random,
}
