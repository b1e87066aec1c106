//! Charges: guards that count memory towards a consumer (a client connection) until they are dropped.

use bytes::Bytes;
use tokio::sync::oneshot;

use super::consumer::Consumer;
use super::ledger::{GUARANTEED_BYTES, Stage, Turn};

/// Requests and responses up to this size are never refused and never wait for memory.
pub const SMALL_BYTES_MAX: usize = 64 * 1024;

/// Memory for a response cannot be reserved, even by waiting: the response is too large, or its consumer was evicted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the response does not fit into the memory of this member; request less at a time")]
pub struct OutOfMemory;

/// A guard that counts memory for a consumer until it is dropped. It has two parts: [held](Charge::hold) memory, and
/// the [reservation](Charge::reserve) for a response.
#[derive(Debug)]
pub struct Charge {
    consumer: Consumer,
    held: usize,
    /// The part of the response that has no reservation, and counts as held.
    unreserved: usize,
    reserved: usize,
    /// The part of `reserved` that belongs to a complete response, which the client has not read yet.
    unsent: usize,
    /// The size that [`Charge::try_reserve`] last refused; `usize::MAX` if waiting would not help.
    refused: usize,
    /// The size limit of the response that is being built; 0 until it is needed.
    response_bytes_max: usize,
}

impl Charge {
    /// A charge of no bytes.
    pub fn new(consumer: &Consumer) -> Charge {
        let consumer = consumer.clone();
        Charge {
            consumer,
            held: 0,
            unreserved: 0,
            reserved: 0,
            unsent: 0,
            refused: 0,
            response_bytes_max: 0,
        }
    }

    /// A charge that holds `bytes`.
    pub fn holding(consumer: &Consumer, bytes: usize) -> Charge {
        let mut charge = Charge::new(consumer);
        charge.hold(bytes);
        charge
    }

    /// The consumer.
    pub fn consumer(&self) -> &Consumer {
        &self.consumer
    }

    /// Moves the memory to a new charge.
    #[must_use]
    pub fn take(&mut self) -> Charge {
        let empty = Charge::new(&self.consumer);
        std::mem::replace(self, empty)
    }

    /// Sets the held memory to `bytes`. If memory is short, the largest consumers are evicted, which may include this
    /// charge's own consumer.
    pub fn hold(&mut self, bytes: usize) {
        self.consumer.change_held(std::mem::replace(&mut self.held, bytes), bytes);
    }

    /// Adds `bytes` to the held memory, for a request that can be refused. If memory is short, returns false, whereas
    /// `hold` might evict this consumer.
    #[must_use]
    pub fn try_hold_more(&mut self, bytes: usize) -> bool {
        let ledger = &self.consumer.account().ledger;
        let total = self.held + bytes;
        let fits = total <= SMALL_BYTES_MAX
            || !self.exceeds_process(bytes) && ledger.lock().may_hold(self.consumer.id(), bytes);
        if fits {
            self.hold(total);
        }
        fits
    }

    /// Whether the process lacks the memory for `bytes` more, whatever other clients do.
    pub fn exceeds_process(&self, bytes: usize) -> bool {
        !self.consumer.has_room_for(self.held + bytes)
    }

    /// Reserves at least `bytes` for a response that is being built. If this fails, the caller drops what it has built,
    /// and starts again after [`Charge::wait_for_retry`].
    #[must_use]
    pub fn try_reserve(&mut self, bytes: usize) -> bool {
        if bytes <= SMALL_BYTES_MAX {
            if self.reserved == 0 {
                self.set_unreserved(bytes);
            }
            return true;
        }
        let account = self.consumer.account();
        let reserved = bytes.min(account.reservation_bytes_max).max(self.reserved);
        self.refused = if self.consumer.is_evicted() {
            usize::MAX
        } else if !self.resize(reserved, Stage::Building) {
            bytes
        } else if bytes > GUARANTEED_BYTES && bytes > self.response_bytes_max() {
            usize::MAX
        } else {
            self.set_unreserved(0);
            return true;
        };
        false
    }

    /// The size limit of the response. It is measured once, because the free memory shrinks while the response is
    /// built.
    fn response_bytes_max(&mut self) -> usize {
        if self.response_bytes_max == 0 {
            self.response_bytes_max = self.consumer.account().response_bytes_max();
        }
        self.response_bytes_max
    }

    /// Waits for a reservation of twice the size that [`Charge::try_reserve`] last refused. Doubling lets a response of
    /// unknown size fit after few attempts.
    ///
    /// # Errors
    /// See [`OutOfMemory`].
    pub async fn wait_for_retry(&mut self) -> Result<(), OutOfMemory> {
        self.wait_for(self.refused.saturating_mul(2)).await
    }

    /// Reserves at least `bytes` for a response, and waits while memory is short.
    ///
    /// # Errors
    /// See [`OutOfMemory`].
    pub async fn reserve(&mut self, bytes: usize) -> Result<(), OutOfMemory> {
        while !self.try_reserve(bytes) {
            self.wait_for(bytes).await?;
        }
        Ok(())
    }

    async fn wait_for(&mut self, bytes: usize) -> Result<(), OutOfMemory> {
        self.fill(0);
        if self.refused == usize::MAX {
            return Err(OutOfMemory);
        }
        let account = self.consumer.account();
        let bytes = bytes.min(account.reservation_bytes_max);
        let (sender, granted) = oneshot::channel();
        let turn = account.ledger.lock().enqueue(self.consumer.id(), bytes, sender);
        let _waiting = Waiting { charge: self, turn, bytes };
        granted.await.map_err(|_| OutOfMemory)
    }

    /// Records that the response is complete, and that `bytes` of it are unsent. Bytes that cannot be reserved count as
    /// held.
    pub fn fill(&mut self, bytes: usize) {
        self.response_bytes_max = 0;
        let bytes_max = self.consumer.account().reservation_bytes_max;
        let wanted = if bytes <= SMALL_BYTES_MAX { 0 } else { bytes.min(bytes_max) };
        let is_reserved = self.resize(wanted, Stage::Complete) && wanted > 0;
        self.set_unreserved(if is_reserved { 0 } else { bytes - self.reserved });
        if self.unsent != self.reserved {
            let before = std::mem::replace(&mut self.unsent, self.reserved);
            let mut ledger = self.consumer.account().ledger.lock();
            ledger.set_unsent(self.consumer.id(), before, self.unsent);
        }
    }

    /// Call this after appending the response of `other` to this charge's response. Moves the reservation of `other` to
    /// this charge, and then calls [`Charge::fill`] with `bytes`.
    pub fn append(&mut self, mut other: Charge, bytes: usize) {
        other.hold(0);
        other.set_unreserved(0);
        self.reserved += std::mem::take(&mut other.reserved);
        self.fill(bytes);
    }

    /// Attaches this charge to `response`, so that the charge is released once the whole response has been sent.
    pub fn attach(mut self, response: Bytes) -> Bytes {
        self.fill(response.len());
        self.attach_shared(response)
    }

    /// Attaches this charge to `bytes` without changing its size. For memory that several consumers share.
    pub fn attach_shared(self, bytes: Bytes) -> Bytes {
        Bytes::from_owner(Charged { bytes, _charge: self })
    }

    fn set_unreserved(&mut self, bytes: usize) {
        self.consumer.change_held(std::mem::replace(&mut self.unreserved, bytes), bytes);
    }

    /// Changes the reservation. Returns false if it would grow and does not fit.
    fn resize(&mut self, bytes: usize, stage: Stage) -> bool {
        if bytes == self.reserved {
            return true;
        }
        let account = self.consumer.account();
        let mut ledger = account.ledger.lock();
        let fits = ledger.resize(self.consumer.id(), self.reserved, bytes, stage);
        if fits {
            self.reserved = bytes;
        }
        fits
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.hold(0);
        self.fill(0);
    }
}

/// A guard for a queued reservation, which makes waiting for the reservation cancel-safe.
struct Waiting<'a> {
    charge: &'a mut Charge,
    turn: Turn,
    bytes: usize,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let consumer = &self.charge.consumer;
        if consumer.account().ledger.lock().dequeue(consumer.id(), self.turn) {
            self.charge.reserved = self.bytes;
        }
    }
}

/// Bytes with their charge.
struct Charged {
    bytes: Bytes,
    _charge: Charge,
}

impl AsRef<[u8]> for Charged {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
