//! Accepts gRPC calls whose `:authority` is not a valid host.
//!
//! For the target `ipv4:10.0.0.1:2379,10.0.0.2:2379`, clients based on gRPC core (C++, Python, Ruby) and grpc-js send
//! `10.0.0.1:2379,10.0.0.2:2379` as `:authority`. grpc-go accepts that; h2 resets the stream before hyper sees the
//! request, and has no option to allow such values. Therefore, an [`AuthorityFilter`] overwrites such values in place
//! before h2 reads the bytes.
//!
//! The replacement is harmless: only `--host-whitelist` reads `:authority`, and no whitelist contains the replacement
//! value.
//!
//! This small HPACK parser avoids a patched copy of h2, which would have 600 to 800 kB.
//!
//! **Invariant:** a replacement has the same length as the original, both encoded and decoded. Frame lengths depend on
//! the encoded length, and the HPACK tables of both sides (RFC 7541) depend on the decoded length.

use std::io;
use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use ::http::uri::Authority;
use tokio::io::{AsyncRead, ReadBuf};

use super::handshake::PREFACE;

/// Length of a frame header (RFC 9113, 4.1).
const FRAME_HEADER_BYTES: usize = 9;

/// h2's default maximum frame size. h2 treats a larger frame as a connection error, so such a frame needs no filtering.
const FRAME_BYTES_MAX: usize = 16 * 1024;

/// Type of the HEADERS frame, which starts a request.
const HEADERS: u8 = 1;

/// HEADERS flag: the payload starts with one byte for the padding length.
const PADDED: u8 = 0x08;

/// HEADERS flag: five bytes of priority precede the header block.
const PRIORITY: u8 = 0x20;

/// Filters the bytes that a client sends, and replaces each `:authority` that h2 would reject.
#[derive(Debug, Default)]
pub(crate) struct AuthorityFilter {
    /// Whether enough bytes have arrived to distinguish HTTP/2 from HTTP/1.
    is_protocol_known: bool,
    /// Remaining bytes of the current frame that pass through unparsed.
    skip: usize,
    /// Bytes read from the stream but not yet returned to the caller.
    buffered: Vec<u8>,
    /// Number of bytes at the start of `buffered` that are filtered and can be returned.
    ready: usize,
}

impl AuthorityFilter {
    /// Reads from `stream` into `buffer`, filtered.
    pub(crate) fn poll_read<S: AsyncRead + Unpin>(
        &mut self,
        stream: &mut S,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        while self.ready == 0 {
            if !self.buffered.is_empty() {
                ready!(self.poll_buffer(stream, context))?;
                continue;
            }
            let before = buffer.filled().len();
            ready!(Pin::new(&mut *stream).poll_read(context, buffer))?;
            let read = &mut buffer.filled_mut()[before..];
            let passed = self.filter(read);
            if passed == read.len() {
                return Poll::Ready(Ok(()));
            }
            self.buffered.extend_from_slice(&read[passed..]);
            buffer.set_filled(before + passed);
            if passed > 0 {
                return Poll::Ready(Ok(()));
            }
        }
        let count = self.ready.min(buffer.remaining());
        buffer.put_slice(&self.buffered[..count]);
        self.buffered.drain(..count);
        self.ready -= count;
        if self.buffered.is_empty() {
            // Free the buffer, so that an idle connection holds no memory.
            self.buffered = Vec::new();
        }
        Poll::Ready(Ok(()))
    }

    /// Reads more bytes into `buffered`, for a frame that has to be complete before it can be parsed.
    fn poll_buffer<S: AsyncRead + Unpin>(
        &mut self,
        stream: &mut S,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        let mut more = [0; 4096];
        let mut more = ReadBuf::new(&mut more);
        ready!(Pin::new(stream).poll_read(context, &mut more))?;
        self.buffered.extend_from_slice(more.filled());
        let mut buffered = std::mem::take(&mut self.buffered);
        // At the end of the stream an incomplete frame passes through unchanged.
        self.ready =
            if more.filled().is_empty() { buffered.len() } else { self.filter(&mut buffered) };
        self.buffered = buffered;
        Poll::Ready(Ok(()))
    }

    /// Filters the next `bytes` of the stream in place. Returns the number of bytes that are done. The remaining bytes
    /// are the start of a frame that has to be complete before it can be filtered.
    fn filter(&mut self, bytes: &mut [u8]) -> usize {
        let mut at = 0;
        loop {
            let passed = self.skip.min(bytes.len() - at);
            self.skip -= passed;
            at += passed;
            let rest = &mut bytes[at..];
            if rest.is_empty() {
                return at;
            }
            if !self.is_protocol_known {
                let known = rest.len().min(PREFACE.len());
                self.is_protocol_known =
                    rest[..known] != PREFACE[..known] || known == PREFACE.len();
                if !self.is_protocol_known {
                    return at;
                }
                // Skip the HTTP/2 preface, or the whole stream if it is HTTP/1, which has no frames.
                self.skip = if rest.starts_with(PREFACE) { PREFACE.len() } else { usize::MAX };
                continue;
            }
            let Some(&[a, b, c, kind, flags, ..]) = rest.first_chunk::<FRAME_HEADER_BYTES>() else {
                return at;
            };
            let length = u32::from_be_bytes([0, a, b, c]) as usize;
            if kind == HEADERS && length <= FRAME_BYTES_MAX {
                let frame = rest.get_mut(FRAME_HEADER_BYTES..FRAME_HEADER_BYTES + length);
                let Some(payload) = frame else { return at };
                let before =
                    usize::from(flags & PADDED != 0) + usize::from(flags & PRIORITY != 0) * 5;
                if let Some(fields) = payload.get_mut(before..) {
                    replace_authority(fields);
                }
            }
            self.skip = FRAME_HEADER_BYTES + length;
        }
    }
}

/// Replaces the value of `:authority` in a header block if h2 would reject it.
fn replace_authority(fields: &mut [u8]) {
    let mut block = HeaderBlock { bytes: fields, at: 0 };
    while let Some(field) = block.next_literal() {
        if block.is_authority(&field.name) {
            let value = &mut fields[field.value.bytes];
            if field.value.is_huffman {
                replace_huffman(value);
            } else if !value.is_empty() && Authority::try_from(&*value).is_err() {
                value.fill(b'_');
            }
            return;
        }
    }
}

/// Parser for an HPACK header block. Indexed fields are skipped: their value was sent as a literal before, and was
/// filtered then.
struct HeaderBlock<'b> {
    bytes: &'b [u8],
    at: usize,
}

struct Literal {
    name: Name,
    value: StringLiteral,
}

enum Name {
    /// Index into the static or dynamic table.
    Indexed(usize),
    Literal(StringLiteral),
}

struct StringLiteral {
    is_huffman: bool,
    bytes: Range<usize>,
}

/// Index of `:authority` in the static table.
const AUTHORITY: usize = 1;

impl HeaderBlock<'_> {
    /// The next field with a literal value; `None` at the end of the block or if it is malformed.
    fn next_literal(&mut self) -> Option<Literal> {
        loop {
            let name_bits = match self.bytes.get(self.at)? {
                // An indexed field.
                0x80.. => {
                    self.integer(7)?;
                    continue;
                }
                // A change of the dynamic table's size.
                0x20..0x40 => {
                    self.integer(5)?;
                    continue;
                }
                0x40.. => 6,
                _ => 4,
            };
            let name = match self.integer(name_bits)? {
                0 => Name::Literal(self.string_literal()?),
                known => Name::Indexed(known),
            };
            return Some(Literal { name, value: self.string_literal()? });
        }
    }

    fn is_authority(&self, name: &Name) -> bool {
        match name {
            Name::Indexed(index) => *index == AUTHORITY,
            Name::Literal(text) => {
                let bytes = &self.bytes[text.bytes.clone()];
                let decoded = if text.is_huffman { decode(bytes) } else { None };
                decoded.as_deref().unwrap_or(bytes) == b":authority"
            }
        }
    }

    /// An integer with a prefix of `bits` bits (RFC 7541, 5.1).
    fn integer(&mut self, bits: u32) -> Option<usize> {
        let mut next = || {
            let byte = self.bytes.get(self.at).copied();
            self.at += 1;
            byte.map(usize::from)
        };
        let most = (1 << bits) - 1;
        let mut integer = next()? & most;
        if integer < most {
            return Some(integer);
        }
        for shift in (0..28).step_by(7) {
            let byte = next()?;
            integer += (byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(integer);
            }
        }
        None
    }

    fn string_literal(&mut self) -> Option<StringLiteral> {
        let is_huffman = *self.bytes.get(self.at)? >= 0x80;
        let length = self.integer(7)?;
        let bytes = self.at..self.at + length;
        self.at = bytes.end;
        (bytes.end <= self.bytes.len()).then_some(StringLiteral { is_huffman, bytes })
    }
}

/// The characters of HPACK's Huffman code, grouped by code length starting at 5 bits. Within a group, they are ordered
/// by code. Characters with longer codes are omitted, because they do not occur in an `:authority`.
const HUFFMAN: [&[u8]; 11] = [
    b"012aceiost",
    b" %-./3456789=A_bdfghlmnpru",
    b":BCDEFGHIJKLMNOPQRSTUVWYjkqvwxyz",
    b"&*,;XZ",
    b"",
    b"!\"()?",
    b"'+|",
    b"#>",
    b"\0$@[]~",
    b"^}",
    b"<`{",
];

/// Decodes Huffman-coded `bytes`; `None` if they are malformed or contain a character that is not in [`HUFFMAN`].
fn decode(bytes: &[u8]) -> Option<Vec<u8>> {
    let mut text = Vec::with_capacity(bytes.len() * 8 / 5);
    // The first code of the current length.
    let mut first = 0;
    let mut code = 0;
    let mut bits = 0;
    for at in 0..bytes.len() * 8 {
        code = code << 1 | usize::from(bytes[at / 8] >> (7 - at % 8) & 1);
        bits += 1;
        if bits < 5 {
            continue;
        }
        let characters = HUFFMAN.get(bits - 5)?;
        if let Some(character) = characters.get(code - first) {
            text.push(*character);
            first = 0;
            code = 0;
            bits = 0;
        } else {
            first = (first + characters.len()) << 1;
        }
    }
    // The last byte is padded with ones.
    (bits < 8 && code + 1 == 1 << bits).then_some(text)
}

/// Replaces a Huffman-coded value that h2 would reject with a valid one of the same number of characters and bytes.
fn replace_huffman(value: &mut [u8]) {
    /// The codes of `0`, `A`, `k` and `X`, which are 5 to 8 bits long.
    const CODES: [(u64, usize); 4] = [(0x00, 5), (0x21, 6), (0x75, 7), (0xfc, 8)];
    let Some(text) = decode(value).filter(|text| !text.is_empty()) else { return };
    let mut spare = value.len() * 8 - text.len() * 5;
    // `CODES` have at most 8 bits, so a replacement of the same length exists if the original value averages at most 8
    // bits per character. Only rare characters have longer codes.
    if Authority::try_from(&text[..]).is_ok() || spare > text.len() * 3 + 7 {
        return;
    }
    let mut pending = 0;
    let mut bits = 0;
    let mut at = 0;
    let mut put = |code: u64, length: usize| {
        pending = pending << length | code;
        bits += length;
        while bits >= 8 {
            bits -= 8;
            value[at] = (pending >> bits & 0xff) as u8;
            at += 1;
        }
    };
    for _ in &text {
        let more = spare.min(3);
        spare -= more;
        let (code, length) = CODES[more];
        put(code, length);
    }
    put((1 << spare) - 1, spare);
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::convert::Infallible;

    use ::http::{Request, Response};
    use http_body_util::Empty;
    use hyper::body::{Bytes, Incoming};
    use hyper::server::conn::http2;
    use hyper::service::service_fn;
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::super::coalesce::CorkedStream;
    use super::*;

    const TWO_ADDRESSES: &str = "10.0.0.1:2379,10.0.0.2:2379";

    /// Values that real clients send.
    const REFUSED: [&str; 5] = [
        TWO_ADDRESSES,
        "[::1]:2379,[::1]:22379",
        "%5B::1%5D:2379",
        "#initially=[http://127.0.0.1:2379;http://127.0.0.1:22379]",
        "/run/etcd.sock",
    ];

    fn huffman(text: &str) -> Vec<u8> {
        let mut bits = String::new();
        for character in text.bytes() {
            let mut first = 0;
            for (more, characters) in HUFFMAN.iter().enumerate() {
                if let Some(at) = characters.iter().position(|known| *known == character) {
                    bits += &format!("{:0width$b}", first + at, width = 5 + more);
                    break;
                }
                first = (first + characters.len()) << 1;
            }
        }
        bits += &"1".repeat(bits.len().next_multiple_of(8) - bits.len());
        (0..bits.len())
            .step_by(8)
            .map(|at| u8::from_str_radix(&bits[at..at + 8], 2).unwrap())
            .collect()
    }

    fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
        let length = u8::try_from(payload.len()).unwrap();
        [&[0, 0, length, kind, flags, 0, 0, 0, stream][..], payload].concat()
    }

    /// A HEADERS frame for `GET /` on `stream`, with the encoded field `authority`.
    fn get(stream: u8, authority: &[u8]) -> Vec<u8> {
        const END_OF_BOTH: u8 = 0x05;
        frame(HEADERS, END_OF_BOTH, stream, &[&[0x82, 0x86, 0x84][..], authority].concat())
    }

    /// A literal field that is added to the dynamic table; `name` is an index.
    fn literal(name: u8, is_huffman: bool, text: &str) -> Vec<u8> {
        let value = if is_huffman { huffman(text) } else { text.as_bytes().to_vec() };
        let length = u8::try_from(value.len()).unwrap() | u8::from(is_huffman) << 7;
        [&[0x40 | name, length][..], &value].concat()
    }

    /// Sends `requests` to a real HTTP/2 server. Returns the type of the first frame of each response.
    async fn responses(requests: &[Vec<u8>]) -> Vec<u8> {
        let (mut client, server) = tokio::io::duplex(1 << 16);
        let stream = CorkedStream::new(server);
        let service = service_fn(async |_: Request<Incoming>| {
            Ok::<_, Infallible>(Response::new(Empty::<Bytes>::new()))
        });
        let builder = http2::Builder::new(TokioExecutor::new());
        let mut connection =
            Box::pin(builder.serve_connection(TokioIo::new(stream.clone()), service));
        let serve = std::future::poll_fn(|context| stream.poll_with(connection.as_mut(), context));
        let exchange = async {
            client.write_all(PREFACE).await.unwrap();
            client.write_all(&frame(4, 0, 0, &[])).await.unwrap();
            client.write_all(&requests.concat()).await.unwrap();
            let mut responses = Vec::new();
            while responses.len() < requests.len() {
                let mut head = [0; FRAME_HEADER_BYTES];
                client.read_exact(&mut head).await.unwrap();
                client.read_exact(&mut vec![0; usize::from(head[2])]).await.unwrap();
                if head[8] > 0 {
                    responses.push(head[3]);
                }
            }
            responses
        };
        tokio::select! {
            responses = exchange => responses,
            ended = serve => panic!("{ended:?}"),
        }
    }

    /// Regression: h2 reset the streams of C++ and Python clients that have several addresses.
    #[tokio::test]
    async fn accepts_several_addresses_as_authority() {
        for is_huffman in [false, true] {
            for text in REFUSED {
                let authority = literal(1, is_huffman, text);
                // The second call refers to the dynamic table.
                let responses = responses(&[get(1, &authority), get(3, &[0xbe])]).await;
                assert_eq!(responses, [HEADERS; 2], "{text} in Huffman code: {is_huffman}");
            }
        }
    }

    #[test]
    fn decodes_huffman_example_of_rfc() {
        let example = [0xf1, 0xe3, 0xc2, 0xe5, 0xf2, 0x3a, 0x6b, 0xa0, 0xab, 0x90, 0xf4, 0xff];
        assert_eq!(decode(&example).as_deref(), Some(&b"www.example.com"[..]));
        assert_eq!(huffman("www.example.com"), example);
        assert_eq!(decode(&[0xff, 0xff]), None, "more padding than a byte");
    }

    /// The dynamic tables of both sides count decoded characters.
    #[test]
    fn replacement_is_valid_and_keeps_length() {
        for text in REFUSED {
            let mut value = huffman(text);
            replace_huffman(&mut value);
            let replaced = decode(&value).unwrap();
            assert!(Authority::try_from(&replaced[..]).is_ok(), "{text}");
            assert_eq!(replaced.len(), text.len());
        }
    }

    /// A stream that returns one prepared piece per read.
    struct Pieces(VecDeque<Vec<u8>>);

    impl AsyncRead for Pieces {
        fn poll_read(
            mut self: Pin<&mut Self>,
            _context: &mut Context<'_>,
            buffer: &mut ReadBuf<'_>,
        ) -> Poll<io::Result<()>> {
            if let Some(mut piece) = self.0.pop_front() {
                let rest = piece.split_off(piece.len().min(buffer.remaining()));
                buffer.put_slice(&piece);
                if !rest.is_empty() {
                    self.0.push_front(rest);
                }
            }
            Poll::Ready(Ok(()))
        }
    }

    fn read_all(bytes: &[u8], random: &mut fastrand::Rng) -> Vec<u8> {
        let mut pieces = VecDeque::new();
        let mut rest = bytes;
        while !rest.is_empty() {
            let (piece, behind) = rest.split_at(random.usize(1..=rest.len().min(40)));
            pieces.push_back(piece.to_vec());
            rest = behind;
        }
        let mut reader = AuthorityFilter::default();
        let mut stream = Pieces(pieces);
        let mut all = Vec::new();
        let mut context = Context::from_waker(std::task::Waker::noop());
        loop {
            let mut buffer = vec![0; random.usize(1..60)];
            let mut buffer = ReadBuf::new(&mut buffer);
            assert!(reader.poll_read(&mut stream, &mut context, &mut buffer).is_ready());
            if buffer.filled().is_empty() {
                return all;
            }
            all.extend_from_slice(buffer.filled());
        }
    }

    #[test]
    fn only_changes_rejected_authorities() {
        let seed = fastrand::u64(..);
        eprintln!("seed {seed}");
        let mut random = fastrand::Rng::with_seed(seed);
        let refused = literal(1, false, TWO_ADDRESSES);
        let accepted = literal(1, false, "[::1]:2379");
        let replaced = literal(1, false, &"_".repeat(TWO_ADDRESSES.len()));
        let user_agent = literal(58, false, TWO_ADDRESSES);
        // DATA frames are not filtered, and the last frame is incomplete.
        let talk = |authority: &[u8]| {
            let data = frame(0, 0, 1, &get(9, &refused));
            let first = get(1, &[&user_agent[..], authority].concat());
            let padded =
                frame(HEADERS, 0x2d, 5, &[&[2, 0, 0, 0, 0, 9][..], authority, &[0, 0]].concat());
            let cut = &get(7, &refused)[..20];
            [&PREFACE[..], &first, &data, &get(3, &accepted), &padded, cut].concat()
        };
        for _ in 0..300 {
            assert_eq!(read_all(&talk(&refused), &mut random), talk(&replaced));
            let http1 =
                [&b"GET / HTTP/1.1\r\nhost: "[..], TWO_ADDRESSES.as_bytes(), &talk(&refused)]
                    .concat();
            assert_eq!(read_all(&http1, &mut random), http1);
        }
    }
}
