//! The flags of the DynamoDB API.

use crate::config::error::ConfigError;
use crate::config::flags::Values;
use crate::config::url::{self, Url};

/// The flags of the DynamoDB API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DynamoDbFlags {
    /// `--quorate-dynamodb-urls`: IP addresses or `localhost`.
    pub listen_urls: Vec<Url>,
    /// `--quorate-dynamodb-protected-mode`: whether clients on other hosts have to authenticate.
    pub is_protected: bool,
    /// `--quorate-dynamodb-encrypted-and-backed-up`: whether tables may report encryption and point-in-time recovery.
    pub is_encrypted_and_backed_up: bool,
    /// `--quorate-dynamodb-memory-bytes`: if the tables exceed this size, requests that add data are refused.
    pub memory_bytes_max: u64,
    /// `--quorate-dynamodb-stream-bytes`: if all streams together exceed this size, old changes are removed.
    pub stream_bytes_max: u64,
}

impl DynamoDbFlags {
    pub(in crate::config) fn of(values: &Values) -> Result<Self, ConfigError> {
        let text = values.text("quorate-dynamodb-urls");
        let listen_urls = url::list_with(&text, "http", "https");
        Ok(DynamoDbFlags {
            listen_urls: listen_urls.map_err(ConfigError::DynamoDbUrls)?,
            is_protected: values.bool("quorate-dynamodb-protected-mode"),
            is_encrypted_and_backed_up: values.bool("quorate-dynamodb-encrypted-and-backed-up"),
            memory_bytes_max: values.uint("quorate-dynamodb-memory-bytes"),
            stream_bytes_max: crate::config::nonzero(
                values.uint("quorate-dynamodb-stream-bytes"),
                u64::MAX,
            ),
        })
    }
}
