//! Access control lists.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use sha1::{Digest as _, Sha1};

use crate::Code;
use crate::jute::Jute;

/// The maximum number of entries in an ACL. The limit is needed because every access to a node searches its ACL. A
/// longer ACL is invalid.
const ACL_LEN_MAX: usize = 1000;
/// If the client has more than this many identities and the ACL has more than this many entries, a permission check
/// looks up each entry in a sorted set of the identities. Otherwise it compares each identity with every entry.
const IDS_COMPARED_MAX: usize = 8;

/// The permissions in an ACL's entry.
pub mod permission {
    /// Read the data, list the children.
    pub const READ: i32 = 1;
    /// Set the data.
    pub const WRITE: i32 = 2;
    /// Create children.
    pub const CREATE: i32 = 4;
    /// Delete children.
    pub const DELETE: i32 = 8;
    /// Set the ACL.
    pub const ADMIN: i32 = 16;
    /// All permissions.
    pub const ALL: i32 = 31;
}

/// An identity in a scheme of authentication, such as `digest` or `ip`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Id {
    /// The scheme.
    pub scheme: String,
    /// The identity, in the form of that scheme.
    pub id: String,
}

impl Id {
    /// An identity.
    pub fn new(scheme: &str, id: &str) -> Id {
        Id { scheme: scheme.to_owned(), id: id.to_owned() }
    }

    /// The identity of a client that has sent `user:password` for the scheme `digest`:
    /// `user:base64(sha1(user:password))`. `None` if the user name is not text.
    pub fn from_credentials(credentials: &[u8]) -> Option<Id> {
        let user = credentials.split(|byte| *byte == b':').next()?;
        let user = std::str::from_utf8(user).ok()?;
        let hash = STANDARD.encode(Sha1::digest(credentials));
        Some(Id { scheme: "digest".into(), id: format!("{user}:{hash}") })
    }

    /// The user in the reply to `whoAmI`.
    pub fn user(&self) -> &str {
        match self.scheme.as_str() {
            "digest" => self.id.split(':').next().unwrap_or_default(),
            "super" => "",
            _ => &self.id,
        }
    }

    /// Whether an ACL entry with the scheme `auth` includes this identity. Such an entry stands for every identity that
    /// the client has authenticated as, but not for the client's address.
    fn is_authenticated(&self) -> bool {
        matches!(self.scheme.as_str(), "digest" | "sasl" | "x509")
    }

    fn is_anyone(&self) -> bool {
        self.scheme == "world" && self.id == "anyone"
    }

    /// Whether this identity is valid in an ACL entry.
    fn is_valid(&self) -> bool {
        match self.scheme.as_str() {
            "world" => self.id == "anyone",
            // A valid id is a user and a hash, separated by a single colon. The check mirrors how ZooKeeper parses the
            // id with Java's `split`.
            "digest" => self.id.matches(':').count() == 1 && !self.id.ends_with(':'),
            "ip" => network(&self.id).is_some(),
            "sasl" => is_principal(&self.id),
            "x509" => self.id.is_empty() || self.id.contains('='),
            _ => false,
        }
    }

    /// Whether this entry of an ACL applies to a client with the identity `client`.
    fn matches(&self, client: &Id) -> bool {
        if self.scheme != client.scheme {
            return false;
        }
        if self.scheme != "ip" {
            // As in ZooKeeper, the SASL user `super` has the permissions of all SASL users.
            let is_super = self.scheme == "sasl" && client.id == "super";
            return is_super || self.id == client.id;
        }
        match (valid_network(&self.id), client.id.parse::<IpAddr>()) {
            (Some((network, bits)), Ok(address)) => {
                network.is_ipv4() == address.is_ipv4()
                    && prefix(network, bits) == prefix(address, bits)
            }
            _ => false,
        }
    }
}

/// An address with its prefix length.
fn network(text: &str) -> Option<(IpAddr, u32)> {
    let (address, bits) = text.split_once('/').map_or((text, None), |(a, bits)| (a, Some(bits)));
    let address: IpAddr = address.parse().ok()?;
    let bits_max = if address.is_ipv4() { 32 } else { 128 };
    let bits = bits.map_or(Some(bits_max), |bits| bits.parse().ok())?;
    (bits <= bits_max).then_some((address, bits))
}

/// Like [`network`], but for a text that is known to be valid. Skips the leading zeros of the prefix length instead of
/// parsing them. A client can pad the prefix length with a million zeros, and this function runs on every access to a
/// node.
fn valid_network(text: &str) -> Option<(IpAddr, u32)> {
    match text.split_once('/') {
        Some((address, bits)) if bits.len() > 3 => {
            Some((address.parse().ok()?, bits.get(bits.len() - 3..)?.parse().ok()?))
        }
        _ => network(text),
    }
}

/// The first `bits` of an address.
fn prefix(address: IpAddr, bits: u32) -> u128 {
    let (number, width) = match address {
        IpAddr::V4(address) => (u128::from(address.to_bits()), 32),
        IpAddr::V6(address) => (address.to_bits(), 128),
    };
    // For a prefix of 0 bits, the shift by all 128 bits overflows, so return 0.
    number.checked_shr(width - bits.min(width)).unwrap_or(0)
}

/// Whether this is a Kerberos name: `service/host@REALM`, or anything without a realm.
fn is_principal(name: &str) -> bool {
    let Some((principal, realm)) = name.split_once('@') else { return true };
    !realm.contains(['@', '/']) && principal.matches('/').count() <= 1
}

impl Jute<'_> for Id {
    fn read(from: &mut &[u8]) -> Option<Self> {
        Some(Id { scheme: Jute::read(from)?, id: Jute::read(from)? })
    }

    fn put(&self, out: &mut Vec<u8>) {
        self.scheme.put(out);
        self.id.put(out);
    }
}

/// An entry of an access control list.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Acl {
    /// Bits of [`permission`].
    pub permissions: i32,
    /// The identity that has these permissions.
    pub id: Id,
}

impl Jute<'_> for Acl {
    fn read(from: &mut &[u8]) -> Option<Self> {
        Some(Acl { permissions: Jute::read(from)?, id: Jute::read(from)? })
    }

    fn put(&self, out: &mut Vec<u8>) {
        self.permissions.put(out);
        self.id.put(out);
    }
}

/// An access control list, shared by the nodes that have it.
pub type AclList = Arc<[Acl]>;

/// The list that gives `permissions` to every client.
pub fn anyone(permissions: i32) -> AclList {
    [Acl { permissions, id: Id::new("world", "anyone") }].into()
}

/// Whether `list` gives a client with the identities `ids` one of `permissions`.
pub fn permits(list: &[Acl], permissions: i32, ids: &[Id]) -> bool {
    if ids.len() > IDS_COMPARED_MAX && list.len() > IDS_COMPARED_MAX {
        // Only these identities can match an entry without being equal to it.
        let is_special = |id: &&Id| id.scheme == "ip" || id.scheme == "super" || id.id == "super";
        let (special, plain): (Vec<&Id>, Vec<&Id>) = ids.iter().partition(is_special);
        let plain = BTreeSet::from_iter(plain);
        return list
            .iter()
            .any(|acl| acl.permissions & permissions != 0 && plain.contains(&acl.id))
            || compare_all(list, permissions, special.into_iter());
    }
    compare_all(list, permissions, ids.iter())
}

/// Like [`permits`], by comparing each entry with each identity.
fn compare_all<'a>(
    list: &[Acl],
    permissions: i32,
    mut ids: impl Iterator<Item = &'a Id> + Clone,
) -> bool {
    let has = |acl: &Acl| {
        acl.permissions & permissions != 0
            && (acl.id.is_anyone() || ids.clone().any(|id| acl.id.matches(id)))
    };
    list.iter().any(has) || ids.any(|id| id.scheme == "super")
}

/// The number and encoded size of some ACL entries.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Size {
    pub(crate) entries: u64,
    /// The encoded length of the entries.
    pub(crate) bytes: u64,
}

impl Size {
    /// The size of one entry for each of `ids`.
    pub(crate) fn of<'a>(ids: impl Iterator<Item = &'a Id>) -> Size {
        /// The encoded size of an entry's permissions and of the length prefixes of its two strings.
        const FIXED_BYTES: usize = 12;
        ids.fold(Size::default(), |size, id| Size {
            entries: size.entries + 1,
            bytes: size.bytes + (FIXED_BYTES + id.scheme.len() + id.id.len()) as u64,
        })
    }

    /// The approximate memory of the entries.
    pub(crate) fn memory_bytes(self) -> u64 {
        /// The size of an entry, plus the overhead of allocating its two strings.
        const ENTRY_BYTES: u64 = 80;
        self.bytes + self.entries * ENTRY_BYTES
    }
}

/// An upper bound of the size of the list that [`resolve`] returns, computed without copying anything.
pub(crate) fn resolved_size(list: &[Acl], ids: &[Id]) -> Size {
    let given = Size::of(list.iter().map(|acl| &acl.id).filter(|id| id.scheme != "auth"));
    let copies = copied_size(list, ids);
    Size { entries: given.entries + copies.entries, bytes: given.bytes + copies.bytes }
}

/// An upper bound of the size of the entries that [`resolve`] inserts in place of `auth` entries.
pub(crate) fn copied_size(list: &[Acl], ids: &[Id]) -> Size {
    let count = list.iter().filter(|acl| acl.id.scheme == "auth").count() as u64;
    if count == 0 {
        return Size::default();
    }
    let own = Size::of(ids.iter().filter(|id| id.is_authenticated()));
    Size { entries: count * own.entries, bytes: count * own.bytes }
}

/// Converts the ACL in a request to the form that a node stores: removes duplicates, and replaces `auth` with the
/// client's own identities.
pub(crate) fn resolve<'a>(list: &'a [Acl], ids: &[Id]) -> Result<Cow<'a, [Acl]>, Code> {
    if let [only] = list
        && only.id.is_valid()
    {
        return Ok(Cow::Borrowed(list));
    }
    let mut seen = BTreeSet::new();
    let mut resolved = Vec::with_capacity(list.len().min(ACL_LEN_MAX));
    for acl in list.iter().filter(|acl| seen.insert(*acl)) {
        if acl.id.scheme == "auth" {
            let own = ids.iter().filter(|id| id.is_authenticated());
            let before = resolved.len();
            resolved.extend(own.map(|id| Acl { permissions: acl.permissions, id: id.clone() }));
            if resolved.len() == before {
                return Err(Code::InvalidAcl);
            }
        } else if acl.id.is_valid() {
            resolved.push(acl.clone());
        } else {
            return Err(Code::InvalidAcl);
        }
        if resolved.len() > ACL_LEN_MAX {
            return Err(Code::InvalidAcl);
        }
    }
    if resolved.is_empty() { Err(Code::InvalidAcl) } else { Ok(Cow::Owned(resolved)) }
}

/// The list with its password hashes hidden, as it is shown to a client that lacks the ADMIN permission.
pub(crate) fn without_hashes(list: &[Acl]) -> Vec<Acl> {
    let mut shown = list.to_vec();
    for acl in shown.iter_mut().filter(|acl| acl.id.scheme == "digest") {
        acl.id.id = format!("{}:x", acl.id.user());
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_become_the_digest_that_zookeeper_documents() {
        let id = Id::from_credentials(b"super:test").unwrap();
        assert_eq!(id.id, "super:D/InIHSb7yEEbrWz8b9l71RjZJU=");
        assert_eq!(id.user(), "super");
        assert_eq!(Id::from_credentials(b"\xff:x"), None);
    }

    #[test]
    fn ids_are_valid_as_their_schemes_have_it() {
        let valid = [
            ("world", "anyone"),
            ("digest", "a:b"),
            ("digest", ":b"),
            ("ip", "10.0.0.0/8"),
            ("ip", "::1"),
            ("sasl", "kafka/host@REALM"),
            ("sasl", "a/b/c"),
            ("x509", "CN=a"),
        ];
        let invalid = [
            ("world", "x"),
            ("digest", "a"),
            ("digest", "a:"),
            ("digest", "a:b:c"),
            ("ip", "10.0.0.0/33"),
            ("ip", "10.0.0"),
            ("ip", "::/-1"),
            ("sasl", "a@b@c"),
            ("sasl", "a/b/c@d"),
            ("x509", "a"),
            ("super", ""),
            ("", ""),
        ];
        for (scheme, id) in valid {
            assert!(Id::new(scheme, id).is_valid(), "{scheme}:{id}");
        }
        for (scheme, id) in invalid {
            assert!(!Id::new(scheme, id).is_valid(), "{scheme}:{id}");
        }
    }

    #[test]
    fn addresses_match_by_their_network() {
        let matches =
            |entry: &str, client: &str| Id::new("ip", entry).matches(&Id::new("ip", client));
        assert!(matches("10.1.0.0/16", "10.1.2.3") && !matches("10.1.0.0/16", "10.2.2.3"));
        assert!(matches("0.0.0.0/0", "10.1.2.3") && !matches("0.0.0.0/0", "::1"));
        assert!(
            matches("::/0", "::1") && matches("fe80::/10", "fe80::1") && !matches("::1", "::2")
        );
    }

    #[test]
    fn sasl_user_super_passes_for_every_sasl_user() {
        let list = |scheme, id| [Acl { permissions: permission::READ, id: Id::new(scheme, id) }];
        let may_read =
            |list: &[Acl], scheme, id| permits(list, permission::READ, &[Id::new(scheme, id)]);
        assert!(may_read(&list("sasl", "ann"), "sasl", "super"));
        assert!(!may_read(&list("sasl", "super"), "sasl", "ann"));
        assert!(!may_read(&list("x509", "CN=ann"), "sasl", "super"));
        assert!(!may_read(&list("sasl", "ann"), "x509", "super"));
    }

    #[test]
    fn search_in_many_identities_agrees_with_comparing_all() {
        let digests = |from: usize| (from..from + 20).map(|n| Id::new("digest", &format!("{n}:x")));
        let entries =
            [("digest", "a:b"), ("ip", "10.0.0.0/8"), ("sasl", "ann"), ("world", "anyone")];
        let clients =
            [("digest", "a:b"), ("ip", "10.1.1.1"), ("sasl", "super"), ("super", ""), ("x509", "")];
        for (scheme, id) in entries {
            let list = digests(0).chain([Id::new(scheme, id)]);
            let list: Vec<Acl> = list.map(|id| Acl { permissions: permission::READ, id }).collect();
            for (scheme, id) in clients {
                let ids: Vec<Id> = digests(20).chain([Id::new(scheme, id)]).collect();
                for wanted in [permission::READ, permission::WRITE] {
                    assert_eq!(
                        permits(&list, wanted, &ids),
                        compare_all(&list, wanted, ids.iter())
                    );
                }
            }
        }
    }

    #[test]
    fn auth_stands_for_what_the_client_has_proved() {
        let entry = |permissions, scheme, id| Acl { permissions, id: Id::new(scheme, id) };
        let ids = [Id::new("ip", "::1"), Id::new("digest", "a:b"), Id::new("super", "")];
        let both = [entry(31, "auth", ""), entry(1, "world", "anyone"), entry(31, "auth", "")];
        let expected = [entry(31, "digest", "a:b"), entry(1, "world", "anyone")];
        assert_eq!(*resolve(&both, &ids).unwrap(), expected);
        assert_eq!(resolve(&both, &ids[..1]), Err(Code::InvalidAcl));
        assert_eq!(resolve(&[], &ids), Err(Code::InvalidAcl));
        let long: Vec<_> = (0..1001).map(|number| entry(number, "world", "anyone")).collect();
        assert_eq!(resolve(&long, &ids), Err(Code::InvalidAcl));
        assert_eq!(without_hashes(&expected)[0], entry(31, "digest", "a:x"));
    }

    #[test]
    fn leading_zeros_do_not_change_a_network() {
        for text in ["10.0.0.0/0008", "10.0.0.0/+024", "::1/00000128", "10.0.0.0/0000"] {
            assert!(network(text).is_some() && valid_network(text) == network(text), "{text}");
        }
    }
}
