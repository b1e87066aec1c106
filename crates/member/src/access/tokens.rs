//! Simple tokens. Every member can verify any token, although no member has a list of all tokens.
//!
//! A token contains its user and the time when it was issued. It is signed with a key that is derived from the user's
//! password hash, and all members have that hash. A token therefore becomes invalid when the password changes, but
//! survives the restart of a member. As in etcd, a token expires some time after its last use. Each member tracks the
//! last use separately.
//!
//! A token that a member does not know is judged by two clocks. The cluster's clock ignores wall clocks that are set
//! back, but an outage can set it back as far as the last entry. The time of day counts outages. Below feature level 8
//! a token lacks the time of day, so an expired one is forgotten only once an entry shows that it is too old.
//!
//! ```text
//!   base64( head | signature: 32 bytes | user ) . log index
//!   head: time of issue on the cluster's clock | if its highest bit is set, the time of day     (ms, 8 bytes BE each)
//! ```

use std::collections::HashMap;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hmac::{Hmac, KeyInit, Mac};
use parking_lot::Mutex;
use quorate_state::Caller;
use sha2::Sha256;

/// The maximum number of tokens whose last use is tracked. An untracked token expires one TTL after it was issued, even
/// if it is still in use.
const TOKENS_MAX: usize = 100_000;

/// The minimum time between searches for expired tokens. It applies while the cache is full.
const CLEANUP_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// How often the cache is otherwise searched within one TTL, so that its size follows the number of recent logins.
const CLEANUPS_PER_TTL: u32 = 4;

/// The bit of a token's first word that says that the time of day follows.
const HAS_TIME_OF_DAY: u64 = 1 << 63;

const SIGNATURE_BYTES: usize = 32;

/// Tokens that were used on this member.
#[derive(Debug)]
pub(crate) struct TokenCache {
    ttl: Duration,
    entries: Mutex<CacheEntries>,
}

#[derive(Debug, Default)]
struct CacheEntries {
    tokens: HashMap<Box<[u8]>, CachedToken>,
    /// When expired tokens were last removed.
    cleaned_at: Option<Instant>,
}

#[derive(Debug)]
struct CachedToken {
    user: Caller,
    /// The version of users and roles when the signature was verified.
    auth_revision: u64,
    issued_ms: u64,
    /// When it was last used; `None` after [`TokenCache::expire`].
    last: Option<Instant>,
}

/// A moment on both clocks by which tokens expire.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Moment {
    pub(crate) cluster_ms: u64,
    /// The agreed time of day; `None` in tokens that were issued below feature level 8.
    pub(crate) unix_ms: Option<u64>,
}

/// A token whose signature was found valid.
#[derive(Debug, Clone)]
pub(crate) struct VerifiedToken {
    pub(crate) user: Caller,
    /// The version of users and roles when the check began.
    pub(crate) auth_revision: u64,
    /// The time of issue, on the cluster's clock.
    pub(crate) issued_ms: u64,
    /// The timestamp of the last applied entry. The cluster's clock never returns to an earlier time.
    pub(crate) applied_ms: u64,
}

/// The result of looking up a token.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum TokenLookup {
    /// A valid token of this user.
    User(Caller),
    /// The token was valid, but users or roles have changed. Its signature must be verified again.
    Stale,
    /// The token has expired.
    Expired,
    /// The token was not used on this member before.
    Unknown,
}

impl TokenCache {
    pub(crate) fn new(ttl: Duration) -> TokenCache {
        TokenCache { ttl, entries: Mutex::default() }
    }

    /// Looks up `token` and records that it was used at `now`.
    pub(crate) fn lookup(&self, token: &[u8], auth_revision: u64, now: Instant) -> TokenLookup {
        let mut entries = self.entries.lock();
        let Some(found) = entries.tokens.get_mut(token) else { return TokenLookup::Unknown };
        if !self.is_in_use(found, now) {
            return TokenLookup::Expired;
        }
        if found.auth_revision != auth_revision {
            return TokenLookup::Stale;
        }
        found.last = Some(now);
        TokenLookup::User(found.user.clone())
    }

    fn is_in_use(&self, token: &CachedToken, now: Instant) -> bool {
        token.last.is_some_and(|last| now.saturating_duration_since(last) <= self.ttl)
    }

    /// Makes `token` expire on this member, if it was used here.
    pub(crate) fn expire(&self, token: &[u8]) {
        if let Some(found) = self.entries.lock().tokens.get_mut(token) {
            found.last = None;
        }
    }

    /// Whether a token was `issued` at most one TTL before `now`, on both clocks. This decides whether it is valid when
    /// it is first used on this member.
    pub(crate) fn is_fresh(&self, issued: Moment, now: Moment) -> bool {
        let times_of_day = issued.unix_ms.zip(now.unix_ms);
        self.is_within_ttl(issued.cluster_ms, now.cluster_ms)
            && times_of_day.is_none_or(|(issued_ms, now_ms)| self.is_within_ttl(issued_ms, now_ms))
    }

    fn is_within_ttl(&self, issued_ms: u64, now_ms: u64) -> bool {
        u128::from(now_ms.saturating_sub(issued_ms)) <= self.ttl.as_millis()
    }

    /// Adds `token`, and returns its user.
    pub(crate) fn insert(&self, token: &[u8], verified: VerifiedToken, now: Instant) -> Caller {
        let VerifiedToken { user, auth_revision, issued_ms, applied_ms } = verified;
        let mut entries = self.entries.lock();
        let since = |then| now.saturating_duration_since(then);
        let is_full = entries.tokens.len() >= TOKENS_MAX;
        let interval = if is_full { Duration::ZERO } else { self.ttl / CLEANUPS_PER_TTL };
        if entries.cleaned_at.is_none_or(|then| since(then) >= interval.max(CLEANUP_INTERVAL_MIN)) {
            entries.tokens.retain(|_, it| {
                self.is_in_use(it, now)
                    || (!is_full && self.is_within_ttl(it.issued_ms, applied_ms))
            });
            let capacity = 2 * entries.tokens.len();
            entries.tokens.shrink_to(capacity);
            entries.cleaned_at = Some(now);
        }
        // Tokens above the limit are not tracked, so they expire one TTL after they were issued.
        if entries.tokens.len() < TOKENS_MAX || entries.tokens.contains_key(token) {
            let cached =
                CachedToken { user: user.clone(), auth_revision, issued_ms, last: Some(now) };
            entries.tokens.insert(token.into(), cached);
        }
        user
    }
}

/// A decoded token whose signature is not verified yet.
pub(crate) struct SignedToken {
    /// The decoded base64 part of the token: time of issue, signature and user. The signature also covers `index`.
    bytes: Vec<u8>,
    head_bytes: usize,
    /// The time of issue.
    pub(crate) issued: Moment,
    /// The log index that the issuing member had applied.
    pub(crate) index: u64,
}

impl SignedToken {
    /// Decodes `token`; `None` if it is malformed.
    pub(crate) fn decode(token: &[u8]) -> Option<SignedToken> {
        let dot = token.iter().rposition(|byte| *byte == b'.')?;
        let text = std::str::from_utf8(&token[dot + 1..]).ok()?;
        // Only accept the canonical form, because tokens are looked up by their text.
        let index = text.parse().ok().filter(|index: &u64| index.to_string() == text)?;
        let bytes = URL_SAFE_NO_PAD.decode(&token[..dot]).ok()?;
        let word = |at: usize| Some(u64::from_be_bytes(*bytes.get(at..)?.first_chunk()?));
        let first = word(0)?;
        let (head_bytes, unix_ms) =
            if first & HAS_TIME_OF_DAY == 0 { (8, None) } else { (16, word(8)) };
        let issued = Moment { cluster_ms: first & !HAS_TIME_OF_DAY, unix_ms };
        (bytes.len() > head_bytes + SIGNATURE_BYTES).then_some(SignedToken {
            bytes,
            head_bytes,
            issued,
            index,
        })
    }

    /// The user that the token claims to belong to.
    pub(crate) fn user(&self) -> Option<&str> {
        std::str::from_utf8(&self.bytes[self.head_bytes + SIGNATURE_BYTES..]).ok()
    }

    /// Whether the signature is valid for a user whose password has this `hash`.
    pub(crate) fn has_valid_signature(&self, hash: &[u8]) -> bool {
        let (head, rest) = self.bytes.split_at(self.head_bytes);
        let (signature, user) = rest.split_at(SIGNATURE_BYTES);
        signed(hash, [head, &self.index.to_be_bytes(), user]).verify_slice(signature).is_ok()
    }
}

/// Issues a token for `user`, whose password has this `hash`.
pub(crate) fn issue(user: &str, now: Moment, index: u64, hash: &[u8]) -> String {
    let head = match now.unix_ms {
        Some(unix_ms) => [now.cluster_ms | HAS_TIME_OF_DAY, unix_ms].map(u64::to_be_bytes).concat(),
        None => now.cluster_ms.to_be_bytes().to_vec(),
    };
    let signature = signed(hash, [&head, &index.to_be_bytes(), user.as_bytes()]).finalize();
    let bytes = [&head[..], &signature.into_bytes(), user.as_bytes()].concat();
    format!("{}.{index}", URL_SAFE_NO_PAD.encode(bytes))
}

fn signed(hash: &[u8], parts: [&[u8]; 3]) -> Hmac<Sha256> {
    let mut mac = Hmac::new_from_slice(hash).expect("HMAC accepts keys of any length");
    parts.into_iter().for_each(|part| mac.update(part));
    mac
}

#[cfg(test)]
mod tests {
    use quorate_state::Credential;
    use quorate_tasks::clock;

    use super::*;
    use crate::fuzz::fuzz;

    const ISSUED: Moment = Moment { cluster_ms: 5_000, unix_ms: Some(70_000) };

    fn alice() -> Caller {
        Caller::User { name: "alice".into(), credential: Credential::Password(1) }
    }

    /// A token of [`alice`] that was issued at the time of the last entry.
    fn verified(auth_revision: u64, applied_ms: u64) -> VerifiedToken {
        VerifiedToken { user: alice(), auth_revision, issued_ms: applied_ms, applied_ms }
    }

    #[test]
    fn token_is_valid_only_for_its_user_and_password() {
        let token = issue("alice", ISSUED, 77, b"hash");
        let signed_token = SignedToken::decode(token.as_bytes()).unwrap();
        assert_eq!((signed_token.user(), signed_token.index), (Some("alice"), 77));
        assert!(
            signed_token.has_valid_signature(b"hash")
                && !signed_token.has_valid_signature(b"another")
        );
        let (text, _) = token.split_once('.').unwrap();
        assert!(
            !SignedToken::decode(format!("{text}.78").as_bytes())
                .unwrap()
                .has_valid_signature(b"hash")
        );
        let mut forged = URL_SAFE_NO_PAD.decode(text).unwrap();
        forged.splice(signed_token.head_bytes + SIGNATURE_BYTES.., *b"root");
        let forged = format!("{}.77", URL_SAFE_NO_PAD.encode(forged));
        assert!(!SignedToken::decode(forged.as_bytes()).unwrap().has_valid_signature(b"hash"));
        let other_forms = ["+77", "077"].map(|index| format!("{text}.{index}"));
        let no_tokens = ["", ".", "a.1", "abc", "%%%.7", "YWxpY2U.x"].map(str::to_owned);
        for no_token in no_tokens.iter().chain(&other_forms) {
            assert!(SignedToken::decode(no_token.as_bytes()).is_none(), "{no_token}");
        }
    }

    /// Unauthenticated clients control the bytes of a token, so no mutation may yield another valid token.
    #[test]
    fn fuzz_tokens() {
        let token = issue("alice", ISSUED, 77, b"hash").into_bytes();
        fuzz("tokens", "--lib fuzz_tokens", std::slice::from_ref(&token), |input, _| {
            let is_good = SignedToken::decode(input).is_some_and(|signed_token| {
                signed_token.user();
                signed_token.has_valid_signature(b"hash")
            });
            assert_eq!(is_good, input == &token[..]);
        });
    }

    #[test]
    fn token_expires_after_its_last_use() {
        let ttl = Duration::from_secs(10);
        let tokens = TokenCache::new(ttl);
        let began = clock::now();
        let at = |seconds| began + Duration::from_secs(seconds);
        assert_eq!(tokens.lookup(b"t", 3, began), TokenLookup::Unknown);
        tokens.insert(b"t", verified(3, 0), began);
        assert_eq!(tokens.lookup(b"t", 3, at(9)), TokenLookup::User(alice()));
        assert_eq!(tokens.lookup(b"t", 3, at(18)), TokenLookup::User(alice()));
        assert_eq!(
            tokens.lookup(b"t", 4, at(18)),
            TokenLookup::Stale,
            "the password may have changed"
        );
        assert_eq!(tokens.lookup(b"t", 3, at(29)), TokenLookup::Expired);
    }

    #[test]
    fn unknown_token_expires_by_either_clock() {
        let tokens = TokenCache::new(Duration::from_secs(10));
        let nows = [(15_000, 80_000), (15_001, 70_000), (5_000, 80_001)]
            .map(|(cluster_ms, unix_ms)| Moment { cluster_ms, unix_ms: Some(unix_ms) });
        let of_level_7 = Moment { unix_ms: None, ..ISSUED };
        for (issued, expected) in
            [(ISSUED, [true, false, false]), (of_level_7, [true, false, true])]
        {
            let token = SignedToken::decode(issue("alice", issued, 1, b"hash").as_bytes()).unwrap();
            assert!(token.has_valid_signature(b"hash") && token.user() == Some("alice"));
            assert_eq!(nows.map(|now| tokens.is_fresh(token.issued, now)), expected);
        }
    }

    /// Regression: expired tokens stayed until the cache was full.
    #[test]
    fn cache_holds_only_recent_tokens() {
        let tokens = TokenCache::new(Duration::from_secs(100));
        let began = clock::now();
        tokens.insert(b"in use", verified(3, 0), began);
        for second in 0..1000_u64 {
            let now = began + Duration::from_secs(second);
            tokens.insert(&second.to_be_bytes(), verified(3, second * 1000), now);
            assert_eq!(tokens.lookup(b"in use", 3, now), TokenLookup::User(alice()));
            assert!(tokens.entries.lock().tokens.len() <= 130);
        }
    }

    /// After an outage, the cluster's clock would otherwise make a forgotten token fresh again.
    #[test]
    fn expired_token_stays_until_an_entry_outdates_it() {
        let tokens = TokenCache::new(Duration::from_secs(10));
        let began = clock::now();
        let at = |seconds| began + Duration::from_secs(seconds);
        tokens.insert(b"old", verified(3, 5_000), began);
        tokens.insert(b"new", verified(3, 15_000), at(100));
        assert_eq!(tokens.lookup(b"old", 3, at(100)), TokenLookup::Expired);
        tokens.insert(b"newer", verified(3, 15_001), at(200));
        assert_eq!(tokens.lookup(b"old", 3, at(200)), TokenLookup::Unknown);
    }

    /// Regression: in a full cache, a token stayed stale after a change of users, and expired although it was in use.
    #[test]
    fn full_cache_updates_its_tokens() {
        let tokens = TokenCache::new(Duration::from_secs(10));
        let now = clock::now();
        for number in 0..=TOKENS_MAX {
            tokens.insert(&number.to_be_bytes(), verified(3, 0), now);
        }
        assert_eq!(tokens.lookup(&TOKENS_MAX.to_be_bytes(), 3, now), TokenLookup::Unknown);
        let first = 0_usize.to_be_bytes();
        tokens.insert(&first, verified(4, 0), now);
        assert_eq!(tokens.lookup(&first, 4, now), TokenLookup::User(alice()));
    }
}
