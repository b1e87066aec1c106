//! The log entries in a backup.

use bytes::{Buf, Bytes};
use prost::Message;
use quorate_proto::quorate::command::Proposal;
use quorate_state::level::{self, Level, UnsupportedLevel};

use crate::error::Error;

/// Decodes the payload of a log entry: a zero byte, the feature level, and the proposal.
pub(crate) fn decode(index: u64, mut payload: Bytes) -> Result<Proposal, Error> {
    let malformed = |error| Error::General(format!("log entry {index}: {error}"));
    if payload.first() == Some(&0) {
        payload.advance(1);
        let level = prost::encoding::decode_varint(&mut payload).map_err(malformed)?;
        let level = Level(u32::try_from(level).unwrap_or(u32::MAX));
        if level > level::LATEST {
            let (what, release) = (format!("log entry {index}"), String::new());
            let error = UnsupportedLevel { what, level, release, known: level::LATEST };
            return Err(Error::General(error.to_string()));
        }
    }
    Proposal::decode(payload).map_err(malformed)
}
