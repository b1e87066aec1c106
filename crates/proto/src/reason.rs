//! The metadata that tells errors with the same gRPC code apart, so that clients need not match their texts.

/// Why a call of one of Quorate's own services has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reason {
    /// The member has purged the entries after a log cursor.
    LogPurged,
    /// A log cursor belongs to another history.
    OtherHistory,
}

impl Reason {
    /// The metadata key.
    pub const KEY: &'static str = "quorate-reason";

    /// The metadata value.
    pub fn as_str(self) -> &'static str {
        match self {
            Reason::LogPurged => "log-purged",
            Reason::OtherHistory => "other-history",
        }
    }
}
