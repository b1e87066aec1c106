//! The identity of a caller: its user, and the worker thread that waits for the response.

use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

use bytes::Bytes;
use quorate_proto::MESSAGE_BYTES_MAX;
use quorate_proto::quorate::command::Command;
use quorate_proto::quorate::command::command::Body;
use quorate_state::{Caller, Credential, Tracker};
use sha2::{Digest, Sha256};

use super::Worker;
use super::audit::Note;

/// A client of a member, or the member itself.
#[derive(Clone)]
pub struct Client {
    worker: Arc<Worker>,
    caller: Caller,
    /// The address of the client, if its API provides it.
    address: Option<IpAddr>,
    note: Option<Arc<Note>>,
    /// See [`Command::request`]; empty unless the current request has an id.
    request: Bytes,
    /// See [`Command::message`]. The pointer is thin, to keep the future of every call small.
    message: Option<Arc<String>>,
    /// Identifies a connection whose client caches keys. All other clients have the default value.
    tracker: Tracker,
    /// Whether the current request has passed the rate limit already.
    is_admitted: bool,
}

/// The part of an address that identifies a client for per-client limits. For IPv6 this is the /64 prefix, because a
/// single host usually has a whole /64 network.
pub fn client_network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address @ IpAddr::V4(_) => address,
    }
}

impl Client {
    /// An unauthenticated client on the thread of `worker`.
    pub fn new(worker: Arc<Worker>) -> Client {
        Client {
            worker,
            caller: Caller::Anonymous,
            address: None,
            note: None,
            request: Bytes::new(),
            message: None,
            tracker: Tracker::default(),
            is_admitted: false,
        }
    }

    /// The member itself, for commands of its background tasks.
    pub fn internal(worker: &Arc<Worker>) -> Client {
        Client { caller: Caller::Member, ..Client::new(Arc::clone(worker)) }
    }

    /// The same client, authenticated as `caller`.
    pub fn with_caller(&self, caller: Caller) -> Client {
        let Client { address, tracker, .. } = *self;
        Client { caller, address, tracker, ..Client::new(Arc::clone(&self.worker)) }
    }

    /// The same client, at `address`.
    pub fn with_address(&self, address: Option<IpAddr>) -> Client {
        Client { address: address.map(|address| address.to_canonical()), ..self.clone() }
    }

    /// The same client, whose commands are attributed to `tracker`.
    pub fn with_tracker(&self, tracker: Tracker) -> Client {
        Client { tracker, ..self.clone() }
    }

    /// The tracker to which this client's commands are attributed.
    pub fn tracker(&self) -> Tracker {
        self.tracker
    }

    /// The same client, for further log entries of a request that was admitted. The rate limit does not apply to them.
    pub fn admitted(&self) -> Client {
        Client { is_admitted: true, ..self.clone() }
    }

    pub(super) fn is_admitted(&self) -> bool {
        self.is_admitted
    }

    /// The same client, for a request that `note` describes.
    pub fn with_note(&self, note: Note) -> Client {
        Client { note: Some(Arc::new(note)), ..self.clone() }
    }

    /// The same client, for an idempotent write: the write takes effect only once, no matter how often it is sent with
    /// this `id`. `content` must include all parts of the request.
    pub fn with_request_id(&self, id: &[u8], content: &[&[u8]]) -> Client {
        let user: &str = match &self.caller {
            Caller::User { name, .. } => name,
            Caller::Anonymous | Caller::Member => "",
        };
        let request = [digest(&[user.as_bytes(), id]), digest(content)].concat().into();
        Client { request, ..self.clone() }
    }

    /// The same client, for a write whose revision is stored with `message`. The caller has checked its size.
    pub fn with_message(&self, message: String) -> Client {
        debug_assert!(message.len() <= MESSAGE_BYTES_MAX, "every member stores it");
        Client { message: Some(Arc::new(message)), ..self.clone() }
    }

    /// The message of the current request; empty if it has none.
    pub fn message(&self) -> &str {
        self.message.as_deref().map_or("", String::as_str)
    }

    pub(super) fn has_request_id(&self) -> bool {
        !self.request.is_empty()
    }

    /// The audit note of the client's request, if it has one.
    pub fn note(&self) -> Option<&Note> {
        self.note.as_deref()
    }

    pub(crate) fn address(&self) -> Option<IpAddr> {
        self.address
    }

    /// The [network](client_network) of the client, if it is known. Password checks are scheduled round-robin by
    /// network.
    pub(super) fn network(&self) -> Option<IpAddr> {
        self.address.map(client_network)
    }

    /// The worker thread that receives the response.
    pub fn worker(&self) -> &Arc<Worker> {
        &self.worker
    }

    /// The authenticated user.
    pub fn caller(&self) -> &Caller {
        &self.caller
    }

    /// Creates a command with `body` and the caller's credentials.
    pub(super) fn command(&self, body: Body) -> Command {
        let message = self.message().to_owned();
        let command = Command { request: self.request.clone(), message, ..Command::from(body) };
        match &self.caller {
            Caller::Anonymous => command,
            Caller::Member => Command { is_own: true, ..command },
            Caller::User { name, credential } => {
                let command = Command { user: name.to_string(), ..command };
                match *credential {
                    Credential::Certificate => command,
                    Credential::Revision(auth_revision) => Command { auth_revision, ..command },
                    Credential::Password(password_fingerprint) => {
                        Command { password_fingerprint, ..command }
                    }
                    Credential::AccessKey(id) => {
                        let access_key = str::from_utf8(&id).unwrap_or_default().to_owned();
                        Command { access_key, ..command }
                    }
                }
            }
        }
    }
}

/// Hashes each part with its length, so that `["ab", "c"]` and `["a", "bc"]` differ.
fn digest(parts: &[&[u8]]) -> [u8; 16] {
    let mut hasher = Sha256::new();
    for part in parts {
        hasher.update((part.len() as u64).to_be_bytes());
        hasher.update(part);
    }
    *hasher.finalize().first_chunk().expect("SHA-256 has 32 bytes")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_of_one_host_are_one_network() {
        let network = |text: &str| client_network(text.parse().unwrap());
        assert_eq!(network("2001:db8:1:2:3::4"), network("2001:db8:1:2::9"));
        assert_ne!(network("2001:db8:1:2::9"), network("2001:db8:1:3::9"));
        assert_ne!(network("::ffff:10.0.0.1"), network("::ffff:10.0.0.2"));
    }
}
