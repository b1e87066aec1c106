//! Encryption in the format of [age](https://age-encryption.org/v1), to X25519 keys. The program `age` reads these
//! files, and `age-keygen` creates the keys. The ciphers are those of ring and x25519-dalek.
//!
//! ```text
//! age-encryption.org/v1
//! -> X25519 <ephemeral public key>      one stanza for each recipient
//! <the file key, encrypted>
//! --- <HMAC of the header>
//! <nonce: 16 bytes> <chunks of 64 KiB, each with a tag; the last one is marked>
//! ```

use std::io::{self, BufRead, Read};
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD as BASE64;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use ring::rand::{SecureRandom, SystemRandom};
use ring::{hkdf, hmac};
use x25519_dalek::{X25519_BASEPOINT_BYTES, x25519};

use crate::error::{Error, at};

const VERSION_LINE: &str = "age-encryption.org/v1\n";
const STANZA: &str = "-> X25519 ";
const CHUNK_BYTES: usize = 64 * 1024;
const TAG_BYTES: usize = 16;

/// The maximum number of bytes that are read of a header or a key file.
const TEXT_BYTES_MAX: u64 = 1 << 20;

/// A public key, `age1…`.
#[derive(Clone, Debug)]
pub(crate) struct Recipient([u8; 32]);

/// A private key, `AGE-SECRET-KEY-1…`.
pub(crate) struct Identity {
    secret: [u8; 32],
    public: [u8; 32],
}

impl Recipient {
    pub(crate) fn parse(text: &str) -> Result<Recipient, String> {
        // Refuse points of low order: every shared secret with them is zero.
        let key = decode_key(text, "age").filter(|key| x25519([1; 32], *key) != [0; 32]);
        let expected = "expected an X25519 public key of age, as `age-keygen -y FILE` prints it";
        key.map(Recipient).ok_or_else(|| expected.to_owned())
    }
}

impl Identity {
    /// Reads the keys in a file that `age-keygen` has written.
    pub(crate) fn read_all(path: &Path) -> Result<Vec<Identity>, Error> {
        let mut bytes = Vec::new();
        let file = std::fs::File::open(path).map_err(at(path))?;
        file.take(TEXT_BYTES_MAX).read_to_end(&mut bytes).map_err(at(path))?;
        let text = quorate_etcd_files::text::read(&bytes).unwrap_or_default();
        let identities: Vec<_> = text.lines().filter_map(Identity::parse).collect();
        if identities.is_empty() {
            let text = "no line has a private key of age (AGE-SECRET-KEY-1...)";
            return Err(Error::BadArgs(format!("{}: {text}", path.display())));
        }
        Ok(identities)
    }

    fn parse(text: &str) -> Option<Identity> {
        let secret = decode_key(text, "age-secret-key-")?;
        Some(Identity { secret, public: x25519(secret, X25519_BASEPOINT_BYTES) })
    }

    /// Decrypts the file key in a stanza; `None` if the stanza is for another key.
    fn file_key(&self, share: &str, body: &str) -> Option<[u8; 16]> {
        let share = BASE64.decode(share).ok()?.try_into().ok()?;
        let shared = Some(x25519(self.secret, share)).filter(|shared| *shared != [0; 32])?;
        let mut body = BASE64.decode(body).ok()?;
        let key = wrapping_key(&shared, &share, &self.public);
        let file_key = key.open_in_place(nonce(0, false), Aad::empty(), &mut body).ok()?;
        (&*file_key).try_into().ok()
    }
}

fn decode_key(text: &str, kind: &str) -> Option<[u8; 32]> {
    let (prefix, key) = bech32::decode(text.trim()).ok()?;
    key.try_into().ok().filter(|_| prefix.to_lowercase() == kind)
}

fn derive(secret: &[u8], salt: &[u8], label: &str) -> [u8; 32] {
    let mut key = [0; 32];
    let secret = hkdf::Salt::new(hkdf::HKDF_SHA256, salt).extract(secret);
    let label = [label.as_bytes()];
    let derived = secret.expand(&label, hkdf::HKDF_SHA256).and_then(|it| it.fill(&mut key));
    derived.expect("the key is as long as a hash");
    key
}

fn cipher(key: [u8; 32]) -> LessSafeKey {
    LessSafeKey::new(UnboundKey::new(&CHACHA20_POLY1305, &key).expect("the length is right"))
}

fn wrapping_key(shared: &[u8; 32], share: &[u8; 32], public: &[u8; 32]) -> LessSafeKey {
    cipher(derive(shared, &[*share, *public].concat(), "age-encryption.org/v1/X25519"))
}

fn header_key(file_key: &[u8; 16]) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, &derive(file_key, &[], "header"))
}

fn nonce(chunk: u64, is_last: bool) -> Nonce {
    let mut nonce = [0; 12];
    nonce[3..11].copy_from_slice(&chunk.to_be_bytes());
    nonce[11] = is_last.into();
    Nonce::assume_unique_for_key(nonce)
}

fn seal(key: &LessSafeKey, nonce: Nonce, data: &mut Vec<u8>) {
    key.seal_in_place_append_tag(nonce, Aad::empty(), data).expect("the data is short");
}

fn random<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    let filled = SystemRandom::new().fill(&mut bytes);
    filled.map(|()| bytes).map_err(|_| io::Error::other("the system has no random numbers"))
}

/// Encrypts one file. Its methods append the encrypted bytes to `out`.
pub(crate) struct Encryptor {
    key: LessSafeKey,
    chunks: u64,
    /// The current chunk. A full chunk is held back, because it may be the last, which is encrypted with a different
    /// nonce.
    chunk: Vec<u8>,
}

impl Encryptor {
    /// Starts a file that each of `recipients` can decrypt.
    pub(crate) fn new(recipients: &[Recipient], out: &mut Vec<u8>) -> io::Result<Encryptor> {
        let file_key: [u8; 16] = random()?;
        let mut header = VERSION_LINE.to_owned();
        for Recipient(public) in recipients {
            let ephemeral = random()?;
            let share = x25519(ephemeral, X25519_BASEPOINT_BYTES);
            let key = wrapping_key(&x25519(ephemeral, *public), &share, public);
            let mut body = file_key.to_vec();
            seal(&key, nonce(0, false), &mut body);
            header += &format!("{STANZA}{}\n{}\n", BASE64.encode(share), BASE64.encode(body));
        }
        header += "---";
        let mac = hmac::sign(&header_key(&file_key), header.as_bytes());
        let salt: [u8; 16] = random()?;
        out.extend_from_slice(format!("{header} {}\n", BASE64.encode(mac)).as_bytes());
        out.extend_from_slice(&salt);
        let key = cipher(derive(&file_key, &salt, "payload"));
        Ok(Encryptor { key, chunks: 0, chunk: Vec::new() })
    }

    pub(crate) fn update(&mut self, mut data: &[u8], out: &mut Vec<u8>) {
        while !data.is_empty() {
            if self.chunk.len() == CHUNK_BYTES {
                self.end_chunk(false, out);
            }
            let (first, rest) = data.split_at(data.len().min(CHUNK_BYTES - self.chunk.len()));
            self.chunk.extend_from_slice(first);
            data = rest;
        }
    }

    pub(crate) fn finish(mut self, out: &mut Vec<u8>) {
        self.end_chunk(true, out);
    }

    fn end_chunk(&mut self, is_last: bool, out: &mut Vec<u8>) {
        seal(&self.key, nonce(self.chunks, is_last), &mut self.chunk);
        self.chunks += 1;
        out.append(&mut self.chunk);
    }
}

/// Decrypts one file. It returns only authenticated bytes, and fails if the file is truncated.
pub(crate) struct Decryptor<R> {
    input: R,
    key: LessSafeKey,
    chunks: u64,
    chunk: io::Cursor<Vec<u8>>,
    is_finished: bool,
}

impl<R: BufRead> Decryptor<R> {
    /// Reads the header.
    pub(crate) fn new(mut input: R, identities: &[Identity]) -> io::Result<Self> {
        let mut header = String::new();
        let mut limited = (&mut input).take(TEXT_BYTES_MAX);
        let mac = loop {
            let mut line = Vec::new();
            limited.read_until(b'\n', &mut line)?;
            let line = String::from_utf8(line).ok().filter(|line| line.ends_with('\n'));
            let line = line.ok_or_else(damaged)?;
            match line.strip_prefix("--- ") {
                Some(mac) => break BASE64.decode(&mac[..mac.len() - 1]).map_err(|_| damaged())?,
                None => header += &line,
            }
        };
        let lines: Vec<_> =
            header.strip_prefix(VERSION_LINE).ok_or_else(damaged)?.lines().collect();
        let file_key = lines.windows(2).find_map(|stanza| {
            let share = stanza[0].strip_prefix(STANZA)?;
            identities.iter().find_map(|identity| identity.file_key(share, stanza[1]))
        });
        let wrong_key = "it is not encrypted to any key of --identity, or its header is damaged";
        let file_key =
            file_key.ok_or_else(|| io::Error::new(io::ErrorKind::PermissionDenied, wrong_key))?;
        header += "---";
        hmac::verify(&header_key(&file_key), header.as_bytes(), &mac).map_err(|_| damaged())?;
        let mut salt = [0; 16];
        input.read_exact(&mut salt)?;
        let key = cipher(derive(&file_key, &salt, "payload"));
        Ok(Decryptor { input, key, chunks: 0, chunk: io::Cursor::default(), is_finished: false })
    }

    fn next_chunk(&mut self) -> io::Result<()> {
        let mut chunk = Vec::with_capacity(CHUNK_BYTES + TAG_BYTES);
        (&mut self.input).take((CHUNK_BYTES + TAG_BYTES) as u64).read_to_end(&mut chunk)?;
        let is_last = self.input.fill_buf()?.is_empty();
        let opened = self.key.open_in_place(nonce(self.chunks, is_last), Aad::empty(), &mut chunk);
        let bytes = opened.map_err(|_| damaged())?.len();
        chunk.truncate(bytes);
        self.chunk = io::Cursor::new(chunk);
        self.chunks += 1;
        self.is_finished = is_last;
        Ok(())
    }
}

impl<R: BufRead> Read for Decryptor<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.chunk.fill_buf()?.is_empty() && !self.is_finished {
            self.next_chunk()?;
        }
        self.chunk.read(buffer)
    }
}

fn damaged() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "its encryption does not verify")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Made by `age-keygen` 1.1.1.
    const PUBLIC: &str = "age19uxlekrlfeuzjarkpsgvhsd86scvj6f35lcrhm8lnnv6fe3vca4q2d9qd6";
    const SECRET: &str =
        "AGE-SECRET-KEY-1HCY9SA24NA5KMKM00MEUCNVY5QUELHA52AS9TAX46VMTMZDNNZ4Q2ZK303";

    fn decrypt(file: &[u8]) -> io::Result<Vec<u8>> {
        let mut plain = Vec::new();
        Decryptor::new(file, &[Identity::parse(SECRET).unwrap()])?.read_to_end(&mut plain)?;
        Ok(plain)
    }

    fn encrypt(plain: &[u8], recipients: &[Recipient]) -> Vec<u8> {
        let mut file = Vec::new();
        let mut encryptor = Encryptor::new(recipients, &mut file).unwrap();
        plain.chunks(50_000).for_each(|piece| encryptor.update(piece, &mut file));
        encryptor.finish(&mut file);
        file
    }

    #[test]
    fn a_file_of_the_program_age_is_read() {
        let file = "YWdlLWVuY3J5cHRpb24ub3JnL3YxCi0+IFgyNTUxOSBIak9FRHgxYitjT0xkRUZkcHl0dm04cEhMeGJCN2NGcS90blM3\
                    dWJEQ2tRCk8vU0xGYVplK25iWFpuUFZxbjhqYmtJcWRyZmRMc1ZkZDR2aWR1OTBHNXcKLS0tIEQvSTEvbnI1LysxakEv\
                    TDFuRUdyekQrTVVOdEoxVTFRbk5mOE9STTFqTnMKoawGw4Bp8Bchrm2L01j9Q/mVzTpS5cZsQobgrHgiw2gqjSyDhQ";
        assert_eq!(decrypt(&BASE64.decode(file).unwrap()).unwrap(), b"hello");
    }

    #[test]
    fn all_lengths_round_trip_and_no_prefix_is_accepted() {
        let other = Recipient(x25519([7; 32], X25519_BASEPOINT_BYTES));
        let recipients = [other, Recipient::parse(PUBLIC).unwrap()];
        for bytes in [0, 1, CHUNK_BYTES - 1, CHUNK_BYTES, CHUNK_BYTES + 1, 2 * CHUNK_BYTES] {
            let plain: Vec<u8> = (0..bytes).map(|at| at as u8).collect();
            let file = encrypt(&plain, &recipients);
            assert_eq!(decrypt(&file).unwrap(), plain);
            for cut in [1, TAG_BYTES, TAG_BYTES + 1, CHUNK_BYTES + TAG_BYTES] {
                assert!(decrypt(&file[..file.len().saturating_sub(cut)]).is_err(), "{bytes} {cut}");
            }
            assert!(decrypt(&[&file[..], b"x"].concat()).is_err());
        }
        let error = decrypt(&encrypt(b"a", &recipients[..1])).unwrap_err();
        assert!(error.to_string().contains("not encrypted to any key"), "{error}");
    }

    #[test]
    fn every_altered_byte_is_detected() {
        let file = encrypt(b"hello", &[Recipient::parse(PUBLIC).unwrap()]);
        for at in 0..file.len() {
            let mut altered = file.clone();
            altered[at] ^= 1;
            assert!(decrypt(&altered).is_err(), "{at}");
        }
    }

    #[test]
    fn only_usable_public_keys_are_accepted() {
        let prefix = bech32::Hrp::parse("age").unwrap();
        let low_order = bech32::encode::<bech32::Bech32>(prefix, &[0; 32]).unwrap();
        for text in ["", SECRET, &PUBLIC[..PUBLIC.len() - 1], "ssh-ed25519 AAAA", &low_order] {
            assert!(Recipient::parse(text).is_err(), "{text}");
        }
    }
}
