//! Converts the headers of an HTTP request to gRPC metadata.
//!
//! As in grpc-gateway: `Authorization` keeps its name, `Grpc-Metadata-NAME` becomes `NAME`, and `Grpc-Timeout` becomes
//! the deadline of the call. Other headers are not passed on.

use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{HeaderMap, HeaderName, HeaderValue};
use quorate_grpc::{Code, Status};

const PREFIX: &str = "grpc-metadata-";
const TIMEOUT: &str = "grpc-timeout";

/// Marks a call as coming from the gateway. Such calls cannot be authenticated by a certificate.
const MARK: HeaderName = HeaderName::from_static("grpcgateway-accept");

/// The metadata for a request with the headers `fields`.
pub(super) fn metadata(fields: &HeaderMap) -> Result<HeaderMap, Status> {
    let mut metadata = HeaderMap::with_capacity(4);
    metadata.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    metadata.insert(MARK, HeaderValue::from_static("application/json"));
    for (name, value) in fields {
        if name == AUTHORIZATION {
            metadata.append(name, value.clone());
        } else if let Some(name) = name.as_str().strip_prefix(PREFIX)
            && !is_reserved(name)
            && let Ok(name) = HeaderName::from_bytes(name.as_bytes())
        {
            metadata.append(name, value.clone());
        }
    }
    if let Some(requested) = fields.get(TIMEOUT).filter(|requested| !requested.is_empty()) {
        let requested = requested.to_str().unwrap_or_default();
        let timeout = timeout(requested).ok_or_else(|| {
            Status::new(Code::InvalidArgument, format!("invalid grpc-timeout: {requested}"))
        })?;
        // As in etcd: zero means no timeout.
        if requested.trim_start_matches('0').len() > 1 {
            metadata.insert(TIMEOUT, timeout);
        }
    }
    Ok(metadata)
}

/// Whether the header `name` is reserved for gRPC's own use.
fn is_reserved(name: &str) -> bool {
    name.starts_with("grpc-") || ["content-type", "user-agent", "te"].contains(&name)
}

/// Converts a timeout with any number of digits to a timeout with at most eight digits, which is gRPC's limit.
fn timeout(requested: &str) -> Option<HeaderValue> {
    const UNITS: [(char, i64); 6] =
        [('n', 1000), ('u', 1000), ('m', 1000), ('S', 60), ('M', 60), ('H', i64::MAX)];
    let (digits, unit) = requested.split_at_checked(requested.len().checked_sub(1)?)?;
    let mut time: i64 = digits.parse().ok()?;
    let begin = UNITS.iter().position(|(known, _)| unit.starts_with(*known))?;
    for (unit, next) in &UNITS[begin..] {
        if time < 100_000_000 {
            return HeaderValue::from_str(&format!("{}{unit}", time.max(0))).ok();
        }
        time /= next;
    }
    Some(HeaderValue::from_static("99999999H"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fields(given: &[(&'static str, &'static str)]) -> HeaderMap {
        let pairs = given
            .iter()
            .map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value)));
        pairs.collect()
    }

    #[test]
    fn passes_only_metadata_of_the_call() {
        let found = metadata(&fields(&[
            ("authorization", "Bearer a.1"),
            ("grpc-metadata-hasleader", "true"),
            ("grpc-metadata-grpc-encoding", "gzip"),
            ("grpc-metadata-content-type", "text/plain"),
            ("grpc-encoding", "gzip"),
            ("cookie", "token=b"),
        ]));
        let expected = fields(&[
            ("content-type", "application/grpc"),
            ("grpcgateway-accept", "application/json"),
            ("authorization", "Bearer a.1"),
            ("hasleader", "true"),
        ]);
        assert_eq!(found, Ok(expected));
    }

    #[test]
    fn converts_long_timeouts() {
        let read = |requested| timeout(requested).map(|value| value.to_str().unwrap().to_owned());
        assert_eq!(read("5S").as_deref(), Some("5S"));
        assert_eq!(read("120000000000n").as_deref(), Some("120000m"));
        assert_eq!(read("9223372036854775807H").as_deref(), Some("99999999H"));
        for wrong in ["", "S", "5", "5x", "1.5S", "5\u{e9}"] {
            assert_eq!(read(wrong), None, "{wrong}");
        }
        let sent = |requested| metadata(&fields(&[(TIMEOUT, requested)])).unwrap().remove(TIMEOUT);
        assert_eq!((sent("0S"), sent("-1S")), (None, Some(HeaderValue::from_static("0S"))));
    }
}
