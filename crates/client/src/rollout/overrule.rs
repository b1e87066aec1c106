//! How an operator overrules the turns.

use super::record::Keys;
use super::report::Report;
use super::transaction::free;
use super::turn::{SharedKeys, all_held, encode_version};
use crate::client::Client;
use crate::error::Error;
use crate::txn::Op;

impl Client {
    /// Frees the turn of a reporter that will never succeed, so that the rollout continues without it.
    ///
    /// One that is gone is forgotten, too. One that is alive still waits for its turns, but its failures stop nothing
    /// until it has succeeded again.
    pub async fn give_up_on(&self, report: &Report) -> Result<(), Error> {
        let keys = Keys::of(&report.prefix, &report.name);
        loop {
            let turns = self.get_prefix(SharedKeys::of(&report.prefix).turns()).await?.kvs;
            let is_alive = self.get(&keys.alive).await?.is_some();
            let mut txn = match is_alive {
                true => self.txn().then(Op::put(&keys.given_up, "")),
                false => self.txn().then(Op::delete(&keys.record)).then(Op::delete(&keys.given_up)),
            };
            for held in all_held(&turns).iter().filter(|held| held.name == report.name) {
                txn = free(txn, held);
            }
            if txn.commit().await?.succeeded {
                return Ok(());
            }
        }
    }

    /// Lets all reporters of exactly `prefix` apply its current settings at once, even if the rollout has stopped. Later
    /// changes go in turns again.
    pub async fn skip_turns(&self, prefix: impl AsRef<[u8]>) -> Result<(), Error> {
        let keys = SharedKeys::of(prefix.as_ref());
        let urgent = Op::put(keys.urgent(), encode_version(self.version(prefix).await?));
        let txn = self.txn().then(urgent).then(Op::put(keys.retry(), ""));
        // Each waiter watches a place in the queue, so this wakes them all.
        txn.then(Op::delete_prefix(keys.queue())).commit().await.map(drop)
    }

    /// Lets the running reporters of exactly `prefix` that have [reverted](super::Record::is_reverted) its settings try
    /// them again.
    pub async fn retry_reverted(&self, prefix: impl AsRef<[u8]>) -> Result<(), Error> {
        self.put(SharedKeys::of(prefix.as_ref()).retry(), "").await.map(drop)
    }
}
