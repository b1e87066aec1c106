//! Hashes and checks passwords.
//!
//! A bcrypt hash takes tens of milliseconds by design, so a dedicated thread computes the hashes, one at a time and
//! with low priority.
//!
//! A correct password is cached as a keyed hash, in memory only, until the user's password changes. Users who log in
//! repeatedly therefore do not have to queue behind password-guessing attempts. All other checks are scheduled
//! round-robin by client address, and by user within each address:
//!
//! ```text
//! 10.0.0.1 ─┬─ ann: guess, guess, guess        order: guess of ann at 10.0.0.1, right password at 10.0.0.2,
//!           └─ bob: right password                    right password of bob, guess, guess
//! 10.0.0.2 ─── ann: right password
//! ```

use std::collections::{HashMap, VecDeque};
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use hmac::{Hmac, KeyInit, Mac};
use parking_lot::Mutex;
use quorate_tasks as tasks;
use sha2::Sha256;
use tokio::sync::{mpsc, oneshot};

use crate::error::Error;

/// The maximum number of queued passwords to hash. Other logins are refused with `too many requests`.
const PASSWORDS_QUEUED_MAX: usize = 1000;

/// The maximum number of queued passwords from one address. The rest of the queue is for other clients.
const PASSWORDS_PER_ADDRESS_MAX: usize = PASSWORDS_QUEUED_MAX / 2;

/// The maximum number of distinct queued passwords per address and user. All nonexistent users count as a single user.
const PASSWORDS_PER_USER_MAX: usize = 32;

/// Deleted users are not looked for while fewer passwords than this are cached.
const CLEANUP_LEN_MIN: usize = 64;

/// The nice value of the thread that hashes passwords.
const PASSWORDS_NICE: i32 = 10;

/// bcrypt ignores the rest of a longer password.
const PASSWORD_BYTES_MAX: usize = 72;

/// The cost that is used if bcrypt does not support the configured cost, as in etcd.
const COST_DEFAULT: u32 = 10;
const COSTS: std::ops::RangeInclusive<u32> = 4..=31;

type Digest = [u8; 32];

/// Hashes and checks passwords.
#[derive(Debug)]
pub(crate) struct Passwords {
    cost: u32,
    /// Queues of the dedicated thread, which is started with the first job.
    jobs: OnceLock<Jobs>,
    /// A random key that is created on first use and only kept in memory.
    key: OnceLock<Digest>,
    state: Arc<Mutex<CheckState>>,
}

/// The queues of the dedicated thread. Hashing a new password has priority over checks, because only root can request
/// it.
#[derive(Debug)]
struct Jobs {
    hashes: mpsc::Sender<HashJob>,
    /// Carries one message for each password in [`CheckQueue`], to wake the thread.
    checks: mpsc::Sender<()>,
}

#[derive(Debug)]
struct HashJob {
    password: String,
    current: Option<Bytes>,
    done: oneshot::Sender<Result<String, String>>,
}

/// Results of earlier checks, and pending checks.
#[derive(Debug, Default)]
struct CheckState {
    /// The last correct password of each user, as a digest.
    verified: HashMap<Box<str>, Digest>,
    /// The length of `verified` when deleted users were last removed.
    cleaned_len: usize,
    pending: HashMap<Digest, PendingCheck>,
    queue: CheckQueue,
}

/// A check of one user and password, possibly for several clients.
#[derive(Debug)]
struct PendingCheck {
    /// `None` if there is no such user.
    user: Option<Box<str>>,
    password: String,
    hash: Bytes,
    answers: Vec<oneshot::Sender<bool>>,
}

/// The order of the pending checks. If clients at several addresses wait for the same check, it is in each address's
/// queue.
#[derive(Debug, Default)]
struct CheckQueue(Turns<Option<IpAddr>, UserQueues>);

/// The pending checks of one address, by user.
type UserQueues = Turns<Option<Box<str>>, VecDeque<Digest>>;

/// Queues that are served round-robin. Empty queues are removed.
type Turns<K, Q> = VecDeque<(K, Q)>;

/// Returns the queue of `key`. A missing queue is created at the end of the rotation.
fn queue_of<K: PartialEq, Q: Default>(turns: &mut Turns<K, Q>, key: K) -> &mut Q {
    let known = turns.iter().position(|(other, _)| *other == key);
    let at = known.unwrap_or(turns.len());
    if known.is_none() {
        turns.push_back((key, Q::default()));
    }
    &mut turns[at].1
}

impl CheckQueue {
    /// Adds a check and calls `announce`, unless the check is already queued for the same address.
    fn push(
        &mut self,
        from: Option<IpAddr>,
        user: Option<&str>,
        digest: Digest,
        announce: impl FnOnce() -> Result<(), Error>,
    ) -> Result<(), Error> {
        let of_address = self.0.iter().find(|(other, _)| *other == from);
        let users = of_address.into_iter().flat_map(|(_, users)| users);
        let mut count = 0;
        let mut of_user = 0;
        for (other, digests) in users {
            count += digests.len();
            if other.as_deref() == user {
                of_user = digests.len();
                if digests.contains(&digest) {
                    return Ok(());
                }
            }
        }
        if count >= PASSWORDS_PER_ADDRESS_MAX || of_user >= PASSWORDS_PER_USER_MAX {
            return Err(Error::TooManyRequests);
        }
        announce()?;
        queue_of(queue_of(&mut self.0, from), user.map(Box::from)).push_back(digest);
        Ok(())
    }

    fn pop(&mut self) -> Option<Digest> {
        let (from, mut users) = self.0.pop_front()?;
        let (user, mut digests) = users.pop_front()?;
        let next = digests.pop_front();
        if !digests.is_empty() {
            users.push_back((user, digests));
        }
        if !users.is_empty() {
            self.0.push_back((from, users));
        }
        next
    }
}

impl Passwords {
    pub(crate) fn new(cost: u32) -> Passwords {
        let cost = if COSTS.contains(&cost) { cost } else { COST_DEFAULT };
        let jobs = OnceLock::new();
        let key = OnceLock::new();
        let state = Arc::default();
        Passwords { cost, jobs, key, state }
    }

    /// Hashes `password`, encoded as in etcd's requests.
    ///
    /// If `current` is a hash of the same password at the same cost, it is the result. Tokens are signed with the hash,
    /// so they stay valid when a configuration tool sets the same password again.
    pub(crate) async fn hash(
        &self,
        password: String,
        current: Option<Bytes>,
    ) -> Result<String, Error> {
        let (done, hashed) = oneshot::channel();
        let job = HashJob { password, current, done };
        self.jobs().hashes.try_send(job).map_err(|_| Error::TooManyRequests)?;
        hashed.await.map_err(|_| Error::Stopped)?.map_err(Error::Password)
    }

    /// Checks whether `password` matches the `hash` of the user `name`. `hash` is `None` if there is no such user.
    /// `from` is `None` if the client's [network](crate::client_network) is unknown.
    pub(crate) async fn check(
        &self,
        from: Option<IpAddr>,
        name: &str,
        password: &str,
        hash: Option<&Bytes>,
    ) -> Result<bool, Error> {
        let user = hash.map(|_| name);
        let hash = hash.cloned().unwrap_or_default();
        let digest = self.digest([name.as_bytes(), &hash, password.as_bytes()]);
        let (done, is_right) = oneshot::channel();
        {
            let mut state = self.state.lock();
            if user.is_some() && state.verified.get(name) == Some(&digest) {
                return Ok(true);
            }
            let announce = || self.jobs().checks.try_send(()).map_err(|_| Error::TooManyRequests);
            state.queue.push(from, user, digest, announce)?;
            let new = || PendingCheck {
                user: user.map(Box::from),
                password: password.to_owned(),
                hash,
                answers: Vec::new(),
            };
            state.pending.entry(digest).or_insert_with(new).answers.push(done);
        }
        is_right.await.map_err(|_| Error::Stopped)
    }

    /// Forgets the passwords of deleted users. It looks for them only if the cache has doubled since, so that the cost
    /// per login is constant.
    pub(crate) fn forget_deleted_users(&self, exists: impl Fn(&str) -> bool) {
        let mut state = self.state.lock();
        if state.verified.len() >= CLEANUP_LEN_MIN.max(2 * state.cleaned_len) {
            state.verified.retain(|name, _| exists(name));
            state.cleaned_len = state.verified.len();
        }
    }

    fn jobs(&self) -> &Jobs {
        self.jobs.get_or_init(|| {
            let (hashes, hash_jobs) = mpsc::channel(PASSWORDS_QUEUED_MAX);
            let (checks, queued_checks) = mpsc::channel(PASSWORDS_QUEUED_MAX);
            let state = Arc::clone(&self.state);
            let jobs = run_jobs(self.cost, hash_jobs, queued_checks, state);
            tasks::spawn_dedicated("passwords", jobs);
            Jobs { hashes, checks }
        })
    }

    /// A keyed hash of `parts`. It reveals nothing about them without the key.
    fn digest(&self, parts: [&[u8]; 3]) -> Digest {
        let key = self.key.get_or_init(quorate_os::random);
        let mut mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC accepts keys of any length");
        for part in parts {
            mac.update(&part.len().to_be_bytes());
            mac.update(part);
        }
        mac.finalize().into_bytes().into()
    }
}

async fn run_jobs(
    cost: u32,
    mut hashes: mpsc::Receiver<HashJob>,
    mut checks: mpsc::Receiver<()>,
    state: Arc<Mutex<CheckState>>,
) {
    lower_priority();
    loop {
        tokio::select! {
            biased;
            Some(HashJob { password, current, done }) = hashes.recv() => {
                // The receiver is gone if the client disconnected.
                let same = current.filter(|current| is_hash_of(&password, current, cost));
                done.send(same.map_or_else(|| hash(&password, cost), |same| Ok(STANDARD.encode(same)))).ok();
            }
            Some(()) = checks.recv() => run_check(&state, cost),
            else => return,
        }
    }
}

/// Whether [`hash`] could have returned `stored`.
fn is_hash_of(password: &str, stored: &[u8], cost: u32) -> bool {
    let stored = std::str::from_utf8(stored).unwrap_or_default();
    password.len() <= PASSWORD_BYTES_MAX
        && stored.parse().is_ok_and(|parts: bcrypt::HashParts| parts.get_cost() == cost)
        && verify(password, stored, cost)
}

/// Runs the next check. `cost` is the configured cost of new hashes.
fn run_check(state: &Mutex<CheckState>, cost: u32) {
    let (digest, password, hash) = {
        let CheckState { pending, queue, .. } = &mut *state.lock();
        let Some(digest) = queue.pop() else { return };
        // Skip a check that has already run because it was also queued for another address.
        let Some(check) = pending.get(&digest) else { return };
        // Skip a check whose clients have all given up. Running it would only delay their next attempts.
        if check.answers.iter().all(oneshot::Sender::is_closed) {
            pending.remove(&digest);
            return;
        }
        (digest, check.password.clone(), check.hash.clone())
    };
    let is_equal = verify(&password, std::str::from_utf8(&hash).unwrap_or_default(), cost);
    let mut state = state.lock();
    let Some(PendingCheck { user, answers, .. }) = state.pending.remove(&digest) else { return };
    let is_right = is_equal && user.is_some();
    if let Some(user) = user.filter(|_| is_equal) {
        state.verified.insert(user, digest);
    }
    for answer in answers {
        answer.send(is_right).ok();
    }
}

/// Whether `password` matches `hash`, which is empty if there is no such user. This is slow.
///
/// The response time must not reveal which users exist. Rejecting a password therefore always takes as long as
/// computing one hash at `cost`. The only exception is a stored hash with a higher cost, from before `--bcrypt-cost`
/// was lowered, which takes longer.
fn verify(password: &str, hash: &str, cost: u32) -> bool {
    if bcrypt::verify(password, hash).unwrap_or(false) {
        return true;
    }
    for cost in padding(hash, cost) {
        drop(bcrypt::hash_with_salt(password, cost, [0; 16]));
    }
    false
}

/// Returns the costs of the dummy hashes to compute after a failed check of `hash`, so that the total time equals that
/// of one hash at `cost`. Each increment of the cost doubles the time.
fn padding(hash: &str, cost: u32) -> std::ops::Range<u32> {
    match hash.parse::<bcrypt::HashParts>() {
        Ok(parts) => parts.get_cost()..cost,
        Err(_) => cost..cost + 1,
    }
}

/// Hashes `password` as etcd stores it. This is slow.
pub fn hash(password: &str, cost: u32) -> Result<String, String> {
    if password.len() > PASSWORD_BYTES_MAX {
        // As in etcd.
        return Err("bcrypt: password length exceeds 72 bytes".to_owned());
    }
    let parts = bcrypt::hash_with_result(password, cost).map_err(|error| error.to_string())?;
    Ok(STANDARD.encode(parts.format_for_version(bcrypt::Version::TwoA)))
}

/// Lowers the priority of this thread.
fn lower_priority() {
    if let Err(error) = quorate_os::set_thread_nice(PASSWORDS_NICE) {
        tracing::debug!(%error, "cannot lower the priority of the password thread");
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::*;

    #[tokio::test]
    async fn remembered_password_ends_with_its_hash() {
        let passwords = Passwords::new(4);
        let stored = |text: String| Bytes::from(STANDARD.decode(text).unwrap());
        let hash = stored(passwords.hash("secret".into(), None).await.unwrap());
        assert!(hash.starts_with(b"$2a$04$"), "the format that etcd writes");
        for _ in 0..2 {
            assert!(passwords.check(None, "alice", "secret", Some(&hash)).await.unwrap());
            assert!(!passwords.check(None, "alice", "guess", Some(&hash)).await.unwrap());
            assert!(!passwords.check(None, "bob", "secret", None).await.unwrap());
        }
        let other = stored(passwords.hash("other".into(), None).await.unwrap());
        assert!(!passwords.check(None, "alice", "secret", Some(&other)).await.unwrap());
        assert!(passwords.hash("x".repeat(73), None).await.is_err());
    }

    /// Regression: the cache kept every user who had ever logged in.
    #[tokio::test]
    async fn deleted_users_are_forgotten() {
        let passwords = Passwords::new(4);
        let hash = STANDARD.decode(passwords.hash("secret".into(), None).await.unwrap()).unwrap();
        let hash = Bytes::from(hash);
        for number in 0..2 * CLEANUP_LEN_MIN {
            passwords.forget_deleted_users(|name| name == "0");
            assert!(
                passwords.check(None, &number.to_string(), "secret", Some(&hash)).await.unwrap()
            );
            let verified = &passwords.state.lock().verified;
            assert!(verified.len() <= CLEANUP_LEN_MIN && verified.contains_key("0"));
        }
    }

    /// Regression: attempts to guess one user's password filled the queue for all users.
    #[tokio::test]
    async fn queue_is_limited_per_user_and_equal_checks_are_merged() {
        let passwords = Passwords::new(4);
        let hash = STANDARD.decode(passwords.hash("secret".into(), None).await.unwrap()).unwrap();
        let hash = Bytes::from(hash);
        let check = async |name: &str, password: String| {
            passwords.check(None, name, &password, Some(&hash)).await
        };
        let verified = join_all((0..100).map(|_| check("alice", "secret".to_owned())));
        assert!(verified.await.into_iter().all(|it| it.unwrap()), "they share one check");
        let guesses = join_all((0..100).map(|number| check("alice", number.to_string())));
        let others = async {
            tokio::task::yield_now().await;
            check("bob", "secret".to_owned()).await
        };
        let (guesses, bob) = tokio::join!(guesses, others);
        assert!(bob.unwrap(), "another user does not wait for a hundred guesses");
        let refused = guesses.iter().filter(|it| matches!(it, Err(Error::TooManyRequests))).count();
        assert!(refused > 0, "the limit per user is {}", PASSWORDS_PER_USER_MAX);
    }

    /// Regression: after a restart, a few clients with wrong passwords for a user locked out the clients that had the
    /// right password.
    #[tokio::test]
    async fn guesses_of_one_address_do_not_lock_out_others() {
        let passwords = Passwords::new(4);
        let hash = STANDARD.decode(passwords.hash("secret".into(), None).await.unwrap()).unwrap();
        let hash = Bytes::from(hash);
        let check = async |host: u8, name: &str, password: &str| {
            passwords.check(Some([10, 0, 0, host].into()), name, password, Some(&hash)).await
        };
        let guesses: Vec<String> = (0..100).map(|number| number.to_string()).collect();
        let guesses = join_all(guesses.iter().map(|guess| check(1, "alice", guess)));
        let (guesses, same_host, other_host) =
            tokio::join!(guesses, check(1, "bob", "secret"), check(2, "alice", "secret"),);
        assert!(same_host.unwrap() && other_host.unwrap());
        assert!(guesses.iter().any(Result::is_err), "the limit is {PASSWORDS_PER_USER_MAX}");
    }

    /// Regression: unknown users were always checked with a cost of 10, so with another `--bcrypt-cost` the response
    /// time revealed which users exist.
    #[test]
    fn wrong_passwords_take_the_same_time_for_all_users() {
        const COST: u32 = 12;
        let work = |hash: &str| {
            let own =
                hash.parse::<bcrypt::HashParts>().map_or(0, |parts| 1_u64 << parts.get_cost());
            own + padding(hash, COST).map(|cost| 1_u64 << cost).sum::<u64>()
        };
        let of_cost = |cost: u32| {
            format!("$2a${cost:02}$N9qo8uLOickgx2ZMRZoMyeIjZAgcfl7p92ldGxad68LJZdL17lhWy")
        };
        let no_user = "";
        let unusable = "*AAAA";
        for hash in [no_user, unusable, &of_cost(4), &of_cost(10), &of_cost(COST)] {
            assert_eq!(work(hash), 1 << COST, "{hash}");
        }
        assert_eq!(work(&of_cost(13)), 1 << 13);
    }

    #[test]
    fn addresses_and_their_users_take_turns() {
        let mut queue = CheckQueue::default();
        let mut push = |host: u8, user: &str, digest: u8| {
            let from = Some(IpAddr::from([10, 0, 0, host]));
            queue.push(from, Some(user), [digest; 32], || Ok(())).unwrap();
        };
        for (host, user, digest) in [
            (1, "a", 1),
            (1, "a", 2),
            (1, "a", 3),
            (1, "b", 4),
            (2, "a", 5),
            (2, "a", 5),
            (2, "a", 2),
        ] {
            push(host, user, digest);
        }
        let order: Vec<u8> = std::iter::from_fn(|| queue.pop()).map(|digest| digest[0]).collect();
        assert_eq!(order, [1, 5, 4, 2, 2, 3]);
    }
}
