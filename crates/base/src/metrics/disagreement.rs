//! Metrics about members whose data differs.
//!
//! Self-repair may replace such a member between two scrapes, so the other members keep exporting the last disagreement
//! after it has ended. They export its time instead of a counter, because most disagreements are found at a start:
//! before the first scrape, where Prometheus sees no increase.

use std::collections::BTreeMap;
use std::fmt;

use parking_lot::Mutex;
use quorate_tasks::clock;

use super::text::{Family, escaped};

/// Members whose data differs, as operators see them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Disagreement {
    /// The members, in ascending order.
    pub ids: Vec<u64>,
    /// Their names, sorted and separated by commas, so that the text does not depend on the leader.
    names: String,
    /// Whether a majority of the voters agrees on other data.
    pub has_majority: bool,
    /// The last log index at which the data is known to have been equal.
    pub last_equal_index: Option<u64>,
}

impl Disagreement {
    /// Describes the members `ids`. `names` has the names of all members; a member without one is called by its id.
    pub fn new(
        ids: &[u64],
        names: impl IntoIterator<Item = (u64, String)>,
        has_majority: bool,
        last_equal_index: Option<u64>,
    ) -> Disagreement {
        let mut known: BTreeMap<_, _> =
            names.into_iter().filter(|(_, name)| !name.is_empty()).collect();
        let mut names: Vec<String> =
            ids.iter().map(|id| known.remove(id).unwrap_or_else(|| format!("{id:x}"))).collect();
        names.sort_unstable();
        let mut ids = ids.to_vec();
        ids.sort_unstable();
        Disagreement { ids, names: names.join(", "), has_majority, last_equal_index }
    }
}

/// The error in a member's status. `quoratectl` derives the same text from the metrics.
impl fmt::Display for Disagreement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the data of {} differs", self.names)?;
        if self.has_majority {
            f.write_str(" from the majority's")?;
        }
        if let Some(index) = self.last_equal_index {
            write!(f, " (last equal at index {index})")?;
        }
        if !self.has_majority {
            f.write_str(", and no majority agrees")?;
        }
        Ok(())
    }
}

/// The last disagreement that this process has known of.
#[derive(Debug, Default)]
pub struct LastDisagreement(Mutex<Observation>);

#[derive(Debug, Default)]
struct Observation {
    disagreement: Disagreement,
    /// 0 if there has been no disagreement.
    unix_seconds: u64,
}

impl LastDisagreement {
    /// Records that `disagreement` exists now, and returns it. A new leader has never seen the members agree, so the
    /// index that an earlier leader has found for the same members is filled in.
    pub fn observe(&self, mut disagreement: Disagreement) -> Disagreement {
        let mut last = self.0.lock();
        if last.disagreement.ids == disagreement.ids {
            disagreement.last_equal_index =
                disagreement.last_equal_index.or(last.disagreement.last_equal_index);
        }
        last.disagreement.clone_from(&disagreement);
        last.unix_seconds = clock::unix_ms() / 1000;
        disagreement
    }

    pub(super) fn render(&self, text: &mut String) {
        let Observation { disagreement, unix_seconds } = &*self.0.lock();
        let time = Family::gauge(
            "quorate_disagreement_timestamp_seconds",
            "When the data of members was last known to differ, in seconds since the Unix epoch; 0 if never.",
        );
        let index = Family::gauge(
            "quorate_disagreement_last_equal_index",
            "The last log index at which the members of the last disagreement agreed; 0 if unknown.",
        );
        let majority = Family::gauge(
            "quorate_disagreement_has_majority",
            "1 if a majority of the voters agreed on other data in the last disagreement.",
        );
        let names = escaped(&disagreement.names);
        for (family, value) in [
            (time, *unix_seconds),
            (index, disagreement.last_equal_index.unwrap_or(0)),
            (majority, u64::from(disagreement.has_majority)),
        ] {
            family.header(text);
            family.sample(text, format_args!("members=\"{names}\""), value);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn among(ids: &[u64], has_majority: bool, last_equal_index: Option<u64>) -> Disagreement {
        let names = [(1, "b"), (2, "a"), (0xf3, "")].map(|(id, name)| (id, name.to_owned()));
        Disagreement::new(ids, names, has_majority, last_equal_index)
    }

    #[test]
    fn text_names_the_members_and_the_index() {
        assert_eq!(
            among(&[2], true, Some(7)).to_string(),
            "the data of a differs from the majority's (last equal at index 7)"
        );
        assert_eq!(
            among(&[0xf3, 1, 2], false, None).to_string(),
            "the data of a, b, f3 differs, and no majority agrees"
        );
    }

    #[test]
    fn index_when_the_leader_changes_is_kept_for_the_same_members() {
        let last = LastDisagreement::default();
        last.observe(among(&[1, 2], false, Some(7)));
        assert_eq!(last.observe(among(&[2, 1], false, None)), among(&[1, 2], false, Some(7)));
        assert_eq!(last.observe(among(&[1], true, None)).last_equal_index, None);
    }

    #[test]
    fn metrics_show_the_last_disagreement() {
        let last = LastDisagreement::default();
        let page = || {
            let mut text = String::new();
            last.render(&mut text);
            text
        };
        assert!(page().contains("_timestamp_seconds{members=\"\"} 0\n"), "{}", page());
        last.observe(among(&[2], true, Some(7)));
        let page = page();
        assert!(!page.contains("} 0\n"), "{page}");
        assert!(page.contains("_last_equal_index{members=\"a\"} 7\n"), "{page}");
    }
}
