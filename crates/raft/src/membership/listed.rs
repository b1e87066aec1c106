//! The peer URLs at which a member without usable data looks for its cluster.
//!
//! They come from `--initial-cluster` or from discovery. DNS records change with the members, so they are looked up again
//! for each attempt. Voters that call this member introduce further ones, and so does `quoratectl member apply`. The ids
//! of a new cluster always follow from the first list.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::sync::Arc;

use futures_util::future::BoxFuture;

use super::waiting::Waiting;

/// Peer URLs, by the name of their member.
pub type UrlsByName = BTreeMap<String, Vec<String>>;

/// A list of members that can change, such as the SRV records of a domain.
pub trait MemberRecords: Debug + Send + Sync {
    /// The members that it has now; none if the lookup fails.
    fn look_up(&self) -> BoxFuture<'_, UrlsByName>;
}

/// The members that the settings list.
#[derive(Debug, Clone)]
pub struct ListedUrls {
    /// The members of the initial cluster.
    pub initial: UrlsByName,
    /// Where to find the current members, if anywhere.
    pub records: Option<Arc<dyn MemberRecords>>,
    /// Has the introduced URLs, and learns why the search goes on.
    pub waiting: Arc<Waiting>,
}

/// The result of [`ListedUrls::current`].
pub(super) struct CurrentUrls {
    pub(super) own: Vec<String>,
    pub(super) others: Vec<String>,
}

impl ListedUrls {
    /// The URLs of the member `name`, and those of the others. Initial members are included even if their records are
    /// gone, because operators may delete the records once the cluster has formed.
    pub(super) async fn current(&self, name: &str) -> CurrentUrls {
        let found = match &self.records {
            Some(records) => records.look_up().await,
            None => UrlsByName::new(),
        };
        let own = found.get(name).or(self.initial.get(name)).cloned().unwrap_or_default();
        let others = self.initial.iter().chain(&found).filter(|(other, _)| *other != name);
        let introduced = self.waiting.introduced_urls();
        let mut seen = BTreeSet::from_iter(&own);
        let others = others.flat_map(|(_, urls)| urls).chain(&introduced);
        let others = others.filter(|url| seen.insert(*url));
        CurrentUrls { others: others.cloned().collect(), own }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl MemberRecords for UrlsByName {
        fn look_up(&self) -> BoxFuture<'_, UrlsByName> {
            Box::pin(async { self.clone() })
        }
    }

    fn urls(members: &[(&str, &str)]) -> UrlsByName {
        members.iter().map(|&(name, url)| (name.to_owned(), vec![url.to_owned()])).collect()
    }

    /// Regression: a damaged member looked for former members forever, although the records were current.
    #[tokio::test]
    async fn records_add_to_the_initial_members() {
        let current = async |records| {
            let initial = urls(&[("0", "b"), ("1", "c"), ("own", "a")]);
            let records = Some(Arc::new(urls(records)) as _);
            let listed = ListedUrls { initial, records, waiting: Arc::default() };
            let CurrentUrls { own, others } = listed.current("own").await;
            format!("{} {}", own.concat(), others.concat())
        };
        assert_eq!(current(&[]).await, "a bc");
        assert_eq!(current(&[("0", "c"), ("1", "d"), ("own", "a")]).await, "a bcd");
        assert_eq!(current(&[("0", "d"), ("own", "e")]).await, "e bcd");
    }
}
