//! The headers of a call.
//!
//! The headers are parsed for every call, so the parser makes a single pass and does not allocate. The order of the
//! checks and the error messages match grpc-go.

use std::sync::Arc;
use std::time::{Duration, Instant};

use http::request::Parts;
use http::{HeaderValue, Method, StatusCode};

use super::status::{Code, Status};

const GRPC: &[u8] = b"application/grpc";

/// Compression of a call's messages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Encoding {
    /// No compression.
    Identity,
    /// gzip, also for the responses.
    Gzip,
    /// Not supported.
    Unknown(HeaderValue),
}

/// The parsed headers of a call.
#[derive(Debug, Clone)]
pub struct Call {
    pub(super) encoding: Encoding,
    /// Content type of the response, unless it is plain `application/grpc`.
    pub(super) content_type: Option<HeaderValue>,
    /// The version that the client reports.
    version: Option<HeaderValue>,
    /// Whether the call has to fail if the member has no leader.
    pub needs_leader: bool,
    /// Whether the call has an `Origin`, which browsers send with every POST.
    pub is_from_page: bool,
    /// From `grpc-timeout`.
    pub deadline: Option<Instant>,
    /// The client's credentials.
    pub credentials: Credentials,
    /// `None` if the call has no such metadata. Boxed, to keep the future of every call small.
    pub write: Option<Box<WriteMetadata>>,
}

/// The metadata that Quorate defines for writes.
#[derive(Debug, Clone, Default)]
pub struct WriteMetadata {
    /// From `quorate-request-id`.
    pub request_id: Option<HeaderValue>,
    /// From `quorate-message`.
    pub message: Option<HeaderValue>,
    /// From `quorate-message-bin`, still in base64.
    pub message_base64: Option<HeaderValue>,
}

impl WriteMetadata {
    /// Keeps the first value of each header.
    fn add(&mut self, name: &str, value: &HeaderValue) {
        let field = match name {
            "quorate-request-id" => &mut self.request_id,
            "quorate-message" => &mut self.message,
            _ => &mut self.message_base64,
        };
        field.get_or_insert_with(|| value.clone());
    }
}

/// The common name of a client's verified certificate, as an extension of its requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommonName(pub Arc<str>);

/// A client's credentials.
#[derive(Debug, Clone, Default)]
pub struct Credentials {
    /// The token that [`Authenticate`](quorate_proto::etcdserverpb::AuthenticateRequest) has returned.
    token: Option<HeaderValue>,
    common_name: Option<CommonName>,
}

impl Credentials {
    /// Whether the call has a token or a common name.
    pub fn are_given(&self) -> bool {
        self.token.is_some() || self.common_name.is_some()
    }

    /// The token from the call's metadata.
    pub fn token(&self) -> Option<&[u8]> {
        self.token.as_ref().map(HeaderValue::as_bytes)
    }

    /// The common name of the client's certificate.
    pub fn common_name(&self) -> Option<&Arc<str>> {
        self.common_name.as_ref().map(|CommonName(name)| name)
    }
}

/// A call that is rejected because of its headers. The HTTP status is for clients that do not use gRPC.
#[derive(Debug, PartialEq, Eq)]
pub struct Rejection {
    pub(super) http: StatusCode,
    pub(super) status: Status,
    pub(super) content_type: Option<HeaderValue>,
}

impl From<Rejection> for Status {
    fn from(rejection: Rejection) -> Status {
        rejection.status
    }
}

impl Call {
    /// Parses the headers of a request. `now` is called only if there is a timeout.
    pub fn read(head: &Parts, now: impl Fn() -> Instant) -> Result<Call, Rejection> {
        let mut call = Call {
            encoding: Encoding::Identity,
            content_type: None,
            version: None,
            needs_leader: false,
            is_from_page: false,
            deadline: None,
            credentials: Credentials { token: None, common_name: head.extensions.get().cloned() },
            write: None,
        };
        let mut authorization = None;
        let mut timeout = None;
        let mut leader_asked = false;
        let mut content_type = None;
        let mut malformed = None;
        for (name, value) in &head.headers {
            match name.as_str() {
                "content-type" => content_type = Some(value),
                "grpc-encoding" => call.encoding = encoding(value),
                "grpc-timeout" => match read_timeout(value.as_bytes()) {
                    Ok(read) => timeout = Some(read),
                    Err(problem) => malformed = Some(problem),
                },
                "client-api-version" => {
                    call.version.get_or_insert_with(|| value.clone());
                }
                "token" => {
                    call.credentials.token.get_or_insert_with(|| value.clone());
                }
                name @ ("quorate-request-id" | "quorate-message" | "quorate-message-bin") => {
                    call.write.get_or_insert_default().add(name, value);
                }
                "origin" => call.is_from_page = true,
                "authorization" => _ = authorization.get_or_insert(value),
                // As in etcd, only the first value of this header is used.
                "hasleader" if !leader_asked => {
                    leader_asked = true;
                    call.needs_leader = value.as_bytes() == b"true";
                }
                name if name.ends_with("-bin") => {
                    malformed = check_binary(name, value.as_bytes()).err().or(malformed);
                }
                _ => {}
            }
        }
        if let Some(token) = authorization {
            call.credentials.token.get_or_insert_with(|| token.clone());
        }
        call.content_type = response_type(content_type)?;
        let refusal = if let Some(text) = malformed {
            (StatusCode::BAD_REQUEST, text)
        } else if head.method != Method::POST {
            let method = quoted(head.method.as_str().as_bytes());
            let text =
                format!("Received a HEADERS frame with :method {method} which should be POST");
            (StatusCode::METHOD_NOT_ALLOWED, text)
        } else if timeout == Some(Duration::ZERO) {
            let http = StatusCode::OK;
            let status = Status::deadline_exceeded();
            return Err(Rejection { http, status, content_type: call.content_type });
        } else {
            // A deadline that is too far in the future for an `Instant` is ignored.
            call.deadline = timeout.and_then(|timeout| now().checked_add(timeout));
            return Ok(call);
        };
        let (http, text) = refusal;
        let status = Status::new(Code::Internal, text);
        Err(Rejection { http, status, content_type: call.content_type })
    }

    /// The version that the client reports, if any.
    ///
    /// # Errors
    /// Fails if the version is not valid UTF-8. etcd refuses such a version too, because it uses the version as a
    /// metric label.
    pub fn version(&self) -> Result<Option<&str>, Status> {
        let version = self.version.as_ref().map(|version| std::str::from_utf8(version.as_bytes()));
        version.transpose().map_err(|_| {
            Status::new(Code::InvalidArgument, "etcdserver: invalid client api version")
        })
    }
}

fn encoding(value: &HeaderValue) -> Encoding {
    match value.as_bytes() {
        b"" | b"identity" => Encoding::Identity,
        b"gzip" => Encoding::Gzip,
        _ => Encoding::Unknown(value.clone()),
    }
}

/// The content type of the response. As in grpc-go, it repeats the subtype of the request.
fn response_type(requested: Option<&HeaderValue>) -> Result<Option<HeaderValue>, Rejection> {
    let requested = requested.map_or(&b""[..], HeaderValue::as_bytes);
    match requested.strip_prefix(GRPC) {
        Some([] | [b'+' | b';']) => Ok(None),
        Some([b'+' | b';', subtype @ ..]) => {
            let response = [GRPC, b"+", subtype].concat();
            Ok(Some(HeaderValue::from_bytes(&response).expect("it was part of a header value")))
        }
        Some(_) | None => {
            let text = format!("invalid gRPC request content-type {}", quoted(requested));
            let status = Status::new(Code::InvalidArgument, text);
            Err(Rejection { http: StatusCode::UNSUPPORTED_MEDIA_TYPE, status, content_type: None })
        }
    }
}

/// Parses `grpc-timeout`: up to eight digits and a unit.
fn read_timeout(timeout: &[u8]) -> Result<Duration, String> {
    let problem = match timeout {
        [digits @ .., unit @ (b'H' | b'M' | b'S' | b'm' | b'u' | b'n')]
            if (1..=8).contains(&digits.len()) =>
        {
            if digits.iter().all(u8::is_ascii_digit) {
                let number = digits.iter().fold(0, |sum, digit| sum * 10 + u64::from(digit - b'0'));
                return Ok(match unit {
                    b'H' => Duration::from_secs(number * 3600),
                    b'M' => Duration::from_secs(number * 60),
                    b'S' => Duration::from_secs(number),
                    b'm' => Duration::from_millis(number),
                    b'u' => Duration::from_micros(number),
                    _ => Duration::from_nanos(number),
                });
            }
            format!("strconv.ParseUint: parsing {}: invalid syntax", quoted(digits))
        }
        [] | [_] => format!("transport: timeout string is too short: {}", quoted(timeout)),
        [..] if timeout.len() > 9 => {
            format!("transport: timeout string is too long: {}", quoted(timeout))
        }
        [..] => format!("transport: timeout unit is not recognized: {}", quoted(timeout)),
    };
    Err(format!("malformed grpc-timeout: {problem}"))
}

/// Checks that binary metadata (`-bin`) is base64, with or without padding.
fn check_binary(name: &str, value: &[u8]) -> Result<(), String> {
    let padding = match value {
        [.., b'=', b'='] if value.len().is_multiple_of(4) => 2,
        [.., b'='] if value.len().is_multiple_of(4) => 1,
        _ => 0,
    };
    let digits = &value[..value.len() - padding];
    let is_digit = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'/');
    let wrong = digits.iter().position(|byte| !is_digit(byte));
    // A single digit left over after the groups of four cannot encode a byte.
    let lonely = (digits.len() % 4 == 1).then(|| digits.len() - 1);
    let Some(at) = wrong.or(lonely) else { return Ok(()) };
    let value = quoted(value);
    Err(format!(
        "malformed binary metadata {value} in header \"{name}\": illegal base64 data at input byte {at}"
    ))
}

/// Quotes a text like Go's `%q`.
pub fn quoted(text: &[u8]) -> String {
    let mut out = String::from("\"");
    for chunk in text.utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                '"' | '\\' => out.extend(['\\', character]),
                '\t' => out.push_str("\\t"),
                _ if character.is_control() => {
                    out.push_str(&format!("\\x{:02x}", character as u32))
                }
                _ => out.push(character),
            }
        }
        for byte in chunk.invalid() {
            out.push_str(&format!("\\x{byte:02x}"));
        }
    }
    out.push('"');
    out
}

#[cfg(test)]
mod tests {
    use quorate_tasks::clock;

    use super::*;

    fn read(headers: &[(&str, &[u8])]) -> Result<Call, Rejection> {
        let mut request = http::Request::post("/a/b");
        for &(name, value) in headers {
            request = request.header(name, value);
        }
        Call::read(&request.body(()).unwrap().into_parts().0, clock::now)
    }

    #[test]
    fn response_repeats_subtype() {
        let returned =
            |requested: &[u8]| read(&[("content-type", requested)]).map(|call| call.content_type);
        assert_eq!(returned(b"application/grpc"), Ok(None));
        assert_eq!(returned(b"application/grpc+"), Ok(None));
        let subtype = Some(HeaderValue::from_static("application/grpc+proto"));
        assert_eq!(returned(b"application/grpc+proto"), Ok(subtype.clone()));
        assert_eq!(returned(b"application/grpc;proto"), Ok(subtype));
        let refusal = returned(b"application/grpc-web").unwrap_err();
        assert_eq!(refusal.http, StatusCode::UNSUPPORTED_MEDIA_TYPE);
    }

    #[test]
    fn parses_timeouts() {
        for (good, nanoseconds) in [
            (&b"1n"[..], 1),
            (b"20u", 20_000),
            (b"3m", 3_000_000),
            (b"4S", 4_000_000_000),
            (b"1M", 60_000_000_000),
            (b"1H", 3_600_000_000_000),
            (b"99999999H", 359_999_996_400_000_000_000),
            (b"0S", 0),
        ] {
            assert_eq!(read_timeout(good).unwrap().as_nanos(), nanoseconds);
        }
        for (bad, problem) in [
            (&b""[..], "string is too short: \"\""),
            (b"S", "string is too short: \"S\""),
            (b"123456789S", "string is too long"),
            (b"12", "unit is not recognized: \"12\""),
            (b"-1S", "parsing \"-1\": invalid syntax"),
        ] {
            assert!(read_timeout(bad).unwrap_err().contains(problem));
        }
    }

    #[test]
    fn rejects_zero_timeout() {
        let grpc: (&str, &[u8]) = ("content-type", b"application/grpc");
        assert_eq!(read(&[grpc]).unwrap().deadline, None);
        assert!(read(&[grpc, ("grpc-timeout", b"99999999H")]).unwrap().deadline.is_some());
        let refusal = read(&[grpc, ("grpc-timeout", b"0m")]).unwrap_err();
        assert_eq!((refusal.http, refusal.status), (StatusCode::OK, Status::deadline_exceeded()));
    }

    #[test]
    fn checks_binary_metadata() {
        for good in [&b""[..], b"AAEC", b"AAE=", b"AAE", b"AA==", b"AA", b"+/+/"] {
            assert_eq!(check_binary("x-bin", good), Ok(()));
        }
        for (bad, at) in [(&b"!!!"[..], 0), (b"AA!A", 2), (b"A", 0), (b"AAAAA", 4), (b"AA=", 2)] {
            assert!(check_binary("x-bin", bad).unwrap_err().ends_with(&format!("byte {at}")));
        }
    }

    #[test]
    fn quotes_like_go() {
        assert_eq!(quoted(b"a\"\\\t\xff\xc3\xa4\x01"), "\"a\\\"\\\\\\t\\xff\u{e4}\\x01\"");
    }
}
