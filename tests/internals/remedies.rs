//! The tables of remedies agree with the troubleshooting page, and with the texts that they look for.

use std::fs;

use quorate::api::etcd;
use quorate::member::{Error, Refusals};
use quorate::state::RequestError;
use support::repository;

#[test]
fn troubleshooting_lists_every_refusal() {
    let page = fs::read_to_string(repository().join("docs/troubleshooting.md")).unwrap();
    let first_cells = page.lines().filter_map(|line| line.split('|').nth(1)).collect::<String>();
    let tables = [
        etcd::REMEDIES,
        quorate_redis_server::REMEDIES,
        quorate_zookeeper_server::REMEDIES,
        quorate_dynamodb_server::REMEDIES,
    ];
    for remedy in tables.into_iter().flatten() {
        assert!(first_cells.contains(remedy.error), "{remedy:?}");
    }
}

#[test]
fn refusals_of_etcd_have_remedies_and_keep_what_clients_compare() {
    use RequestError::{
        Compacted, EntryFull, Evicted, HistoryFull, NoMemory, NoSpace, NoSpaceToDelete, Purged,
        TimeUnknown, TooExpensive, TooManyRequestIds,
    };
    let explain = |text: &str| {
        assert!(etcd::REMEDIES.iter().any(|remedy| text.contains(remedy.error)), "{text}");
        Refusals::default().explain("etcd", etcd::REMEDIES, text)
    };
    let unchanged = [
        Compacted,
        EntryFull,
        Evicted,
        HistoryFull,
        NoMemory,
        NoSpace,
        NoSpaceToDelete,
        TooManyRequestIds,
    ];
    for error in unchanged.map(Error::from).into_iter().chain([Error::NoMemory]) {
        assert_eq!(explain(&error.to_string()), None);
    }
    for error in [Purged, TimeUnknown, TooExpensive] {
        let text = explain(&error.to_string()).unwrap();
        assert!(text.starts_with(&error.to_string()) && !text.contains("memory"), "{text}");
        assert_eq!(text.ends_with("was purged"), error == Purged, "{text}");
    }
}
