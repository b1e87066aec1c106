//! The names that a case uses: its key prefix, its first revision and its leases.
//!
//! The same scope is used to parse the literals of requests and to format the responses. A recorded response therefore
//! does not depend on the state that the server had when the case ran.

use std::cell::{Cell, RefCell};

use bytes::Bytes;

/// Lease ids reserved per case; `L1` to `L9` are used.
const LEASES_PER_CASE: i64 = 10;

/// If the last part of a key has at least this many hexadecimal digits, it is read as a lease id. Lease ids are large.
const LEASE_DIGITS_MIN: usize = 6;

/// Longer values are printed as their length.
const PRINTED_BYTES_MAX: usize = 80;

/// Longer runs of one byte are printed as a repetition.
const PRINTED_RUN_MAX: usize = 20;

/// The names and numbers that are relative to one case.
#[derive(Clone, Debug)]
pub struct Scope {
    prefix: Vec<u8>,
    base: i64,
    leases: i64,
    /// Leases whose ids were chosen by the server, in the order in which the case saw them: `N1`, `N2`…
    chosen: RefCell<Vec<i64>>,
    /// Members that the case has added: `M1`, `M2`…
    members: RefCell<Vec<u64>>,
    /// The member that responds: `own`.
    own: Cell<u64>,
}

impl Scope {
    /// The scope of case `number` in the run `nonce`. `base` is the store's revision at the start of the case.
    ///
    /// The prefix always has the same length, so that error messages that contain sizes are the same in every run.
    pub fn new(nonce: u32, number: u32, base: i64) -> Scope {
        let prefix = format!("{nonce:08x}/{number:04}/").into_bytes();
        let leases = (i64::from(nonce) << 20) + i64::from(number) * LEASES_PER_CASE;
        let chosen = RefCell::default();
        let members = RefCell::default();
        Scope { prefix, base, leases, chosen, members, own: Cell::new(0) }
    }

    /// Parses a key: `/a` is below the prefix of this case, any other key is used unchanged.
    pub fn key(&self, text: &str) -> Bytes {
        match text.strip_prefix('/') {
            Some(rest) => [self.prefix.as_slice(), &self.bytes(rest)].concat().into(),
            None => self.bytes(text),
        }
    }

    /// The key that the runner puts for the fence at the end of a case. No script can write this key.
    pub fn fence_key(&self) -> Bytes {
        [b"fence/", self.prefix.as_slice()].concat().into()
    }

    /// Parses a value or other bytes. A final `{L1}` is replaced by the id of that lease in hexadecimal digits, as at
    /// the end of lock and election keys.
    pub fn bytes(&self, text: &str) -> Bytes {
        let named = text.strip_suffix('}').and_then(|text| text.rsplit_once('{'));
        match named.filter(|(_, lease)| lease.starts_with(['L', 'N'])) {
            Some((text, lease)) => {
                let digits = format!("{:x}", self.number(lease));
                [unescape(text), digits.into_bytes()].concat().into()
            }
            None => unescape(text).into(),
        }
    }

    /// Parses a number: decimal, `max`, `min`, `rev`, `rev+N`, `rev-N`, `LN`, `NN`, `MN` or `own`.
    pub fn number(&self, text: &str) -> i64 {
        let decimal = |text: &str| -> i64 {
            text.parse().unwrap_or_else(|_| panic!("`{text}` is not a number"))
        };
        match text {
            "max" => i64::MAX,
            "min" => i64::MIN,
            "rev" => self.base,
            "own" => self.own.get().cast_signed(),
            _ => match (text.as_bytes().first(), text.strip_prefix("rev")) {
                (_, Some(offset)) => self.base + decimal(offset),
                (Some(b'L'), _) => self.leases + decimal(&text[1..]),
                (Some(b'N'), _) => self.chosen(&text[1..]),
                (Some(b'M'), _) => {
                    let at = usize::try_from(decimal(&text[1..]) - 1).expect("M1, M2…");
                    let members = self.members.borrow();
                    // Use the id 0 for a member that was not added, because no member has that id.
                    members.get(at).copied().unwrap_or_default().cast_signed()
                }
                _ => decimal(text),
            },
        }
    }

    /// The id of the lease `N<number>`, one of the leases whose ids the server chose.
    fn chosen(&self, number: &str) -> i64 {
        let at: usize = number.parse().unwrap_or_else(|_| panic!("N{number} is not a lease"));
        let chosen = self.chosen.borrow();
        *chosen.get(at - 1).unwrap_or_else(|| panic!("the server chose no lease N{number} yet"))
    }

    /// Assigns the next name `M1`, `M2`… to an added member.
    pub fn learn_member(&self, id: u64) {
        self.members.borrow_mut().push(id);
    }

    /// Assigns the name `own` to the member that responds.
    pub fn learn_own(&self, id: u64) {
        self.own.set(id);
    }

    /// Assigns the next name `N1`, `N2`… to a lease whose id was chosen by the server.
    pub fn learn_lease(&self, lease: i64) {
        let mut chosen = self.chosen.borrow_mut();
        if lease > 0 && self.number_of(lease).is_none() && !chosen.contains(&lease) {
            chosen.push(lease);
        }
    }

    /// Every lease that the case may have granted.
    pub fn all_leases(&self) -> Vec<i64> {
        let given = (1..LEASES_PER_CASE).map(|number| self.leases + number);
        given.chain(self.chosen.borrow().iter().copied()).collect()
    }

    /// If `lease` is the id of one of the leases `L1` to `L9`, returns the number in that name.
    fn number_of(&self, lease: i64) -> Option<i64> {
        let number = lease.wrapping_sub(self.leases);
        (1..LEASES_PER_CASE).contains(&number).then_some(number)
    }

    /// Formats a key.
    pub fn show_key(&self, key: &[u8]) -> String {
        match key.strip_prefix(self.prefix.as_slice()) {
            Some(rest) => {
                self.show_lease_key(rest).unwrap_or_else(|| format!("/{}", show_bytes(rest)))
            }
            None if key.first() == Some(&b'/') => format!("\\x2f{}", show_bytes(&key[1..])),
            None => show_bytes(key),
        }
    }

    /// Formats a value.
    pub fn show_value(&self, value: &[u8]) -> String {
        format!("\"{}\"", show_bytes(value))
    }

    /// Formats a revision relative to the start of the case. Revisions of 0 and below have special meanings and stay
    /// absolute.
    pub fn show_revision(&self, revision: i64) -> String {
        if revision <= 0 {
            return revision.to_string();
        }
        format!("rev{:+}", revision - self.base)
    }

    /// Formats a compact revision. A compact revision from before the start of the case is shown as `earlier`.
    pub fn show_compact_revision(&self, revision: i64) -> String {
        if (1..=self.base).contains(&revision) {
            return "earlier".to_owned();
        }
        self.show_revision(revision)
    }

    /// Formats a key that lies below the case's prefix and ends in the digits of a lease id, as lock keys do.
    fn show_lease_key(&self, key: &[u8]) -> Option<String> {
        let (name, digits) = std::str::from_utf8(key).ok()?.rsplit_once('/')?;
        if digits.len() < LEASE_DIGITS_MIN {
            return None;
        }
        let lease = i64::from_str_radix(digits, 16).ok()?;
        self.learn_lease(lease);
        Some(format!("/{}/{{{}}}", show_bytes(name.as_bytes()), self.show_lease(lease)))
    }

    /// Formats a lease id.
    pub fn show_lease(&self, lease: i64) -> String {
        if let Some(number) = self.number_of(lease) {
            return format!("L{number}");
        }
        let chosen = self.chosen.borrow().iter().position(|known| *known == lease);
        chosen.map_or_else(|| lease.to_string(), |at| format!("N{}", at + 1))
    }
}

/// Resolves `\xNN` escapes and a final `*COUNT`, which repeats everything before it.
fn unescape(text: &str) -> Vec<u8> {
    if let Some((unit, count)) = text.rsplit_once('*') {
        let count = count.parse().unwrap_or_else(|_| panic!("`{text}` ends in no count"));
        return unescape(unit).repeat(count);
    }
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, after)) = rest.split_once("\\x") {
        bytes.extend_from_slice(before.as_bytes());
        let byte = after.get(..2).and_then(|digits| u8::from_str_radix(digits, 16).ok());
        bytes.push(byte.unwrap_or_else(|| panic!("`{text}` has a broken escape")));
        rest = &after[2..];
    }
    bytes.extend_from_slice(rest.as_bytes());
    bytes
}

/// Formats bytes so that `unescape` can parse them again. The exception is a long value whose bytes are not all
/// equal: only its length is printed.
pub fn show_bytes(bytes: &[u8]) -> String {
    let uniform = bytes.windows(2).all(|pair| pair[0] == pair[1]);
    if bytes.len() > PRINTED_RUN_MAX && uniform {
        return format!("{}*{}", show_bytes(&bytes[..1]), bytes.len());
    }
    if bytes.len() > PRINTED_BYTES_MAX {
        return format!("<{} bytes>", bytes.len());
    }
    bytes.iter().map(|&byte| show_byte(byte)).collect()
}

/// Formats bytes as text; only bytes that are not printable ASCII are escaped.
pub fn show_text(bytes: &[u8]) -> String {
    let show = |&byte: &u8| match byte {
        0x20..=0x7e => char::from(byte).to_string(),
        _ => format!("\\x{byte:02x}"),
    };
    bytes.iter().map(show).collect()
}

/// Formats one byte.
fn show_byte(byte: u8) -> String {
    match byte {
        b'\\' | b'"' | b'*' => format!("\\x{byte:02x}"),
        0x21..=0x7e => char::from(byte).to_string(),
        _ => format!("\\x{byte:02x}"),
    }
}
