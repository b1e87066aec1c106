//! A request as it arrives, and the headers by which its retries are recognized.

use crate::digest::digest;
use crate::tables::command::Attempt;

/// A request as it arrives.
#[derive(Debug, Clone, Copy, Default)]
pub struct Call<'a> {
    /// The name after the dot in `X-Amz-Target`.
    pub operation: &'a str,
    /// The JSON.
    pub body: &'a [u8],
    /// The access key that signed the request, or an empty string. Transaction tokens and invocation ids are scoped to
    /// the caller.
    pub caller: &'a str,
    /// The region in the signature, or `us-east-1` if there is no signature. ARNs in the response contain this region.
    pub region: &'a str,
    /// The `Host` header.
    pub host: &'a str,
    /// The `amz-sdk-invocation-id` header, which is the same for all attempts of a call. Some SDKs name it
    /// `aws-sdk-invocation-id`.
    pub invocation: Option<&'a str>,
    /// The `amz-sdk-request` header, which contains the attempt number. Some SDKs name it `amz-sdk-retry` or
    /// `aws-sdk-retry`.
    pub attempt: Option<&'a str>,
    /// The wall clock.
    pub unix_ms: u64,
    /// Whether the operator has declared that disks and backups provide encryption and point-in-time recovery.
    /// Otherwise neither can be enabled, and both are reported as disabled, whatever a table has stored.
    pub is_encrypted_and_backed_up: bool,
}

impl Call<'_> {
    /// Identifies the call and this attempt; `None` if the client does not send the necessary headers.
    pub(super) fn to_attempt(self) -> Option<Attempt> {
        let number = attempt_number(self.attempt?)?;
        // Hash the body too, so that a different request with the same invocation id is not mistaken for a retry.
        let call = digest(&[self.caller.as_bytes(), self.invocation?.as_bytes(), self.body]);
        Some(Attempt { call, number })
    }
}

/// Parses the attempt number from a header: 2 from `attempt=2; max=4`, or 1 from `1/100/500`.
fn attempt_number(header: &str) -> Option<u64> {
    let number = match header.split_once("attempt=") {
        Some((_, rest)) => rest.split(';').next()?,
        None => header.split('/').next()?,
    };
    number.trim().parse().ok()
}
