//! Length-prefixed frames, and the two handshake messages that establish a session. These two messages have no header.

use crate::jute::{Jute, length};

/// The length of a session's password.
pub const PASSWORD_BYTES: usize = 16;

/// Proves that a client owns its session.
pub type Password = [u8; PASSWORD_BYTES];

/// Decodes the four-byte length prefix of a frame. Returns `None` if the length is negative or above `bytes_max`, which
/// is ZooKeeper's `jute.maxbuffer`. In that case, the connection is closed.
pub fn frame_len(head: [u8; 4], bytes_max: usize) -> Option<usize> {
    usize::try_from(i32::from_be_bytes(head)).ok().filter(|len| *len <= bytes_max)
}

/// Appends a frame: the bytes that `write` produces, preceded by their length.
pub(crate) fn put(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    out.extend_from_slice(&[0; 4]);
    write(out);
    let len = length(out.len() - start - 4);
    out[start..start + 4].copy_from_slice(&len.to_be_bytes());
}

/// The first frame of a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConnectRequest {
    /// The last zxid that the client saw. A server with an older state closes the connection without a response.
    pub last_zxid_seen: i64,
    /// The session timeout that the client requests, in milliseconds.
    pub timeout_ms: i32,
    /// The session to continue; 0 for a new one.
    pub session: i64,
    /// The password of that session; `None` if the bytes that the client sent have the wrong length for a password.
    pub password: Option<Password>,
    /// Whether the client accepts a read-only server. `None` from clients before 3.4, whose request and response lack
    /// this field.
    pub read_only: Option<bool>,
}

impl ConnectRequest {
    /// Decodes a frame without its length; `None` if it is malformed.
    pub fn decode(frame: &[u8]) -> Option<ConnectRequest> {
        let from = &mut &*frame;
        let _protocol_version = i32::read(from)?;
        Some(ConnectRequest {
            last_zxid_seen: Jute::read(from)?,
            timeout_ms: Jute::read(from)?,
            session: Jute::read(from)?,
            password: Option::<&[u8]>::read(from)?.and_then(|password| password.try_into().ok()),
            read_only: Jute::read(from),
        })
    }

    /// Appends the request as a frame with its length.
    pub fn encode(&self, out: &mut Vec<u8>) {
        put(out, |out| {
            0.put(out);
            self.last_zxid_seen.put(out);
            self.timeout_ms.put(out);
            self.session.put(out);
            Some(&self.password.unwrap_or_default()[..]).put(out);
            self.read_only.iter().for_each(|read_only| read_only.put(out));
        });
    }
}

/// The response to a [`ConnectRequest`]. The default value refuses the session, and the connection is closed after such
/// a refusal.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConnectResponse {
    /// The negotiated session timeout in milliseconds; 0 if the session was refused.
    pub timeout_ms: i32,
    /// The session; 0 if it was refused.
    pub session: i64,
    /// Its password.
    pub password: Password,
    /// Whether this server is read-only; `None` exactly if the request lacked the field.
    pub read_only: Option<bool>,
}

impl ConnectResponse {
    /// Decodes a frame without its length; `None` if it is malformed.
    pub fn decode(frame: &[u8]) -> Option<ConnectResponse> {
        let from = &mut &*frame;
        let _protocol_version = i32::read(from)?;
        Some(ConnectResponse {
            timeout_ms: Jute::read(from)?,
            session: Jute::read(from)?,
            password: Option::<&[u8]>::read(from)??.try_into().ok()?,
            read_only: Jute::read(from),
        })
    }

    /// Appends the response as a frame with its length.
    pub fn encode(&self, out: &mut Vec<u8>) {
        put(out, |out| {
            0.put(out);
            self.timeout_ms.put(out);
            self.session.put(out);
            Some(&self.password[..]).put(out);
            self.read_only.iter().for_each(|read_only| read_only.put(out));
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_above_the_limit_are_refused() {
        assert_eq!(frame_len([0, 0, 1, 0], 256), Some(256));
        assert_eq!(frame_len([0, 0, 1, 1], 256), None);
        assert_eq!(frame_len([255; 4], usize::MAX), None);
    }

    #[test]
    fn old_clients_lack_a_field_in_request_and_response() {
        for (read_only, request_len, response_len) in [(Some(true), 45, 37), (None, 44, 36)] {
            let password = Some([7; 16]);
            let request = ConnectRequest {
                last_zxid_seen: 5,
                timeout_ms: 4000,
                session: 9,
                password,
                read_only,
            };
            let mut out = Vec::new();
            request.encode(&mut out);
            assert_eq!(out.len(), 4 + request_len);
            assert_eq!(ConnectRequest::decode(&out[4..]), Some(request));
            let response = ConnectResponse { read_only, ..ConnectResponse::default() };
            out.clear();
            response.encode(&mut out);
            assert_eq!(out.len(), 4 + response_len);
            assert_eq!(ConnectResponse::decode(&out[4..]), Some(response));
        }
    }
}
