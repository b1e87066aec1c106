//! Empty objects whose names say whose a backup is: the facts about histories, and the claims of snapshots.

use std::fmt;

use quorate_proto::quorate::operate::LogCursor;

/// The folder of the claims.
pub(crate) const CLAIMS: &str = "claims";

/// The folder of the facts.
pub(crate) const FACTS: &str = "histories";

/// The name of a history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Id(pub(crate) u32);

impl Id {
    /// Snapshots without a known owner: those of etcd, and those that release 0.4.0 or earlier has saved.
    pub(crate) const UNOWNED: Id = Id(0);

    pub(crate) fn parse(text: &str) -> Result<Id, String> {
        let id = u32::from_str_radix(text, 16);
        id.map(Id).map_err(|_| "expected an id from `quoratectl backup list`".to_owned())
    }

    /// The history that a cluster was restored from. A restore puts it into the upper half of the incarnation.
    pub(crate) fn parent_of(incarnation: u64) -> Id {
        Id((incarnation >> 32) as u32)
    }
}

impl fmt::Display for Id {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:08x}", self.0)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fact {
    Born { unix_ms: u64 },
    Parent { id: Id, until_ms: u64 },
    Member(u32),
}

impl Fact {
    pub(crate) fn name(self, of: Id) -> String {
        match self {
            Fact::Born { unix_ms } => format!("{FACTS}/{of}-born-{unix_ms}"),
            Fact::Parent { id, until_ms } => format!("{FACTS}/{of}-parent-{id}-{until_ms}"),
            Fact::Member(checksum) => format!("{FACTS}/{of}-member-{checksum}"),
        }
    }

    pub(crate) fn parse(name: &str) -> Option<(Id, Fact)> {
        let words: Vec<&str> = name.split(['/', '-']).collect();
        let fact = match words[..] {
            [FACTS, _, "born", time] => Fact::Born { unix_ms: time.parse().ok()? },
            [FACTS, _, "parent", id, time] => {
                Fact::Parent { id: Id::parse(id).ok()?, until_ms: time.parse().ok()? }
            }
            [FACTS, _, "member", checksum] => Fact::Member(checksum.parse().ok()?),
            _ => return None,
        };
        Some((Id::parse(words[1]).ok()?, fact))
    }
}

/// The owner of a snapshot, and that cluster's position when it was saved.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Claim {
    /// The time in the snapshot's name, in whole seconds.
    pub(crate) unix_ms: u64,
    /// The id of the history, or a random number if there is no `cursor`.
    pub(crate) series: u64,
    pub(crate) number: u64,
    pub(crate) cluster_id: u64,
    pub(crate) revision: u64,
    /// When that revision was written; 0 if unknown.
    pub(crate) written_ms: u64,
    /// When the snapshot was complete.
    pub(crate) saved_ms: u64,
    /// The disk space that the member's store took.
    pub(crate) store_bytes: u64,
    /// All zeros if the cluster does not serve its log, as with etcd.
    pub(crate) cursor: LogCursor,
}

impl Claim {
    pub(crate) fn history(&self) -> Id {
        if self.cursor.incarnation == 0 { Id::UNOWNED } else { Id(self.series as u32) }
    }

    pub(crate) fn order(&self) -> (u64, u64) {
        (self.number, self.unix_ms)
    }

    pub(crate) fn name(&self) -> String {
        let Claim {
            unix_ms,
            series,
            number,
            cluster_id,
            revision,
            written_ms,
            saved_ms,
            store_bytes,
            cursor,
        } = self;
        let LogCursor { incarnation, index, term, checksum } = cursor;
        format!(
            "{CLAIMS}/{unix_ms}-{series}-{number}-{cluster_id}-{revision}-{incarnation}-{index}-{term}-{checksum}-\
             {written_ms}-{saved_ms}-{store_bytes}"
        )
    }

    pub(crate) fn parse(name: &str) -> Option<Claim> {
        let numbers =
            name.strip_prefix(CLAIMS)?.strip_prefix('/')?.split('-').map(|it| it.parse().ok());
        let numbers: [u64; 12] = numbers.collect::<Option<Vec<u64>>>()?.try_into().ok()?;
        let [unix_ms, series, number, cluster_id, revision, rest @ ..] = numbers;
        let [incarnation, index, term, checksum, written_ms, saved_ms, store_bytes] = rest;
        let cursor = LogCursor { incarnation, index, term, checksum: checksum.try_into().ok()? };
        Some(Claim {
            unix_ms,
            series,
            number,
            cluster_id,
            revision,
            written_ms,
            saved_ms,
            store_bytes,
            cursor,
        })
    }
}
