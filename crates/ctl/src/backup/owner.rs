//! Finds the history that a running cluster owns in a backup, or starts one.
//!
//! Ids alone do not tell. Clusters with the same flags have the same cluster id, and they even share an incarnation if
//! they were started from copies of one disk. So the cluster must also descend from the end of the history, and have one
//! of its members at the same address.

use quorate_proto::etcdserverpb::MemberListRequest;
use quorate_proto::etcdserverpb::cluster_client::ClusterClient;
use quorate_proto::quorate::operate::history_client::HistoryClient;
use quorate_proto::quorate::operate::operate_client::OperateClient;
use quorate_proto::quorate::operate::{ListChangesRequest, LogCursor, LogPage, ReadLogRequest};
use quorate_proto::reason::Reason;
use tonic::{Code, Status};

use super::args::{RunArgs, UPLOAD_INTERVAL_MAX};
use super::catalog::{Catalog, Owner, Point};
use super::entry;
use super::history::{Histories, History};
use super::labels::{Fact, Id};
use super::store::{Store, blocking};
use crate::client::{Client, Repeat};
use crate::error::Error;

/// If the cluster's clock is further behind its continuous backup than this, it starts a new history.
pub(super) const CLOCK_SKEW_MS_MAX: u64 = 10_000;

/// A running cluster at one moment.
pub(super) struct Cluster<'c> {
    client: &'c Client,
    pub(super) cursor: LogCursor,
    pub(super) now: Point,
    /// A checksum for each pair of a member's id and one of its client addresses.
    members: Vec<u32>,
}

/// The history that a cluster is about to own, and the facts to record about it.
struct Choice {
    id: Id,
    facts: Vec<Fact>,
}

/// The evidence that a cluster descends from a history. The greater value is the stronger: fields are compared in
/// order, and `true` beats `false`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Evidence {
    /// See [`Cluster::has_member_of`].
    has_member: bool,
    relation: Relation,
    /// No other history continues this one.
    is_latest: bool,
}

/// A history that a cluster may descend from.
struct Candidate<'h> {
    history: &'h History,
    evidence: Evidence,
}

/// How a cluster's log begins.
#[derive(Clone, Copy)]
enum LogStart {
    /// With an empty store.
    Empty,
    /// With the data of a backup, a snapshot or etcd.
    Imported,
}

impl<'c> Cluster<'c> {
    /// Asks the cluster for its position, its time and its members.
    pub(super) async fn ask(client: &'c Client) -> Result<Cluster<'c>, Error> {
        let page = read_log(client, None).await?;
        let request = MemberListRequest { linearizable: true };
        let list = client.call(Repeat::Safe, &request, |session, request| async move {
            ClusterClient::new(session.channel).member_list(request).await
        });
        let mut members = Vec::new();
        for member in list.await?.members {
            // Leave out the scheme, which changes when TLS is turned on.
            let addresses = member.client_ur_ls.iter().filter_map(|url| url.split("://").last());
            members.extend(
                addresses.map(|it| crc32c::crc32c(format!("{} {it}", member.id).as_bytes())),
            );
        }
        let now = Point::of(&page.digest.unwrap_or_default());
        Ok(Cluster { client, cursor: page.end.unwrap_or_default(), now, members })
    }

    /// Finds or starts this cluster's history, and records its facts.
    pub(super) async fn claim_history(
        &self,
        args: &RunArgs,
        store: &Store,
        catalog: &Catalog,
    ) -> Result<Owner, Error> {
        let histories = Histories::of(catalog);
        let Choice { id, mut facts } = self.choose(args, catalog, &histories).await?;
        // A superseded history becomes a parent, but only as long as it saves nothing more.
        for &other in args.supersede.iter().filter(|other| **other != id) {
            match histories.get(other) {
                Some(other) => facts.extend(parents(&histories, other, other.end.unix_ms)),
                None => {
                    eprintln!("Warning: --supersede: {} has no history {other}", store.location)
                }
            }
        }
        self.record(store, catalog, id, facts).await?;
        Ok(Owner::new(self.cursor.incarnation, id))
    }

    /// Decides whether this cluster appends to a history, continues one under a new id, or starts its own.
    async fn choose(
        &self,
        args: &RunArgs,
        catalog: &Catalog,
        histories: &Histories,
    ) -> Result<Choice, Error> {
        // If no history leads to this cluster's log, the cluster is new to the backup, or it was restored.
        let Some(found) = self.closest(catalog, histories).await? else {
            let id = self.new_id(catalog, histories);
            return Ok(Choice { id, facts: self.origin(histories, id).await? });
        };
        // The cluster has moved, or runs on a copy of a disk. Only the original can tell, by saving more.
        if !self.has_member_of(catalog, found.id) {
            let id = self.new_id(catalog, histories);
            return Ok(Choice { id, facts: parents(histories, found, self.now.unix_ms) });
        }
        // Times must not decrease within a history, so a cluster whose clock is behind needs a new one.
        if args.continuous && found.end.unix_ms > self.now.unix_ms + CLOCK_SKEW_MS_MAX {
            let now = self.now.time();
            let end = found.end.time();
            eprintln!(
                "Warning: the cluster's time, {now}, is before the end of the backup, {end}; a new history continues it"
            );
            // Allow for the last segment of a second uploader.
            let until_ms = end.unix_ms + UPLOAD_INTERVAL_MAX.as_secs() * 1000;
            let id = self.new_id(catalog, histories);
            return Ok(Choice { id, facts: parents(histories, found, until_ms) });
        }
        Ok(Choice { id: found.id, facts: found.facts.clone() })
    }

    /// Stores the current members and those of `facts` that the backup lacks.
    pub(super) async fn record(
        &self,
        store: &Store,
        catalog: &Catalog,
        id: Id,
        mut facts: Vec<Fact>,
    ) -> Result<(), Error> {
        let known: Vec<Fact> = catalog.facts_of(id).collect();
        facts.extend(self.members.iter().copied().map(Fact::Member));
        // Every history records when its cluster started; 0 means that this is unknown.
        if !facts.iter().chain(&known).any(|fact| matches!(fact, Fact::Born { .. })) {
            facts.push(Fact::Born { unix_ms: 0 });
        }
        // A history is never its own parent, even if it supersedes one that continues it.
        facts.retain(|fact| {
            !known.contains(fact)
                && !matches!(fact, Fact::Parent { id: parent, .. } if *parent == id)
        });
        let store = store.clone();
        blocking(move || facts.iter().try_for_each(|fact| store.create_empty(&fact.name(id)))).await
    }

    /// The history that this cluster most certainly descends from.
    async fn closest<'h>(
        &self,
        catalog: &Catalog,
        histories: &'h Histories,
    ) -> Result<Option<&'h History>, Error> {
        let mut related = Vec::new();
        for history in &histories.0 {
            let relation = self.relation(history).await?;
            if relation == Relation::Foreign {
                continue;
            }
            let evidence = Evidence {
                has_member: self.has_member_of(catalog, history.id),
                relation,
                is_latest: !histories.0.iter().any(|other| other.continues(history)),
            };
            related.push(Candidate { history, evidence });
        }
        let closest = related.into_iter().max_by_key(|candidate| candidate.evidence);
        Ok(closest.map(|candidate| candidate.history))
    }

    /// How the end of `history` relates to this cluster.
    async fn relation(&self, history: &History) -> Result<Relation, Error> {
        // Positions can be compared only within one incarnation.
        let Some(end) = history.cursor.filter(|end| end.incarnation == self.cursor.incarnation)
        else {
            return Ok(Relation::Foreign);
        };
        let relation = Relation::of(self.client, end).await?;
        // The log decides, unless that part of it is purged.
        if relation != Relation::Earlier {
            return Ok(relation);
        }
        // Revisions and terms never decrease, so a cluster cannot be behind its own history.
        let mut differs = history.end.revision > self.now.revision || end.term > self.cursor.term;
        // The times of revisions outlast the log.
        if let Some(claim) = history.last_claim.filter(|claim| claim.written_ms != 0) {
            differs |= self
                .written_ms(claim.revision.cast_signed())
                .await
                .is_some_and(|it| it != claim.written_ms);
        }
        Ok(if differs { Relation::Foreign } else { relation })
    }

    /// When `revision` was written, if the cluster can tell.
    pub(super) async fn written_ms(&self, revision: i64) -> Option<u64> {
        // Ask for the last change of any key up to `revision`.
        let request = ListChangesRequest {
            key: "\0".into(),
            range_end: "\0".into(),
            limit: 1,
            before_revision: revision + 1,
            before_index: 0,
        };
        let list = self.client.call(Repeat::Safe, &request, |session, request| async move {
            HistoryClient::new(session.channel).list(request).await
        });
        let change = list.await.ok()?.changes.pop()?;
        (change.revision == revision && change.time_unix_ms != 0).then_some(change.time_unix_ms)
    }

    /// Whether history `id` has recorded one of the current members. True also if no member is recorded.
    fn has_member_of(&self, catalog: &Catalog, id: Id) -> bool {
        let recorded: Vec<Fact> =
            catalog.facts_of(id).filter(|fact| matches!(fact, Fact::Member(_))).collect();
        recorded.is_empty()
            || self.members.iter().any(|member| recorded.contains(&Fact::Member(*member)))
    }

    /// An unused id. It is not random, because two uploaders of one cluster must agree on it.
    fn new_id(&self, catalog: &Catalog, histories: &Histories) -> Id {
        let mut id = Owner { incarnation: self.cursor.incarnation, branch: None }.history();
        // Derive one id from the other until it is neither reserved nor in use.
        while id == Id::UNOWNED || histories.get(id).is_some() || !self.has_member_of(catalog, id) {
            id = Id(crc32c::crc32c(format!("{id} {:?}", self.members).as_bytes()));
        }
        id
    }

    /// The facts for the new history `id`. A restored cluster continues its parent and that one's successors.
    async fn origin(&self, histories: &Histories, id: Id) -> Result<Vec<Fact>, Error> {
        let parent = Id::parent_of(self.cursor.incarnation);
        let restored_ms = self.started_ms(LogStart::Imported).await?;
        let is_branch = Owner::new(self.cursor.incarnation, id).branch.is_some();
        let until_ms = match restored_ms {
            Some(restored_ms) => Some(restored_ms),
            // Without its first entries, a branch cannot tell a second restore from a cluster that has lost writes.
            // So it continues nothing.
            None if is_branch => None,
            // The time of a restore is unknown, but it cannot be later than now.
            None => Some(self.now.unix_ms),
        };
        let mut facts = Vec::new();
        if let Some(parent) = histories.get(parent)
            && let Some(until_ms) = until_ms
        {
            for history in
                histories.0.iter().filter(|it| it.id == parent.id || it.continues(parent))
            {
                facts.extend(parents(histories, history, until_ms));
            }
        }
        // A cluster that took over from etcd is older than its log.
        let born_ms = self
            .started_ms(LogStart::Empty)
            .await?
            .or(restored_ms.filter(|_| parent == Id::UNOWNED));
        facts.extend(born_ms.map(|unix_ms| Fact::Born { unix_ms }));
        Ok(facts)
    }

    /// The time of the cluster's first entry; `None` if that is purged, or if the log does not begin as `assumed`.
    async fn started_ms(&self, assumed: LogStart) -> Result<Option<u64>, Error> {
        let index = match assumed {
            LogStart::Empty => 0,
            // Imported data counts as entry 1 of term 0.
            LogStart::Imported => 1,
        };
        let start = LogCursor { index, term: 0, checksum: 0, ..self.cursor };
        let entries = match read_log(self.client, Some(start)).await {
            Err(Error::Rpc(status)) if status.code() == Code::OutOfRange => return Ok(None),
            page => page?.entries,
        };
        let proposals =
            entries.into_iter().flat_map(|entry| entry::decode(entry.index, entry.proposal));
        let mut times = proposals.map(|proposal| match assumed {
            LogStart::Empty => proposal.time_unix_ms,
            // Imported data keeps the clock of its source, so only the time of day tells.
            LogStart::Imported => proposal.time_of_day_ms,
        });
        Ok(times.find(|unix_ms| *unix_ms != 0))
    }
}

/// The facts with which a history continues `parent`, and all that `parent` continues.
fn parents(histories: &Histories, parent: &History, until_ms: u64) -> Vec<Fact> {
    let mut facts = Vec::new();
    for ancestor in histories.0.iter().filter(|history| parent.continues(history)) {
        facts.push(Fact::Parent { id: ancestor.id, until_ms: ancestor.end.unix_ms });
    }
    facts.push(Fact::Parent { id: parent.id, until_ms });
    facts
}

/// Returns the number of histories that a restore has to choose from. Warns if that differs from the `reported` number.
pub(super) fn count_histories(store: &Store, catalog: &Catalog, own: Id, reported: u64) -> u64 {
    let mut histories = Histories::of(catalog);
    // Warn even before the first base.
    histories.0.iter_mut().for_each(|history| history.has_data |= history.id == own);
    let heads = histories.heads(|_| true);
    let count = heads.len() as u64;
    if count > 1 && count != reported {
        let others = heads.iter().filter(|it| it.id != own);
        let others: String = others.map(|it| format!("\n  {}", histories.describe(it))).collect();
        eprintln!(
            "Warning: this cluster has the separate history {own} in {}, so a restore needs --history. Give each \
             cluster its own prefix, or add --supersede=ID if this one replaces another:{others}",
            store.location
        );
    }
    count
}

/// How a position relates to a cluster, from the least to the most closely related.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Relation {
    /// It belongs to another history.
    Foreign,
    /// The cluster has the same ids and is past the position, but no longer has the log to compare it with.
    Earlier,
    /// The cluster's log contains it.
    Confirmed,
}

impl Relation {
    pub(super) async fn of(client: &Client, cursor: LogCursor) -> Result<Relation, Error> {
        match read_log(client, Some(cursor)).await {
            Err(Error::Rpc(status)) if status.code() == Code::OutOfRange => {
                Ok(Relation::of_refusal(&status))
            }
            page => page.map(|_| Relation::Confirmed),
        }
    }

    /// Interprets an `OutOfRange` from `ReadLog`.
    fn of_refusal(status: &Status) -> Relation {
        let reason = status.metadata().get(Reason::KEY);
        let is_purged = reason.is_some_and(|reason| reason == Reason::LogPurged.as_str());
        if is_purged { Relation::Earlier } else { Relation::Foreign }
    }
}

/// Reads a page of the log from the current member. Without a cursor, it has only the cluster's position and time.
pub(super) async fn read_log(client: &Client, after: Option<LogCursor>) -> Result<LogPage, Error> {
    let request = ReadLogRequest { after };
    let bytes_max = client.response_bytes_max();
    let page = client.call(Repeat::Safe, &request, |session, request| async move {
        let mut operate = OperateClient::new(session.channel).max_decoding_message_size(bytes_max);
        operate.read_log(request).await
    });
    page.await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusal_is_interpreted_by_its_reason() {
        let relation = |reason: &str| {
            let mut status = Status::out_of_range("any text");
            status.metadata_mut().insert("quorate-reason", reason.parse().unwrap());
            Relation::of_refusal(&status)
        };
        assert_eq!(relation("log-purged"), Relation::Earlier);
        assert_eq!(relation("other-history"), Relation::Foreign);
        assert_eq!(relation("unknown"), Relation::Foreign);
    }
}
