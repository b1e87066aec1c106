//! Caches the signing keys of a worker thread's clients.
//!
//! The cache pays off because deriving a signing key from an access key's secret takes as long as verifying a
//! signature.

use std::collections::HashMap;

use parking_lot::Mutex;
use quorate_dynamodb::Error;
use quorate_dynamodb::signature::{Signature, SignedRequest, SigningKey};

/// The maximum number of cached keys. When it is reached, the cache is cleared.
const KEYS_MAX: usize = 1000;

/// A signing key, and the inputs that it was derived from.
struct Derived {
    secret: String,
    scope: String,
    key: SigningKey,
}

/// The cached signing keys, by access key id. A key is added only after it has verified a signature successfully.
#[derive(Default)]
pub(super) struct SigningKeys(Mutex<HashMap<String, Derived>>);

impl SigningKeys {
    /// Verifies that `request` was signed with `secret`, the secret of the access key in `signature`.
    ///
    /// # Errors
    /// If the signature is not valid.
    pub(super) fn verify(
        &self,
        request: &SignedRequest<'_>,
        signature: &Signature<'_>,
        secret: &str,
        unix_seconds: u64,
    ) -> Result<(), Error> {
        let is_current = |it: &&Derived| it.secret == secret && it.scope == signature.scope();
        let known =
            self.0.lock().get(signature.access_key()).filter(is_current).map(|it| it.key.clone());
        if let Some(key) = known {
            return signature.verify(request, &key, unix_seconds);
        }
        let key = signature.signing_key(secret);
        signature.verify(request, &key, unix_seconds)?;
        let derived =
            Derived { secret: secret.to_owned(), scope: signature.scope().to_owned(), key };
        let mut keys = self.0.lock();
        if keys.len() >= KEYS_MAX {
            keys.clear();
        }
        keys.insert(signature.access_key().to_owned(), derived);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECRET: &str = "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY";
    const NOW: u64 = 1_767_323_045;
    /// The headers of a request that botocore has signed.
    const HEADERS: [(&str, &str); 5] = [
        ("x-amz-target", "DynamoDB_20120810.DescribeTable"),
        ("content-type", "application/x-amz-json-1.0"),
        ("x-amz-date", "20260102T030405Z"),
        ("host", "127.0.0.1:8000"),
        (
            "authorization",
            "AWS4-HMAC-SHA256 Credential=AKIDEXAMPLE/20260102/us-east-1/dynamodb/aws4_request, SignedHeaders=content-type;host;x-amz-date;x-amz-target, Signature=0c1b41cd1b50ac618dabf56ce1e7c0c26d68dd977ca9b5aab47f96ff2b99dd57",
        ),
    ];

    #[test]
    fn the_secret_decides_even_if_another_was_used_before() {
        let request = SignedRequest {
            method: "POST",
            path: "/",
            query: "",
            headers: &HEADERS,
            body: br#"{"TableName":"t"}"#,
            is_encrypted: false,
        };
        let signature = Signature::parse(&request).unwrap();
        let keys = SigningKeys::default();
        let verify = |secret| keys.verify(&request, &signature, secret, NOW).is_ok();
        assert!(!verify("other"));
        assert!(keys.0.lock().is_empty(), "nothing is kept for a wrong signature");
        assert!(verify(SECRET) && verify(SECRET));
        assert!(!verify("replaced"));
        assert!(verify(SECRET));
    }
}
