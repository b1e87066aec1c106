//! Admission: the one place that decides whether a command may be proposed.
//!
//! It reserves what a command needs on its way through the log, and refuses early what will probably not fit. What a
//! command really uses is counted when it is applied; see `limits`.
//!
//! # Why a write is refused for memory
//!
//! Every member holds several copies of a command until it is applied, and replays it after a restart. A command that
//! exhausts the memory would therefore stop all members, again and again. [`Writes::reserve_memory`] refuses it with
//! [`Error::NoMemory`] if its copies do not fit:
//!
//! 1. into the free memory of the voter that has the least, or
//! 2. into this member's memory, less its reserve and the reservations of other writes in flight.
//!
//! Clients must still be able to take and release locks, and to free memory. So small writes may use most of the
//! reserve, and [`Writes::reserve`] admits commands that need no space, and short scripts that add no data.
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
use quorate_raft::{DiskReservation, SMALL_COMMAND_BYTES};
use quorate_state::level::V0_4;
use quorate_state::{Access, Api, Applied, RequestError, Space, State, properties, requests_in};
use quorate_tasks::clock;
use tokio::sync::oneshot;

use super::propose::Submitter;
use crate::audit::AuditedWrite;
use crate::time_slice::Connection;
use crate::{Client, Error, Writes};

/// A pipeline of scripts up to this size is admitted even if the member is out of memory or disk space.
const SHORT_SCRIPTS_BYTES: u64 = 256 * 1024;

/// Even a full voter has this much memory for a command.
const ANY_VOTER_BYTES: u64 = 256 * 1024;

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
        // The usual case: nothing has to be waited for.
        if !may_exceed_quota
            && lease_to_check.is_none()
            && let Some(space) = self.try_space(&command)
        {
            let admitted = self.admit_with_space(client, command, space);
            return Either::Left(ready(record(audited, admitted)));
        }
        let admitted = async move {
            if may_exceed_quota {
                self.check_quota().await?;
            }
            if let Some(id) = lease_to_check {
                self.check_revocation(client, id).await?;
            }
            let space = Space::of(&command, Some(&*self.reads.state().await));
            self.admit_with_space(client, command, space.expect("the state is known"))
        };
        Either::Right(Box::pin(admitted.map(|admitted| record(audited, admitted))))
    }

    /// Returns the space that `command` needs. If that depends on the state and the state is locked, returns `None`.
    fn try_space(&self, command: &Body) -> Option<Space> {
        let of_state = || Space::of(command, Some(&*self.node.state.try_read()?));
        Space::of(command, None::<&State>).or_else(of_state)
    }

    /// The part of admission that never waits: the feature level, the rate limit, `space`, and room in the queue.
    fn admit_with_space(
        &self,
        client: &Client,
        mut command: Body,
        space: Space,
    ) -> Result<Admitted, Error> {
        let level = self.node.level();
        // Refuse what a member of an earlier release could not apply.
        if properties(&command).level > level || (client.has_request_id() && level < V0_4) {
            return Err(Error::NotCapable);
        }
        // These commands are exempt, so that a user over the rate limit can still release locks, and root can still
        // lift a limit on its own writes.
        let is_exempt = matches!(command, Body::LeaseRevoke(_) | Body::RateLimit(_));
        if !is_exempt
            && !client.is_admitted()
            && !self.rate_limiter.take(client.caller(), requests_in(&command), clock::now)
        {
            return Err(Error::TooManyRequests);
        }
        let reservation = match client.has_request_id() {
            false => self.reserve(&mut command, space)?,
            true => Some(self.reserve_with_request_id(&command, space)?),
        };
        let command = client.command(command);
        // Clients of the other APIs may send a request and disconnect.
        let call = (Api::of(&command) == Api::Etcd && !command.is_own).then(Arc::default);
        let submitter = Submitter {
            worker: client.worker().id,
            connection: Connection::current(),
            call: call.as_ref().map(Arc::downgrade),
            waited: Duration::ZERO,
        };
        let outcome = self.proposer.enqueue(command, submitter)?;
        self.quota.record_admitted(space.stored_bytes, self.options.quota_bytes.cast_unsigned());
        Ok(Admitted { outcome, _reservation: reservation, _call: call })
    }

    /// Reserves `space`. An open-ended command (one whose growth is not known in advance, such as a script) is also
    /// limited to the memory and disk space that is left.
    fn reserve(&self, command: &mut Body, space: Space) -> Result<Option<Reservation>, Error> {
        // A command that needs no space, such as an ordinary deletion, is admitted even by a full member.
        if space == Space::default() {
            return Ok(None);
        }
        let reservation = self.reserve_fixed(command, space);
        if space.is_open_ended {
            let memory_bytes = self.memory.room_bytes() / Space::DATA_COPIES;
            let room_bytes = memory_bytes.min(self.node.disk.room_bytes());
            // If the member is out of space, still admit short scripts, so that clients can release their locks. Such
            // scripts may not add data.
            let is_short = space.is_only_open_ended && space.stored_bytes <= SHORT_SCRIPTS_BYTES;
            let hooks = self.hooks.of(Api::of_body(command));
            let limit_growth = |command: &mut Body, bytes| {
                hooks.is_some_and(|hooks| hooks.limit_growth(&self.node, command, bytes))
            };
            match reservation {
                // The known part fits. The rest may take the room that is left.
                Ok(_) => _ = limit_growth(command, room_bytes.max(SMALL_COMMAND_BYTES)),
                Err(_) if is_short && limit_growth(command, 0) => return Ok(None),
                Err(_) => {}
            }
        }
        reservation.map(Some)
    }

    /// Reserves `space`. If the request has an id, also reserves room to store its response.
    fn reserve_with_request_id(&self, command: &Body, space: Space) -> Result<Reservation, Error> {
        self.reserve_fixed(command, space.with_request_id(command)).or_else(|_| {
            // Report `TooManyRequestIds` only if the command would fit without its request id.
            if space != Space::default() {
                self.reserve_fixed(command, space)?;
            }
            Err(RequestError::TooManyRequestIds.into())
        })
    }

    /// Reserves the disk space and the memory that `command` is known to need.
    fn reserve_fixed(&self, command: &Body, space: Space) -> Result<Reservation, Error> {
        let disk = match space.stored_bytes {
            0 => None,
            bytes => Some(self.node.disk.reserve(bytes).ok_or(RequestError::NoSpace)?),
        };
        let memory = self.reserve_memory(command, space)?;
        Ok(Reservation { _disk: disk, _memory: memory })
    }

    /// Reserves the memory for the copies of `command`. A small command needs no reservation.
    ///
    /// # Errors
    /// [`Error::NoMemory`] if this member or another voter lacks the memory.
    fn reserve_memory(
        &self,
        command: &Body,
        space: Space,
    ) -> Result<Option<Box<MemoryReservation>>, Error> {
        // A small write may use the reserve. A put without a lease gets less of it: it is no lock, and overwriting a
        // key adds to its history, which has no share.
        let may_be_lock = !matches!(command, Body::Put(put) if put.lease == 0);
        if self.memory.admits_small(space.memory_bytes, may_be_lock) {
            return Ok(None);
        }
        // Every voter holds copies of the command, too, though about half as many.
        let voters_free_bytes = self.proposer.limiter.voters_free_bytes(&self.node);
        if space.memory_bytes / 2 > voters_free_bytes.max(ANY_VOTER_BYTES) {
            return Err(Error::NoMemory);
        }
        let reserve = || self.memory.reserve(space.memory_bytes, space.stored_bytes).map(Box::new);
        if let Some(reservation) = reserve() {
            return Ok(Some(reservation));
        }
        // Measure before refusing: recent writes count as growth, although they may have replaced or evicted data.
        self.memory.measure();
        if self.memory.admits_small(space.memory_bytes, may_be_lock) {
            return Ok(None);
        }
        let reservation = reserve().ok_or(Error::NoMemory)?;
        Ok(Some(reservation))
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
