//! Checks that the backup still has the current base and the log after it, unchanged.
//!
//! It compares the names, sizes and times in listings, so the uploader needs no key and no permission to read objects.
//! The store adds its recent uploads to listings, so a new object counts as lost only after `--listing-lag`.

use super::super::catalog::{Catalog, Owner, Point};
use super::super::history::Histories;
use super::super::listing::{Listing, Stored};
use super::super::owner::{Cluster, count_histories};
use super::super::store::blocking;
use super::super::transfer::Uploaded;
use super::{Place, Uploader};
use crate::error::Error;

/// While listings fail, the sizes of further uploads are not remembered.
const EXPECTED_MAX: usize = 200_000;

impl Uploader<'_> {
    /// Remembers the size of a new object. Its time stays 0 until it is listed.
    pub(super) fn expect(&self, object: &Uploaded) {
        let mut expected = self.expected.borrow_mut();
        if expected.len() < EXPECTED_MAX {
            expected.insert(object.name.clone(), Stored { bytes: object.bytes, unix_ms: 0 });
        }
    }

    /// Returns the newest base from which the backup can be restored up to `uploaded`. Reports it if that was lost.
    pub(super) async fn check(&self, uploaded: &Place) -> Result<Option<Point>, Error> {
        let (store, chain) = (self.store.clone(), uploaded.chain.to_string());
        let earlier: Vec<String> = self.expected.borrow().keys().cloned().collect();
        let listing = blocking(move || Catalog::list_newest(&store)).await?;
        let mut base = self.intact_base(&listing, uploaded);
        if base.is_none() {
            // The short listing lacks a segment that spans two bases.
            let store = self.store.clone();
            base = self.intact_base(&blocking(move || store.list(&chain)).await?, uploaded);
        }
        self.expected
            .borrow_mut()
            .retain(|name, _| listing.contains_key(name) || earlier.binary_search(name).is_err());
        if base.is_none() {
            if self.restorable.take().is_some_and(|chain| chain == uploaded.chain) {
                self.report_gap(
                    uploaded.point.time(),
                    "its base or a part of its log was deleted or altered, or is not listed within --listing-lag",
                );
                self.update_metrics(|metrics| metrics.last_success = 0);
            }
            self.update_metrics(|metrics| metrics.has_progress = false);
        }
        let (catalog, id) = (Catalog::of(listing.into_keys()), Owner::history_of(&uploaded.chain));
        // Another uploader may have begun to encrypt.
        catalog.check_encryption(&self.store)?;
        let count = count_histories(&self.store, &catalog, id, self.metrics.get().histories);
        self.update_metrics(|metrics| metrics.histories = count);
        // Follow changes of the members. The reader of the log reports a cluster that is down.
        if let Ok(cluster) = Cluster::ask(&self.client).await
            && cluster.cursor.incarnation == uploaded.cursor.incarnation
        {
            let facts = Histories::of(&catalog).get(id).map(|history| history.facts.clone());
            cluster.record(&self.store, &catalog, id, facts.unwrap_or_default()).await?;
        }
        Ok(base)
    }

    fn intact_base(&self, listing: &Listing, uploaded: &Place) -> Option<Point> {
        let mut expected = self.expected.borrow_mut();
        let own = listing.iter().filter(|(name, _)| name.starts_with(&*uploaded.chain));
        let intact = own.filter(|&(name, stored)| {
            let expected = expected.entry(name.clone()).or_insert(*stored);
            if expected.unix_ms == 0 {
                expected.unix_ms = stored.unix_ms;
            }
            let is_rewritten = stored.unix_ms != 0 && stored.unix_ms != expected.unix_ms;
            !is_rewritten && stored.bytes == expected.bytes && stored.bytes > 0
        });
        let catalog = Catalog::of(intact.map(|(name, _)| name.clone()));
        let spans = catalog.spans();
        let current = spans.iter().filter(|span| span.end.index >= uploaded.point.index);
        current.filter_map(|span| Some(span.bases.last()?.at)).max()
    }
}
