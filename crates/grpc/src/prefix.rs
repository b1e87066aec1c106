//! The prefix of a message: one byte for the compression flag, four for the length.

/// Size of the prefix of every message.
pub const PREFIX_BYTES: usize = 5;

/// Compression flag of an uncompressed message.
pub(super) const FLAG_PLAIN: u8 = 0;
/// Compression flag of a message compressed with the encoding of the call.
pub(super) const FLAG_COMPRESSED: u8 = 1;

/// The message length; `None` if the prefix is incomplete.
pub(super) fn message_bytes(buffer: &[u8]) -> Option<usize> {
    let [_, length @ ..] = buffer.first_chunk::<PREFIX_BYTES>()?;
    Some(u32::from_be_bytes(*length) as usize)
}

/// The prefix of an uncompressed message.
///
/// A length above `u32::MAX` is replaced by `u32::MAX`. The caller refuses such a message before it is sent.
pub(super) fn plain_prefix(length: usize) -> [u8; PREFIX_BYTES] {
    let [a, b, c, d] = u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes();
    [FLAG_PLAIN, a, b, c, d]
}
