//! Tokens whose users have logged out of this member's console. The list is not replicated, and is lost on restart.

use std::collections::{HashSet, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use parking_lot::Mutex;
use sha2::{Digest, Sha256};

/// The maximum number of tokens. Beyond it, the oldest one is dropped; it has most likely expired.
const LOGOUTS_MAX: usize = 10_000;

/// Tokens that this member refuses, by their hashes.
#[derive(Debug, Default)]
pub(crate) struct Logouts {
    /// Fast path: lets requests skip the lock and the hash while the set is empty.
    has_any: AtomicBool,
    hashes: Mutex<Hashes>,
}

#[derive(Debug, Default)]
struct Hashes {
    all: HashSet<[u8; 32]>,
    by_age: VecDeque<[u8; 32]>,
}

impl Logouts {
    pub(crate) fn add(&self, token: &[u8]) {
        let hash = Sha256::digest(token).into();
        let mut hashes = self.hashes.lock();
        if hashes.all.insert(hash) {
            hashes.by_age.push_back(hash);
        }
        if hashes.by_age.len() > LOGOUTS_MAX
            && let Some(oldest) = hashes.by_age.pop_front()
        {
            hashes.all.remove(&oldest);
        }
        self.has_any.store(true, Relaxed);
    }

    pub(crate) fn contains(&self, token: &[u8]) -> bool {
        self.has_any.load(Relaxed) && {
            let hash: [u8; 32] = Sha256::digest(token).into();
            self.hashes.lock().all.contains(&hash)
        }
    }
}
