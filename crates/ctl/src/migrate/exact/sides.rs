//! A copy together with its source, and the checks that the source still has the history that the copy continues.

use std::cell::{Cell, OnceCell};
use std::time::Duration;

use bytes::Bytes;
use quorate_client::ClusterId;
use quorate_proto::etcdserverpb::{RangeRequest, RangeResponse, ResponseHeader};
use quorate_proto::quorate::operate::copy_change::{Change, Step};
use quorate_proto::quorate::operate::operate_client::OperateClient;
use quorate_proto::quorate::operate::{CopyChange, CopySource, CopyState};
use quorate_state::CopyError;
use tokio::time::sleep;

use super::args::{CopyingFlags, SourceFlags};
use super::backlog::Backlog;
use super::cluster::{COPY, Cluster, Patience, SOURCE, unless};
use crate::error::Error;
use crate::flags::GlobalFlags;

/// The number of keys whose values are compared in [`Sides::have_same_keys`].
const SAMPLE_KEYS: i64 = 16;

/// How long another command that still gets the events of the source may take to copy them.
const OTHER_COMMAND_WAIT: Duration = Duration::from_secs(1);

/// The way out if a copy cannot continue.
pub(super) const NEW_COPY: &str = "Make a new copy: stop its members, run `quoratectl member reset` for each, and \
                                   restore a new snapshot of the source with `quoratectl snapshot restore --copy`.";

/// The way out if a copy is lost during a switch.
pub(super) const LOST_COPY: &str = "If a copy that has fenced the source is lost for good before it has opened, make sure \
                                    that its members never start again. Then run `quoratectl alarm disarm` on the source.";

/// Both clusters of a migration.
pub(super) struct Sides {
    pub(super) source: Cluster,
    pub(super) copy: Cluster,
    pub(super) backlog: Backlog,
    /// What the copy has recorded as its source, or is about to.
    source_id: Cell<Option<CopySource>>,
    /// The incarnation of the copy, once it is known.
    incarnation: OnceCell<u64>,
}

/// How far a copy has come.
pub(super) struct Progress {
    pub(super) state: CopyState,
    pub(super) revision: i64,
    pub(super) compact_revision: i64,
    pub(super) incarnation: u64,
}

/// The error for a source whose history is not that of the copy.
pub(super) fn other_history(evidence: &str) -> Error {
    Error::Hinted {
        text: format!("the source was restored from a backup, or is another cluster: {evidence}"),
        hint: format!("Check --from. If it is right, the copy cannot continue. {NEW_COPY}"),
    }
}

/// The error for a source that no longer has all events after the copy's `revision`.
pub(super) fn compacted(revision: i64) -> Error {
    Error::Hinted {
        text: format!(
            "the source has compacted revisions that the copy lacks, which is at revision {revision}"
        ),
        hint: format!(
            "{NEW_COPY} Then start `quoratectl migrate follow` before the source compacts again, and keep it running."
        ),
    }
}

impl Sides {
    /// Connects to the copy, and returns its progress. The source is not contacted yet.
    pub(super) async fn open(
        source: &SourceFlags,
        flags: &GlobalFlags,
    ) -> Result<(Sides, Progress), Error> {
        // Whatever the source has accepted must fit into a request.
        let max_request_bytes = i64::from(i32::MAX);
        let sides = Sides {
            source: Cluster::new(SOURCE, source.over(flags))?,
            copy: Cluster::new(COPY, GlobalFlags { max_request_bytes, ..flags.clone() })?,
            backlog: Backlog::new(false),
            source_id: Cell::new(None),
            incarnation: OnceCell::new(),
        };
        let progress = sides.progress().await?;
        sides.source_id.set(progress.state.source);
        sides.copy.patience.set(Patience::Retry);
        Ok((sides, progress))
    }

    /// Like [`Sides::open`], for a command that copies revisions.
    pub(super) async fn for_copying(
        copying: &CopyingFlags,
        flags: &GlobalFlags,
    ) -> Result<(Sides, Progress), Error> {
        let (sides, progress) = Sides::open(&copying.source, flags).await?;
        Ok((Sides { backlog: Backlog::new(copying.strict), ..sides }, progress))
    }

    /// The cluster id of the source; 0 before the first contact.
    pub(super) fn source_cluster_id(&self) -> u64 {
        self.source_id.get().map_or(0, |source| source.cluster_id)
    }

    /// Warns or fails if the copy lacks too many `revisions`.
    pub(super) fn check_backlog(&self, revisions: i64) -> Result<(), Error> {
        if !self.backlog.update(revisions) {
            return Ok(());
        }
        let text = format!(
            "the copy is {revisions} revisions behind, and catching up can stall the writes at a member of the source"
        );
        if self.backlog.is_strict {
            let hint = format!(
                "{NEW_COPY} Or, at a quiet time, run `quoratectl migrate follow --once --strict=false`."
            );
            return Err(Error::Hinted { text, hint });
        }
        self.source.client.warn(&format!("{text}. A copy from a new snapshot avoids that"));
        Ok(())
    }

    /// Reads the progress from a majority of the copy.
    pub(super) async fn progress(&self) -> Result<Progress, Error> {
        let status = self.copy.copy_status().await?.unwrap_or_default();
        let Some(state) = status.copy else {
            return Err(Error::Hinted {
                text: "the cluster of --endpoints is not a copy".to_owned(),
                hint: "--from names the source. Create its copy with `quoratectl snapshot restore --copy`."
                    .to_owned(),
            });
        };
        if *self.incarnation.get_or_init(|| status.incarnation) != status.incarnation {
            let text = "the copy was replaced by another one".to_owned();
            return Err(Error::Hinted { text, hint: LOST_COPY.to_owned() });
        }
        Ok(Progress {
            state,
            revision: status.header.map_or(0, |header| header.revision),
            compact_revision: status.compact_revision,
            incarnation: status.incarnation,
        })
    }

    /// Fails if the copy has a problem that keeps it from following, or from serving once it has opened.
    pub(super) async fn check_copy(&self) -> Result<(), Error> {
        let read_only = CopyError::ReadOnly.to_string();
        match self.copy.status().await?.errors.into_iter().find(|error| *error != read_only) {
            Some(error) => Err(Error::Hinted {
                text: format!("the copy is not healthy: {error}"),
                hint: "`quoratectl top` shows its problems. It needs as much quota and memory as the source.".to_owned(),
            }),
            None => Ok(()),
        }
    }

    /// Changes the copy. Returns its revision and the number of its staged events, or `None` if the change does not
    /// belong to the current attempt to switch.
    pub(super) async fn change(
        &self,
        attempt: u32,
        change: Change,
    ) -> Result<Option<(i64, u64)>, Error> {
        let request = CopyChange { source: self.source_id.get(), attempt, change: Some(change) };
        let superseded = &CopyError::Superseded.to_string();
        let status = self.copy.call(&request, |session, request| async move {
            let changed = OperateClient::new(session.channel).change_copy(request).await;
            unless(changed, |status| status.message() == superseded)
        });
        match status.await {
            Err(Error::General(text)) if text == CopyError::Diverged.to_string() => {
                Err(other_history(&text))
            }
            status => {
                Ok(status?.map(|it| (it.header.map_or(0, |it| it.revision), it.staged_events)))
            }
        }
    }

    /// Takes a step of a switch. Returns false if another command has canceled the attempt, or begun another one.
    pub(super) async fn step(&self, attempt: u32, step: Step) -> Result<bool, Error> {
        Ok(self.change(attempt, Change::Step(step.into())).await?.is_some())
    }

    /// The current revision of the source, by a linearizable read.
    pub(super) async fn source_revision(&self) -> Result<i64, Error> {
        let header = self.source.header().await?;
        self.check_origin(&header)?;
        self.source.patience.update(|it| if it == Patience::Fail { Patience::Retry } else { it });
        Ok(header.revision)
    }

    /// Fails unless `header` comes from the source of the copy. If that is not known yet, it is this cluster.
    pub(super) fn check_origin(&self, header: &ResponseHeader) -> Result<(), Error> {
        let incarnation = self.source.client.cluster().and_then(|cluster| cluster.incarnation);
        let found = ClusterId { id: header.cluster_id, incarnation };
        if self.copy.client.cluster().is_some_and(|copy| copy == found) {
            return Err(Error::BadArgs("--from and --endpoints name the same cluster".to_owned()));
        }
        let first = CopySource { cluster_id: found.id, incarnation: incarnation.unwrap_or(0) };
        let CopySource { cluster_id, incarnation } = self.source_id.get().unwrap_or(first);
        self.source_id.set(Some(CopySource { cluster_id, incarnation }));
        let known =
            ClusterId { id: cluster_id, incarnation: Some(incarnation).filter(|it| *it != 0) };
        match known.differs_from(found) {
            true => Err(other_history(&format!("the copy follows cluster {known}, not {found}"))),
            false => Ok(()),
        }
    }

    /// Checks that the source can continue the history of the copy without harm, and returns the copy's progress.
    /// `witness` is a key that has changed recently, and so tells a restored source from the original.
    pub(super) async fn check_continuity(&self, witness: Option<Bytes>) -> Result<Progress, Error> {
        let mut progress = self.progress().await?;
        loop {
            let revision = progress.revision;
            let latest = self.source_revision().await?;
            if latest < revision {
                let evidence = format!("it is at revision {latest}, and the copy at {revision}");
                return Err(other_history(&evidence));
            }
            // It is not enough that the next revision can be watched: old releases of etcd omit the deletions of their
            // compact revision.
            if !self.source.has_compacted(revision).await? {
                self.check_backlog(latest - revision)?;
                break;
            }
            sleep(OTHER_COMMAND_WAIT).await;
            progress = self.progress().await?;
            if progress.revision == revision {
                return Err(compacted(revision));
            }
        }
        let revision = progress.revision;
        let mut is_same = self.have_same_keys(revision).await?;
        if let Some(key) = witness {
            is_same &= self.agree_on(&RangeRequest { key, revision, ..Default::default() }).await?;
        }
        match is_same {
            true => Ok(progress),
            false => Err(other_history(&format!("its keys at revision {revision} differ"))),
        }
    }

    /// Compares the number of keys at `revision`, and the first few. That is much cheaper for the source than a hash.
    pub(super) async fn have_same_keys(&self, revision: i64) -> Result<bool, Error> {
        let all = Bytes::from_static(b"\0");
        let sample = RangeRequest {
            key: all.clone(),
            range_end: all,
            revision,
            limit: SAMPLE_KEYS,
            ..RangeRequest::default()
        };
        self.agree_on(&sample).await
    }

    /// Whether both sides give the same result for `read`. Also true if one has compacted its revision.
    async fn agree_on(&self, read: &RangeRequest) -> Result<bool, Error> {
        let result = |response: RangeResponse| (response.count, response.kvs);
        let (theirs, ours) = tokio::try_join!(self.source.range(read), self.copy.range(read))?;
        Ok(theirs.zip(ours).is_none_or(|(theirs, ours)| result(theirs) == result(ours)))
    }
}
