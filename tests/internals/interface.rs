//! The server's flags and RPCs agree with the lists in `tests/interface/`, and its limits with the tests' copies.

use quorate::api::etcd::METHODS;
use quorate::pb::descriptors::File;
use support::interface::{Names, check, client_calls};

#[test]
fn flags_remain() {
    let flags = quorate::config::flags();
    check("flags", &flags.map(|(name, default)| format!("--{name}={default}")).collect());
}

/// The process tests cannot link the table, so they take the RPCs from the list.
#[test]
fn listed_calls_are_the_served_ones() {
    let served = METHODS.iter().map(|method| format!("/{}/{}", method.service, method.name));
    assert_eq!(served.collect::<Names>(), client_calls());
}

#[test]
fn every_rpc_is_described() {
    for method in METHODS {
        let symbol = format!("{}.{}", method.service, method.name);
        assert!(File::declaring(&symbol).is_some(), "REFLECTED lacks the file of {symbol}");
    }
}

#[test]
fn process_tests_know_the_current_limits() {
    use quorate::limits as real;
    use support::limits as copy;

    assert_eq!(copy::REQUEST_BYTES_MAX_DEFAULT, real::REQUEST_BYTES_MAX_DEFAULT);
    assert_eq!(copy::TXN_OPS_MAX_DEFAULT, real::TXN_OPS_MAX_DEFAULT);
    assert_eq!(copy::LEVEL_RAISE_DELAY, real::LEVEL_RAISE_DELAY);
    assert_eq!(copy::SNAPSHOT_FRAME_TIMEOUT, real::SNAPSHOT_FRAME_TIMEOUT);
    assert_eq!(copy::CHECKPOINT_POLL, real::CHECKPOINT_POLL);
}
