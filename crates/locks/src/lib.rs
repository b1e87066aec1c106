//! The keys and leases of locks and elections, and who holds one. The client writes them; the console and
//! `quoratectl locks` read them.
//!
//! As in etcd's `concurrency` package, a lock is a queue of all keys below `NAME/`, in the order of their creation.
//!
//! | key or lease | meaning |
//! |---|---|
//! | `NAME/LEASE` | a candidate, attached to that lease or to its [`lingering_lease`] |
//! | `NAME/term`, with a lease | a short-lived notice of a holder |
//! | any other key | blocks the candidates behind it |
//! | the [`term_lease`] | a holder may still be working |
//! | a [`handover_lease`] | that candidate waits for the previous holder to stop |
//!
//! **Invariant:** all releases compute the same keys and IDs, because their clients share queues.

/// What follows `NAME/` in the key of a notice.
pub const NOTICE: &[u8] = b"term";

/// The lease that a key with `lease` has once its holder lets it linger, and the reverse.
pub fn lingering_lease(lease: i64) -> i64 {
    lease ^ (1 << 62)
}

/// The ID of the second lease that a holder keeps. `prefix` is `NAME/`.
pub fn term_lease(prefix: &[u8]) -> i64 {
    hashed_id(prefix)
}

/// The ID of the lease that the candidate with `key` keeps while it waits for the previous holder to stop.
///
/// The term lease cannot show that wait: it has the same ID for every holder, and no owner.
pub fn handover_lease(key: &[u8]) -> i64 {
    hashed_id(key)
}

/// The 64-bit FNV-1a hash of `bytes`, made positive.
fn hashed_id(bytes: &[u8]) -> i64 {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
    let hash = bytes.iter().fold(0xcbf2_9ce4_8422_2325, step);
    (hash.cast_signed() & i64::MAX).max(1)
}

/// A key that has the form of a candidate's key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CandidateKey<'k> {
    /// The name of the lock or election.
    pub name: &'k [u8],
    /// The key belongs to a candidate if it is attached to one of these.
    pub leases: [i64; 2],
}

impl CandidateKey<'_> {
    /// Splits `key`; `None` unless it ends with a slash and a lease ID as clients write it.
    pub fn parse(key: &[u8]) -> Option<CandidateKey<'_>> {
        let slash = key.iter().rev().take(17).position(|byte| *byte == b'/')?;
        let (name, suffix) = key.split_at(key.len() - slash - 1);
        let digits = str::from_utf8(&suffix[1..]).ok()?;
        let id = u64::from_str_radix(digits, 16).ok()?.cast_signed();
        (format!("{id:x}") == digits)
            .then_some(CandidateKey { name, leases: [id, lingering_lease(id)] })
    }
}

/// The name of the queue in which `key` is a candidate, if it is one. `lease` is the key's lease, or 0.
pub fn queue_of(key: &[u8], lease: i64) -> Option<&[u8]> {
    let parsed = CandidateKey::parse(key)?;
    (lease != 0 && parsed.leases.contains(&lease)).then_some(parsed.name)
}

/// The name of the queue whose notices have this `key`.
pub fn queue_of_notice(key: &[u8]) -> Option<&[u8]> {
    key.strip_suffix(NOTICE)?.strip_suffix(b"/")
}

/// The oldest key below `NAME/`.
#[derive(Debug, Clone, Copy)]
pub struct Oldest<'k> {
    /// The key.
    pub key: &'k [u8],
    /// The revision that created it.
    pub create_revision: i64,
    /// Its lease, or 0. It matters only for the keys of candidates and notices.
    pub lease: i64,
}

/// What a user sees of a queue that has candidates.
#[derive(Debug, Clone, Copy)]
pub struct Queue<'k> {
    /// The name of the lock or election.
    pub name: &'k [u8],
    /// The create revision of the oldest candidate that the user has found.
    pub first_revision: i64,
    /// Whether the [`handover_lease`] of that candidate exists.
    pub has_handover_lease: bool,
    /// `None` if the user may not read the whole queue, or if it has become empty.
    pub oldest: Option<Oldest<'k>>,
}

/// Whether the first candidate of a [`Queue`] holds the lock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Standing {
    /// It does.
    Held,
    /// It waits for the previous holder to stop.
    Handover,
    /// It waits for the deletion of this key, which belongs to no candidate.
    Blocked(Vec<u8>),
    /// The user has seen only a part of the queue.
    Unknown,
}

impl Standing {
    /// The word that `quoratectl` and the console's API use.
    pub fn name(&self) -> &'static str {
        match self {
            Standing::Held => "held",
            Standing::Handover => "handover",
            Standing::Blocked(_) => "blocked",
            Standing::Unknown => "unknown",
        }
    }
}

impl Queue<'_> {
    /// Decides whether the first candidate holds the lock.
    pub fn standing(&self) -> Standing {
        let Some(Oldest { key, create_revision, lease }) = self.oldest else {
            return Standing::Unknown;
        };
        if create_revision >= self.first_revision {
            return if self.has_handover_lease { Standing::Handover } else { Standing::Held };
        }
        if lease != 0 && queue_of_notice(key) == Some(self.name) {
            Standing::Handover
        } else if queue_of(key, lease) == Some(self.name) {
            Standing::Unknown
        } else {
            Standing::Blocked(key.to_vec())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_keep_their_format() {
        assert_eq!(
            [term_lease, handover_lease].map(|id| id(b"foobar")),
            [0x0594_4171_f739_67e8; 2]
        );
    }

    #[test]
    fn candidates_end_with_their_lease() {
        for (key, lease, expected) in [
            ("a/b/1f", 31, Some("a/b")),
            ("a/1f", lingering_lease(31), Some("a")),
            ("a/7fffffffffffffff", i64::MAX, Some("a")),
            ("/1f", 31, Some("")),
            ("a/1f", 30, None),
            ("a/01f", 31, None),
            ("a/1F", 31, None),
            ("a/0", 0, None),
            ("a/", 31, None),
            ("1f", 31, None),
        ] {
            assert_eq!(queue_of(key.as_bytes(), lease), expected.map(str::as_bytes), "{key}");
        }
    }

    #[test]
    fn first_candidate_holds_unless_it_has_to_wait() {
        let blocked = |key: &str| Standing::Blocked(key.into());
        for (key, create_revision, lease, has_handover_lease, expected) in [
            ("job/b", 5, 11, false, Standing::Held),
            ("job/b", 5, 11, true, Standing::Handover),
            ("job/term", 4, 9, false, Standing::Handover),
            ("job/term", 4, 0, false, blocked("job/term")),
            ("job/color", 4, 9, true, blocked("job/color")),
            ("job/inner/a", 4, 10, false, blocked("job/inner/a")),
            ("job/a", 4, 10, false, Standing::Unknown),
        ] {
            let oldest = Some(Oldest { key: key.as_bytes(), create_revision, lease });
            let queue = Queue { name: b"job", first_revision: 5, has_handover_lease, oldest };
            assert_eq!(queue.standing(), expected, "{key}");
            assert_eq!(Queue { oldest: None, ..queue }.standing(), Standing::Unknown);
        }
    }
}
