//! Commands that put load on a cluster and measure it.
//!
//! - [`mod@bench`]: a load generator
//! - [`check`]: etcdctl's `check perf` and `check datascale`

pub(crate) mod bench;
pub(crate) mod check;
