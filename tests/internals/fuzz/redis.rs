//! Fuzzes the parser of the Redis protocol. The parser must terminate on any input, and must find the same commands no
//! matter how the input is split.

use bytes::BytesMut;
use quorate_redis::resp::{Bounds, Reader, Received};
use support::fuzz::fuzz;

/// The commands in `pieces`, and whether a protocol error ends the connection.
fn parse<'a>(pieces: impl Iterator<Item = &'a [u8]>) -> (Vec<Received>, bool) {
    let bounds = Bounds { command_bytes: 4096, ..Bounds::of(1024) };
    let mut reader = Reader::default();
    let mut buffer = BytesMut::new();
    let mut commands = Vec::new();
    for piece in pieces {
        buffer.extend_from_slice(piece);
        loop {
            match reader.next(&mut buffer, bounds) {
                Ok(Some(command)) => commands.push(command),
                Ok(None) => break,
                Err(_) => return (commands, true),
            }
        }
    }
    (commands, false)
}

#[test]
fn fuzz_redis_input() {
    // Almost as long as a line may be.
    let long_line = b"echo ".repeat(13_000);
    let samples: [&[u8]; 7] = [
        b"*3\r\n$3\r\nset\r\n$1\r\nk\r\n$1\r\nv\r\n*1\r\n$4\r\nping\r\n",
        b"set key \"a b\\x41\\n\" 'c\\'d'\r\nping\r\n",
        b"*2\r\n$3\r\nget\r\n$2000\r\nk\r\n",
        b"\0\n",
        b"\0\0\0\r\nping a\0b\r\n",
        // The start of a TLS handshake.
        b"\x16\x03\x01\x02\0\x01\0\x01\xfc\x03\x03\n\0\x13\x02\r\n",
        &long_line,
    ];
    fuzz(
        "redis_input",
        "--test internals fuzz_redis_input",
        &samples.map(<[u8]>::to_vec),
        |input, random| {
            let whole = parse(std::iter::once(input));
            assert!(whole.0.len() <= input.len());
            assert_eq!(parse(input.chunks(random.usize(1..8))), whole);
        },
    );
}
