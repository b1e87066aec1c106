//! Clusters of real processes: starting, membership, snapshots, TLS and faults.

pub(crate) mod alone;
mod dialing;
mod discovery;
mod divergence;
mod exposure;
mod failover;
mod faults;
pub(crate) mod formations;
mod health;
mod links;
pub(crate) mod members;
mod moving;
mod one_file;
mod preferred_leader;
mod replacement;
mod replicas;
mod self_repair;
mod snapshot;
mod starting;
mod survivor;
mod tls;
