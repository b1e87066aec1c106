//! Messages compressed with gzip.
//!
//! A small message can decompress to a huge one. The request size limit therefore applies to the decompressed size, and
//! decompression stops at that limit.

use std::io::{Error, ErrorKind, Read, Write};

use bytes::Bytes;
use flate2::Compression;
use flate2::read::MultiGzDecoder;
use flate2::write::GzEncoder;

use super::prefix::{FLAG_COMPRESSED, FLAG_PLAIN, PREFIX_BYTES};
use super::status::{Code, Status};

/// Size of the header of a gzip file.
const HEADER_BYTES: usize = 10;
/// Start of every gzip file: two magic bytes and the only compression method.
const MAGIC: [u8; 3] = [0x1f, 0x8b, 8];

/// Decompresses a message to at most `bytes_max` bytes.
pub(super) fn decompress(message: &[u8], bytes_max: usize) -> Result<Bytes, Status> {
    if let Some(problem) = header_problem(message) {
        let text = format!("grpc: failed to decompress the message: {problem}");
        return Err(Status::new(Code::Internal, text));
    }
    let mut out = Vec::new();
    let mut bounded = MultiGzDecoder::new(message).take(bytes_max as u64 + 1);
    if let Err(error) = bounded.read_to_end(&mut out) {
        let text = format!("grpc: failed to read decompressed data: {}", problem(&error));
        return Err(Status::new(Code::Internal, text));
    }
    if out.len() > bytes_max {
        let text =
            format!("grpc: received message after decompression larger than max {bytes_max}");
        return Err(Status::new(Code::ResourceExhausted, text));
    }
    Ok(out.into())
}

/// Go's text for an invalid header.
fn header_problem(message: &[u8]) -> Option<&'static str> {
    if message.is_empty() {
        return Some("EOF");
    }
    if message.len() < HEADER_BYTES {
        return Some("unexpected EOF");
    }
    (!message.starts_with(&MAGIC)).then_some("gzip: invalid header")
}

/// The text for an error that occurs after the header: Go's text if it is known, otherwise the error's own text.
fn problem(error: &Error) -> String {
    if error.kind() == ErrorKind::UnexpectedEof {
        return "unexpected EOF".to_owned();
    }
    match error.to_string().as_str() {
        "invalid gzip header" => "gzip: invalid header".to_owned(),
        "corrupt gzip stream does not have a matching checksum" => {
            "gzip: invalid checksum".to_owned()
        }
        other => other.to_owned(),
    }
}

/// Compresses a message and gives it a new prefix. Uses the fastest level, because other requests are waiting for the
/// CPU.
pub(super) fn compress(frame: &[u8]) -> Bytes {
    assert_eq!(frame[0], FLAG_PLAIN, "a message is compressed once");
    let mut prefix = vec![0; PREFIX_BYTES];
    prefix[0] = FLAG_COMPRESSED;
    let mut encoder = GzEncoder::new(prefix, Compression::fast());
    let compressed = encoder.write_all(&frame[PREFIX_BYTES..]).and_then(|()| encoder.finish());
    let mut out = compressed.expect("writing to a Vec cannot fail");
    let length = u32::try_from(out.len() - PREFIX_BYTES);
    let length =
        length.expect("messages above 2 GiB are refused, and gzip adds less than one in 1000");
    out[1..PREFIX_BYTES].copy_from_slice(&length.to_be_bytes());
    out.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trip() {
        let frame = compress(b"\0\0\0\0\x05hello");
        assert_eq!(frame[0], FLAG_COMPRESSED);
        assert_eq!(frame[1..PREFIX_BYTES], (frame.len() as u32 - 5).to_be_bytes());
        assert_eq!(decompress(&frame[PREFIX_BYTES..], 5).unwrap(), "hello");
    }

    #[test]
    fn limits_decompressed_size() {
        let mut bomb = vec![0; PREFIX_BYTES + (64 << 20)];
        bomb[1..PREFIX_BYTES].copy_from_slice(&(64_u32 << 20).to_be_bytes());
        let bomb = compress(&bomb);
        assert!(bomb.len() < 1_000_000);
        let status = decompress(&bomb[PREFIX_BYTES..], 1 << 20).unwrap_err();
        assert_eq!(status.code, Code::ResourceExhausted);
    }

    #[test]
    fn refuses_truncated_and_damaged_messages() {
        let frame = compress(b"\0\0\0\0\x05hello");
        let whole = &frame[PREFIX_BYTES..];
        for end in 0..whole.len() {
            let status = decompress(&whole[..end], 100).unwrap_err();
            assert!(status.message.ends_with("EOF"), "{end}: {status}");
        }
        let mut wrong = whole.to_vec();
        let checksum = wrong.len() - 8;
        wrong[checksum] ^= 1;
        assert!(decompress(&wrong, 100).unwrap_err().message.ends_with("gzip: invalid checksum"));
        assert!(
            decompress(b"no gzip at all", 9).unwrap_err().message.ends_with("gzip: invalid header")
        );
    }
}
