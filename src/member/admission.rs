//! Admission: the one place that decides whether a command may be proposed.
//!
//! Every member applies every entry, and replays it after a crash. So a command that the members cannot afford is refused
//! here, before it is in the log.

use std::future::ready;
use std::sync::atomic::Ordering::Relaxed;

use futures_util::future::Either;
use tokio::sync::oneshot;

use super::{Client, Error, Member};
use crate::clock;
use crate::pb::quorate::command::command::Body;
use crate::raft::DiskReservation;
use crate::state::{
    Applied, RequestError, contained_bytes, fixed_stored_bytes_max, properties, requests_in,
};

/// A command that was admitted and queued.
pub(super) struct Admitted {
    pub(super) outcome: oneshot::Receiver<Result<Applied, Error>>,
    /// Must be held until the command is applied.
    _disk: Option<DiskReservation>,
}

impl Member {
    /// Queues `command` if the cluster supports it, there is space for it, and `client` is within its rate limit.
    ///
    /// Most commands are decided at once. The future of the others is boxed, to keep that of every write small.
    pub(super) fn admit<'m>(
        &'m self,
        client: &'m Client,
        command: Body,
    ) -> impl Future<Output = Result<Admitted, Error>> + use<'m> {
        let may_exceed_quota = self.quota.is_exceeded.load(Relaxed) && counts_for_quota(&command);
        if !may_exceed_quota && let Some(bytes) = self.try_stored_bytes_max(&command) {
            return Either::Left(ready(self.admit_with_size(client, command, bytes)));
        }
        Either::Right(Box::pin(async move {
            if may_exceed_quota {
                self.check_quota().await?;
            }
            let bytes = self.read_state().await.stored_bytes_max(&command);
            self.admit_with_size(client, command, bytes)
        }))
    }

    /// The bytes that `command` may add to the store; `None` if that depends on the state, which is locked.
    fn try_stored_bytes_max(&self, command: &Body) -> Option<u64> {
        let of_state = || Some(self.node.replica().state.try_read()?.stored_bytes_max(command));
        // Estimate instead of waiting for the lock: the session's next write would overtake one that waited.
        let estimate = || matches!(command, Body::Zookeeper(_)).then(|| contained_bytes(command));
        fixed_stored_bytes_max(command).or_else(of_state).or_else(estimate)
    }

    fn admit_with_size(
        &self,
        client: &Client,
        command: Body,
        stored_bytes: u64,
    ) -> Result<Admitted, Error> {
        let reserve = || {
            let bytes = stored_bytes.max(command.encoded_len() as u64);
            self.node.replica().reserve_disk(bytes).ok_or(RequestError::NoSpace)
        };
        let disk = (stored_bytes > 0).then(reserve).transpose()?;
        if properties(&command).level > self.node.peers().version().cluster_version().level {
            return Err(Error::NotCapable);
        }
        // A user over its limit can still release its locks, and root can still lift its own limit.
        let is_exempt = matches!(command, Body::LeaseRevoke(_) | Body::RateLimit(_));
        if !is_exempt && !self.rate_limiter.take(client.caller(), requests_in(&command), clock::now)
        {
            return Err(Error::TooManyRequests);
        }
        let outcome = self.proposer.submit(client.worker().id, client.command(command))?;
        Ok(Admitted { outcome, _disk: disk })
    }
}

/// Whether `--quota-backend-bytes` applies to `command`. The data of the other APIs has limits of its own.
fn counts_for_quota(command: &Body) -> bool {
    !matches!(command, Body::Zookeeper(_)) && properties(command).adds_data
}
