//! Admission: the one place that decides whether a command may be proposed.
//!
//! It reserves what a command needs on its way through the log, and refuses early what will probably not fit. What a
//! command really uses is counted when it is applied; see `limits`.
//!
//! # Why a write is refused for memory
//!
//! [`Writes::reserve_memory`] refuses a command with [`Error::NoMemory`] if its copies do not fit even after a wait.
//! Clients must still be able to release locks, and to free memory. So commands that need no space are admitted, and so
//! are short scripts that add no data.
//!
//! Two later checks also concern memory. The proposer refuses a command with [`Error::TooManyRequests`] if its queue is
//! full. And `apply` refuses it with [`RequestError::NoMemory`], on all members alike, if it exceeds its API's share of
//! the data or the scratch memory of its entry. Before admission, a front end may also refuse a large request that it
//! lacks the memory to receive or decode.

use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::future::{Either, FutureExt};
use quorate_base::memory::MemoryReservation;
use quorate_proto::etcdserverpb::AlarmType;
use quorate_proto::quorate::command::command::Body;
use quorate_raft::DiskReservation;
use quorate_state::level::{FLOOR, V0_9};
use quorate_state::{Access, Api, Applied, RequestError, Space, properties, requests_in};
use quorate_tasks::clock;
use tokio::sync::oneshot;

use super::memory::{Reserved, with_response};
use super::propose::Submitter;
use crate::audit::AuditedWrite;
use crate::time_slice::Connection;
use crate::{Client, Error, Writes};

/// A pipeline of scripts up to this size is admitted even if the member is out of memory or disk space.
const SHORT_SCRIPTS_BYTES: u64 = 256 * 1024;

/// A command that was admitted and queued.
pub(crate) struct Admitted {
    pub(crate) outcome: oneshot::Receiver<Result<Applied, Error>>,
    /// Must be held until the command is applied.
    _reservation: Option<Reservation>,
    /// Dropping this cancels the command, unless it is proposed already.
    _call: Option<Arc<()>>,
}

/// The space for a command that adds data, or is very large.
struct Reservation {
    /// `None` for a command that stores nothing.
    _disk: Option<DiskReservation>,
    /// `None` for a small command. Boxed, to keep the future of every write small.
    _memory: Option<Box<MemoryReservation>>,
}

/// What a command needs, and the memory that it got.
struct Room {
    space: Space,
    memory: Reserved,
    /// How long it has waited for the memory.
    waited: Duration,
}

impl Writes {
    /// Queues `command` if the cluster supports it, there is space for it, and `client` is within its rate limit.
    ///
    /// Most commands are admitted or refused without waiting. For a command that has to wait, the future is boxed, so
    /// that the future of every write stays small.
    pub(super) fn admit<'m>(
        &'m self,
        client: &'m Client,
        command: Body,
    ) -> impl Future<Output = Result<Admitted, Error>> + use<'m> {
        let audited = self.audit.begin(client, &command);
        let may_exceed_quota = self.quota.is_exceeded.load(Relaxed)
            && Api::of_body(&command) == Api::Etcd
            && properties(&command).adds_data;
        // A revocation needs a permission only while authentication is enabled.
        let lease_to_check = match &command {
            Body::LeaseRevoke(request) if self.node.auth_revision() != 0 => Some(request.id),
            _ => None,
        };
        let space = Space::of(&command).with_message(client.message());
        // The usual case: nothing has to be waited for.
        if !may_exceed_quota
            && lease_to_check.is_none()
            && let Some(memory) = self.try_reserve_memory(client, &command, space)
        {
            let room = Room { space, memory, waited: Duration::ZERO };
            let admitted = self.admit_with_room(client, command, room);
            return Either::Left(ready(record(audited, admitted)));
        }
        let admitted = async move {
            if may_exceed_quota {
                self.check_quota().await?;
            }
            if let Some(id) = lease_to_check {
                self.check_revocation(client, id).await?;
            }
            let began = clock::now();
            let memory = self.reserve_memory(client, &command, space).await;
            self.admit_with_room(
                client,
                command,
                Room { space, memory, waited: clock::now() - began },
            )
        };
        Either::Right(Box::pin(admitted.map(|admitted| record(audited, admitted))))
    }

    /// The part of admission that never waits: the feature level, the rate limit, the disk, and the queue.
    fn admit_with_room(
        &self,
        client: &Client,
        mut command: Body,
        Room { space, memory, waited }: Room,
    ) -> Result<Admitted, Error> {
        // Refuse what a member of the previous release could not apply. Below the floor, the proposer waits.
        let message_level = if client.message().is_empty() { FLOOR } else { V0_9 };
        if properties(&command).level.max(message_level) > self.node.level().max(FLOOR) {
            return Err(Error::NotCapable);
        }
        // These commands are exempt, so that a user over the rate limit can still release locks and log out, and root
        // can still lift a limit on its own writes.
        let is_exempt =
            matches!(command, Body::LeaseRevoke(_) | Body::Logout(_) | Body::RateLimit(_));
        if !is_exempt
            && !client.is_admitted()
            && !self.rate_limiter.take(client.caller(), requests_in(&command), clock::now)
        {
            return Err(Error::TooManyRequests);
        }
        let reservation = self.reserve(client, &mut command, space, memory)?;
        let command = client.command(command);
        // Clients of the other APIs may send a request and disconnect.
        let call = (Api::of(&command) == Api::Etcd && !command.is_own).then(Arc::default);
        let submitter = Submitter {
            worker: client.worker().id,
            connection: Connection::current(),
            call: call.as_ref().map(Arc::downgrade),
            waited,
        };
        let outcome = self.proposer.enqueue(command, submitter)?;
        self.quota.record_admitted(space.stored_bytes, self.options.quota_bytes.cast_unsigned());
        Ok(Admitted { outcome, _reservation: reservation, _call: call })
    }

    /// Reserves `space`. Returns `None` for short scripts that are admitted without it.
    fn reserve(
        &self,
        client: &Client,
        command: &mut Body,
        space: Space,
        memory: Reserved,
    ) -> Result<Option<Reservation>, Error> {
        let disk = self.reserve_disk(client, command, space);
        let reservation = disk.and_then(|disk| Ok(Reservation { _disk: disk, _memory: memory? }));
        // If the member is out of space, still admit short scripts, so that clients can release their locks. `apply`
        // holds them to the limits of their entry.
        let is_full =
            matches!(&reservation, Err(error) if !matches!(error, Error::TooManyRequests));
        let is_short = space.is_only_open_ended && space.stored_bytes <= SHORT_SCRIPTS_BYTES;
        if is_full
            && is_short
            && let Some(hooks) = self.hooks.of(Api::of_body(command))
        {
            hooks.deny_disk_reserve(command);
            return Ok(None);
        }
        reservation.map(Some)
    }

    /// Reserves the disk space that `command` is known to need. If the request has an id, that includes its response.
    fn reserve_disk(
        &self,
        client: &Client,
        command: &Body,
        space: Space,
    ) -> Result<Option<DiskReservation>, Error> {
        let reserve = |space: Space| match space.stored_bytes {
            0 => Ok(None),
            bytes => self.node.disk.reserve(bytes).map(Some).ok_or(RequestError::NoSpace),
        };
        match reserve(with_response(client, command, space)) {
            Err(_) if client.has_request_id() && reserve(space).is_ok() => {
                Err(RequestError::TooManyRequestIds.into())
            }
            reserved => Ok(reserved?),
        }
    }

    /// Checks that `client` may revoke the lease `id`.
    ///
    /// `apply` checks this again. But a revocation in the log holds up the lease's keep-alives until it is applied,
    /// which takes seconds behind an expensive entry, so a client without the permission must not get one in.
    async fn check_revocation(&self, client: &Client, id: i64) -> Result<(), Error> {
        let access = Access::Lease(id);
        if self.reads.state().await.permits(client.caller(), access).is_ok() {
            return Ok(());
        }
        // This member may not have applied the entry that grants the permission.
        self.reads.log_barrier(client.worker()).await?;
        let permitted = self.reads.state().await.permits(client.caller(), access);
        permitted.map_err(|refusal| RequestError::from(refusal).into())
    }

    /// Checks the quota for a command that adds data. If the estimated size exceeds the quota, waits for an exact
    /// measurement, which either shows that there is room or raises the alarm.
    ///
    /// # Errors
    /// [`RequestError::NoSpace`], or [`Error::Timeout`] if there is no result in time.
    async fn check_quota(&self) -> Result<(), Error> {
        let decided = async {
            loop {
                // Subscribe first, so that a check that ends in between is not missed.
                let checked = self.quota.checked.notified();
                if !self.quota.is_exceeded.load(Relaxed) {
                    return Ok(());
                }
                if self
                    .reads
                    .alarms()
                    .iter()
                    .any(|alarm| alarm.alarm == i32::from(AlarmType::Nospace))
                {
                    return Err(RequestError::NoSpace.into());
                }
                checked.await;
            }
        };
        let decided = tokio::time::timeout(self.options.request_timeout, decided);
        decided.await.unwrap_or(Err(Error::Timeout))
    }
}

/// If the command is `audited`, records its refusal now or its outcome later.
fn record(
    audited: Option<Box<AuditedWrite>>,
    admitted: Result<Admitted, Error>,
) -> Result<Admitted, Error> {
    let Some(audited) = audited else { return admitted };
    match admitted {
        Ok(admitted) => Ok(Admitted { outcome: audited.follow(admitted.outcome), ..admitted }),
        Err(error) => {
            audited.refused(&error);
            Err(error)
        }
    }
}
