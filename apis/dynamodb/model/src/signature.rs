//! Signatures of requests: AWS's Signature Version 4, in the `Authorization` header.
//!
//! ```text
//! request ──▶ Signature::parse ──▶ access_key() ──▶ its secret ──▶ signing_key(secret) ──▶ verify
//! ```
//! A signing key is valid for one day, region and service. Deriving the key takes as long as the rest of the
//! verification, so callers should cache the key.
//!
//! The signature covers the body through the body's hash. A client may send `UNSIGNED-PAYLOAD` instead of the hash, but
//! only over TLS, because TLS already protects the body. Bodies that are signed in chunks are an S3 feature and are
//! refused.

use hmac::{Hmac, KeyInit, Mac};
use sha2::{Digest, Sha256};

use crate::error::{Error, ErrorKind};
use crate::time::{basic_format, parse_time, show_time};

const ALGORITHM: &str = "AWS4-HMAC-SHA256";
const SERVICE: &str = "dynamodb";
const TERMINATOR: &str = "aws4_request";
const UNSIGNED: &str = "UNSIGNED-PAYLOAD";
/// The maximum difference between the time of a request and the server's clock.
const SECONDS_OFF_MAX: i64 = 15 * 60;
/// The maximum number of signed headers; SDKs sign about ten. The limit bounds the size of the canonical request, which
/// repeats a header's value each time the signature names that header.
const SIGNED_HEADERS_MAX: usize = 100;

/// The parts of a request that a signature covers.
#[derive(Debug, Clone, Copy)]
pub struct SignedRequest<'a> {
    /// `POST`.
    pub method: &'a str,
    /// As it was sent, still percent-encoded.
    pub path: &'a str,
    /// As it was sent, without `?`.
    pub query: &'a str,
    /// All headers in the order of the request. Their names are compared without regard to case.
    pub headers: &'a [(&'a str, &'a str)],
    /// Without the framing of chunked transfer encoding.
    pub body: &'a [u8],
    /// Whether the connection is encrypted.
    pub is_encrypted: bool,
}

impl<'a> SignedRequest<'a> {
    fn header(&self, name: &str) -> Option<&'a str> {
        let found = self.headers.iter().find(|(other, _)| other.eq_ignore_ascii_case(name));
        found.map(|(_, value)| value.trim())
    }
}

/// The signature of a request, not yet verified.
#[derive(Debug, Clone, Copy)]
pub struct Signature<'a> {
    access_key: &'a str,
    /// Day, region, service and terminator.
    scope: &'a str,
    region: &'a str,
    signed_headers: &'a str,
    signature: &'a str,
    /// The value of `X-Amz-Date` or `Date`; see [`basic_format`].
    date: &'a str,
}

/// The key that verifies the signatures of one access key on one day.
#[derive(Clone)]
pub struct SigningKey(Hmac<Sha256>);

fn incomplete(message: impl Into<String>) -> Error {
    Error::new(ErrorKind::IncompleteSignature, message)
}

fn invalid(message: impl Into<String>) -> Error {
    Error::new(ErrorKind::InvalidSignature, message)
}

impl Error {
    /// The error for a signature with an unknown access key id.
    pub fn unknown_access_key() -> Error {
        let message = "The security token included in the request is invalid.";
        Error::new(ErrorKind::UnrecognizedClient, message)
    }
}

fn hmac(key: &[u8]) -> Hmac<Sha256> {
    Hmac::new_from_slice(key).expect("HMAC accepts keys of any length")
}

impl<'a> Signature<'a> {
    /// Finds the signature in the headers of a request.
    ///
    /// # Errors
    /// When there is none or a part is missing.
    pub fn parse(request: &SignedRequest<'a>) -> Result<Signature<'a>, Error> {
        let Some(header) = request.header("authorization") else {
            let message = "Request is missing Authentication Token";
            return Err(Error::new(ErrorKind::MissingAuthenticationToken, message));
        };
        let Some(parameters) = header.strip_prefix(ALGORITHM) else {
            return Err(incomplete(format!("Unsupported AWS 'algorithm': '{header}'.")));
        };
        let part = |name: &str| {
            let mut parts = parameters.split(',').filter_map(|part| part.trim().split_once('='));
            parts.find(|(other, _)| *other == name).map(|(_, value)| value.trim())
        };
        let names = ["Credential", "Signature", "SignedHeaders"];
        let parts = names.map(|name| part(name).filter(|value| !value.is_empty()));
        let date = request.header("x-amz-date").or_else(|| request.header("date"));
        let ([Some(credential), Some(signature), Some(signed_headers)], Some(date)) = (parts, date)
        else {
            let mut missing = String::new();
            for (name, _) in names.iter().zip(parts).filter(|(_, part)| part.is_none()) {
                missing += &format!("Authorization header requires '{name}' parameter. ");
            }
            if date.is_none() {
                missing += "Authorization header requires existence of either a 'X-Amz-Date' or a 'Date' header. ";
            }
            return Err(incomplete(format!("{missing}Authorization={header}")));
        };
        // Split the credential from the right, because only its first part, the access key id, may contain slashes.
        let mut pieces = credential.rsplitn(5, '/');
        let terminator = pieces.next();
        let service = pieces.next();
        let (Some(region), Some(day), Some(access_key)) =
            (pieces.next(), pieces.next(), pieces.next())
        else {
            return Err(incomplete(format!(
                "Credential must have exactly 5 slash-delimited elements, e.g. keyid/date/region/service/term, got '{credential}'"
            )));
        };
        if service != Some(SERVICE) || terminator != Some(TERMINATOR) {
            return Err(invalid("Credential should be scoped to correct service: 'dynamodb'. "));
        }
        let basic = basic_format(date);
        if !basic.starts_with(day) || day.len() != 8 {
            return Err(invalid(format!(
                "Date in Credential scope does not match YYYYMMDD from ISO-8601 version of date from HTTP: '{day}' != '{}', from '{date}'.",
                basic.get(..8).unwrap_or(date)
            )));
        }
        let scope = &credential[access_key.len() + 1..];
        Ok(Signature { access_key, scope, region, signed_headers, signature, date })
    }

    /// The id of the access key.
    pub fn access_key(&self) -> &'a str {
        self.access_key
    }

    /// The region for which the request was signed.
    pub fn region(&self) -> &'a str {
        self.region
    }

    /// The day, region and service for which a signing key is valid.
    pub fn scope(&self) -> &'a str {
        self.scope
    }

    /// The key that verifies this signature, derived from the secret of the access key.
    pub fn signing_key(&self, secret: &str) -> SigningKey {
        let secret = hmac(format!("AWS4{secret}").as_bytes());
        let derive =
            |key: Hmac<Sha256>, part: &str| hmac(&key.chain_update(part).finalize().into_bytes());
        SigningKey(self.scope.split('/').fold(secret, derive))
    }

    /// Verifies that the holder of the secret has signed `request`, and that the request is recent.
    ///
    /// # Errors
    /// When the signature or its time is wrong.
    pub fn verify(
        &self,
        request: &SignedRequest<'_>,
        key: &SigningKey,
        unix_seconds: u64,
    ) -> Result<(), Error> {
        self.check_time(unix_seconds)?;
        let names = || self.signed_headers.split(';');
        if names().count() > SIGNED_HEADERS_MAX {
            return Err(invalid(format!("More than {SIGNED_HEADERS_MAX} headers are signed.")));
        }
        // Require signatures on the headers that select the server and the operation: an unsigned header could be
        // replaced in transit.
        for required in ["host", "x-amz-target"] {
            let is_there = required == "host" || request.header(required).is_some();
            if is_there && !names().any(|name| name.eq_ignore_ascii_case(required)) {
                let name = if required == "host" { "Host" } else { "X-Amz-Target" };
                return Err(invalid(format!(
                    "'{name}' must be a 'SignedHeader' in the AWS Authorization."
                )));
            }
        }
        let canonical = canonical_request(request, self.signed_headers)?;
        let mut signed = format!("{ALGORITHM}\n{}\n{}\n", basic_format(self.date), self.scope);
        put_hex(&mut signed, &Sha256::digest(canonical));
        let signature = from_hex(self.signature).unwrap_or_default();
        // Compares in constant time.
        key.0.clone().chain_update(signed).verify_slice(&signature).map_err(|_| {
            invalid("The request signature we calculated does not match the signature you provided. Check your AWS Secret Access Key and signing method. Consult the service documentation for details.")
        })
    }

    /// Checks that the time of the request is at most 15 minutes from `unix_seconds`.
    ///
    /// # Errors
    /// When the time is malformed or too far off.
    pub fn check_time(&self, unix_seconds: u64) -> Result<(), Error> {
        let date = &*basic_format(self.date);
        let now = i64::try_from(unix_seconds).unwrap_or(i64::MAX);
        let Some(time) = parse_time(date) else {
            return Err(incomplete(format!(
                "Date must be in ISO-8601 'basic format'. Got '{date}'. See http://en.wikipedia.org/wiki/ISO_8601"
            )));
        };
        let shown = show_time(now);
        if time < now - SECONDS_OFF_MAX {
            let limit = show_time(now - SECONDS_OFF_MAX);
            return Err(invalid(format!(
                "Signature expired: {date} is now earlier than {limit} ({shown} - 15 min.)"
            )));
        }
        if time > now + SECONDS_OFF_MAX {
            let limit = show_time(now + SECONDS_OFF_MAX);
            return Err(invalid(format!(
                "Signature not yet current: {date} is still later than {limit} ({shown} + 15 min.)"
            )));
        }
        Ok(())
    }
}

/// The canonical request, whose hash is signed.
fn canonical_request(request: &SignedRequest<'_>, signed_headers: &str) -> Result<String, Error> {
    let mut canonical = String::with_capacity(1024);
    canonical += request.method;
    canonical.push('\n');
    put_path(&mut canonical, request.path);
    canonical.push('\n');
    let mut parameters: Vec<&str> = request.query.split('&').filter(|it| !it.is_empty()).collect();
    parameters.sort_unstable();
    put_joined(&mut canonical, '&', parameters, |out, parameter| {
        *out += parameter;
        if !parameter.contains('=') {
            out.push('=');
        }
    });
    canonical.push('\n');
    for name in signed_headers.split(';') {
        canonical.extend(name.chars().map(|letter| letter.to_ascii_lowercase()));
        canonical.push(':');
        let values = request.headers.iter().filter(|(other, _)| other.eq_ignore_ascii_case(name));
        put_joined(&mut canonical, ',', values, |out, (_, value)| {
            put_joined(out, ' ', value.split_ascii_whitespace(), |out, word| *out += word);
        });
        canonical.push('\n');
    }
    canonical.push('\n');
    canonical += signed_headers;
    canonical.push('\n');
    match request.header("x-amz-content-sha256") {
        Some(UNSIGNED) if request.is_encrypted => canonical += UNSIGNED,
        Some(hash) if hash == UNSIGNED || hash.starts_with("STREAMING-") => {
            return Err(invalid(format!(
                "The payload must be signed; x-amz-content-sha256 '{hash}' is not supported"
            )));
        }
        // Hash the body here, and ignore the hash that the client sent. If the client signed a wrong hash, the
        // signature will not match.
        _ => put_hex(&mut canonical, &Sha256::digest(request.body)),
    }
    Ok(canonical)
}

/// Appends `parts` as `put` writes them, with `separator` between them.
fn put_joined<T>(
    out: &mut String,
    separator: char,
    parts: impl IntoIterator<Item = T>,
    put: impl Fn(&mut String, T),
) {
    for (at, part) in parts.into_iter().enumerate() {
        if at > 0 {
            out.push(separator);
        }
        put(out, part);
    }
}

const HEX: &[u8; 16] = b"0123456789abcdef";

/// Appends the path, percent-encoded a second time, as the signature requires.
fn put_path(out: &mut String, path: &str) {
    for byte in path.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~/".contains(&byte) {
            out.push(char::from(byte));
        } else {
            let digits = [byte >> 4, byte & 15].map(|digit| char::from(HEX[usize::from(digit)]));
            out.push('%');
            out.extend(digits.map(|digit| digit.to_ascii_uppercase()));
        }
    }
}

fn put_hex(out: &mut String, bytes: &[u8]) {
    for byte in bytes {
        out.extend([byte >> 4, byte & 15].map(|digit| char::from(HEX[usize::from(digit)])));
    }
}

fn from_hex(text: &str) -> Option<Vec<u8>> {
    let pairs = text.as_bytes().chunks(2);
    pairs.map(|pair| u8::from_str_radix(std::str::from_utf8(pair).ok()?, 16).ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECRET: &str = "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY";
    const NOW: u64 = 1_767_323_045;
    /// The header that botocore produces for the test request.
    const AUTHORIZATION: &str = "AWS4-HMAC-SHA256 Credential=AKIDEXAMPLE/20260102/us-east-1/dynamodb/aws4_request, SignedHeaders=content-type;host;x-amz-date;x-amz-target, Signature=0c1b41cd1b50ac618dabf56ce1e7c0c26d68dd977ca9b5aab47f96ff2b99dd57";
    const HEADERS: [(&str, &str); 5] = [
        ("X-Amz-Target", "DynamoDB_20120810.DescribeTable"),
        ("Content-Type", "application/x-amz-json-1.0"),
        ("X-Amz-Date", "20260102T030405Z"),
        ("Host", "127.0.0.1:8000"),
        ("Authorization", AUTHORIZATION),
    ];

    fn request<'a>(headers: &'a [(&'a str, &'a str)], body: &'a [u8]) -> SignedRequest<'a> {
        SignedRequest { method: "POST", path: "/", query: "", headers, body, is_encrypted: false }
    }

    fn verify(request: &SignedRequest<'_>, secret: &str, now: u64) -> Result<(), Error> {
        let signature = Signature::parse(request)?;
        assert_eq!((signature.access_key(), signature.region()), ("AKIDEXAMPLE", "us-east-1"));
        signature.verify(request, &signature.signing_key(secret), now)
    }

    const BODY: &[u8] = br#"{"TableName":"t"}"#;

    #[test]
    fn a_request_of_an_sdk_is_verified() {
        assert_eq!(verify(&request(&HEADERS, BODY), SECRET, NOW), Ok(()));
        // A comma without a space also separates the parts. Whitespace in headers does not matter.
        let compact = AUTHORIZATION.replace(", ", ",");
        let mut headers = HEADERS;
        headers[4].1 = &compact;
        headers[1].1 = "  application/x-amz-json-1.0 ";
        assert_eq!(verify(&request(&headers, BODY), SECRET, NOW + 899), Ok(()));
    }

    /// Regression: a request that named a long header thousands of times exhausted the memory.
    #[test]
    fn signed_headers_are_limited() {
        let names = format!("host{}", ";host".repeat(SIGNED_HEADERS_MAX));
        let authorization = AUTHORIZATION.replace("host", &names);
        let mut headers = HEADERS;
        headers[4].1 = &authorization;
        let error = verify(&request(&headers, BODY), SECRET, NOW).unwrap_err();
        assert!(error.message.starts_with("More than 100 headers"), "{}", error.message);
    }

    /// The JavaScript SDK signs nine headers, whereas botocore signs four.
    #[test]
    fn clients_choose_what_they_sign() {
        let headers = [
            ("host", "127.0.0.1:8000"),
            ("content-type", "application/x-amz-json-1.0"),
            ("content-length", "17"),
            ("x-amz-target", "DynamoDB_20120810.DescribeTable"),
            ("amz-sdk-invocation-id", "7c4b3f0a-0000-4000-8000-000000000000"),
            ("amz-sdk-request", "attempt=1; max=3"),
            ("x-amz-user-agent", "aws-sdk-js/3"),
            ("user-agent", "aws-sdk-js/3"),
            ("x-amz-date", "20260102T030405Z"),
            (
                "x-amz-content-sha256",
                "f28af92fc15f446717e10364e12f5128ef4611dfaeb8469b0ca93776dd9d3f5a",
            ),
            (
                "authorization",
                "AWS4-HMAC-SHA256 Credential=AKIDEXAMPLE/20260102/us-east-1/dynamodb/aws4_request, SignedHeaders=amz-sdk-invocation-id;amz-sdk-request;content-length;content-type;host;x-amz-content-sha256;x-amz-date;x-amz-target;x-amz-user-agent, Signature=53a925d3786a99c099cc526b76eefbb66fbd0edc8158fcc73fa88ab27be62250",
            ),
        ];
        assert_eq!(verify(&request(&headers, BODY), SECRET, NOW), Ok(()));
        let mut later = headers;
        later[5].1 = "attempt=2; max=3";
        assert!(verify(&request(&later, BODY), SECRET, NOW).is_err());
    }

    #[test]
    fn what_was_changed_is_refused() {
        let kind = |headers: &[(&str, &str)], body: &[u8], secret: &str| {
            verify(&request(headers, body), secret, NOW).unwrap_err().kind
        };
        assert_eq!(kind(&HEADERS, b"{}", SECRET), ErrorKind::InvalidSignature);
        assert_eq!(kind(&HEADERS, BODY, "other"), ErrorKind::InvalidSignature);
        for at in 0..4 {
            let mut headers = HEADERS;
            headers[at].1 = "20260102T030406Z";
            assert_eq!(kind(&headers, BODY, SECRET), ErrorKind::InvalidSignature);
        }
        // The header that names the operation must be signed, or it could be replaced in transit.
        let unsigned = AUTHORIZATION.replace(";x-amz-target", "");
        let mut headers = HEADERS;
        headers[4].1 = &unsigned;
        let error = verify(&request(&headers, BODY), SECRET, NOW).unwrap_err();
        assert!(error.message.starts_with("'X-Amz-Target' must be a 'SignedHeader'"));
    }

    #[test]
    fn missing_parts_are_named() {
        let error =
            |headers: &[(&str, &str)]| Signature::parse(&request(headers, b"")).unwrap_err();
        let missing = error(&HEADERS[..4]);
        assert_eq!(missing.kind, ErrorKind::MissingAuthenticationToken);
        let incomplete = error(&[("authorization", "AWS4-HMAC-SHA256 Credential=a")]);
        assert_eq!(incomplete.kind, ErrorKind::IncompleteSignature);
        assert_eq!(
            incomplete.message,
            "Authorization header requires 'Signature' parameter. Authorization header requires 'SignedHeaders' parameter. Authorization header requires existence of either a 'X-Amz-Date' or a 'Date' header. Authorization=AWS4-HMAC-SHA256 Credential=a"
        );
    }

    #[test]
    fn the_time_must_be_near() {
        let message = |now| verify(&request(&HEADERS, BODY), SECRET, now).unwrap_err().message;
        assert_eq!(
            message(NOW + 901),
            "Signature expired: 20260102T030405Z is now earlier than 20260102T030406Z (20260102T031906Z - 15 min.)"
        );
        assert_eq!(
            message(NOW - 901),
            "Signature not yet current: 20260102T030405Z is still later than 20260102T030404Z (20260102T024904Z + 15 min.)"
        );
    }

    #[test]
    fn only_tls_may_replace_the_hash_of_the_body() {
        let with = |value| [&HEADERS[..], &[("x-amz-content-sha256", value)]].concat();
        for value in ["UNSIGNED-PAYLOAD", "STREAMING-AWS4-HMAC-SHA256-PAYLOAD"] {
            let error = verify(&request(&with(value), BODY), SECRET, NOW).unwrap_err();
            assert!(error.message.starts_with("The payload must be signed"));
        }
        let headers = with(UNSIGNED);
        let mut encrypted = request(&headers, BODY);
        encrypted.is_encrypted = true;
        // The request was signed with the body's hash, so its signature does not match.
        let error = verify(&encrypted, SECRET, NOW).unwrap_err();
        assert!(error.message.starts_with("The request signature we calculated does not match"));
        // The hash in the header is ignored.
        assert_eq!(verify(&request(&with("0000"), BODY), SECRET, NOW), Ok(()));
    }
}
