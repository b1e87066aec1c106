//! Encrypted backups: files of [age](https://age-encryption.org/v1) for X25519 keys, which `age-keygen` creates.
//!
//! The crate `age` does the work. This module adds our error texts, and checks the input that the crate would not
//! survive: a header without an end, and a public key of low order.

#![expect(
    deprecated,
    reason = "the crate prefers post-quantum keys, but X25519 is age-keygen's default"
)]

use std::io::{self, BufRead, Read, Write};
use std::path::Path;

use age::stream::StreamWriter;
pub(crate) use age::x25519::Identity;
use age::{DecryptError, Decryptor, Encryptor};

use crate::error::{Error, at};

/// The rest of a longer key file is ignored.
const KEY_FILE_BYTES_MAX: u64 = 1 << 20;

/// A longer header counts as damage. The crate parses a header again after each line, so the time grows quadratically.
const HEADER_BYTES_MAX: u64 = 64 * 1024;

/// Each recipient takes 98 bytes of the header.
const RECIPIENTS_MAX: usize = 600;

/// The points of low order. Every shared secret with them is zero, at which the crate panics.
const LOW_ORDER: [&str; 5] = [
    "age1qqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqq5cu47z",
    "age1qyqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqj7vrya",
    "age1anlllllllllllllllllllllllllllllllllllllllllllllllals4n2t7m",
    "age1ur4h5lpmgxu2u9jku0a0r87ydtdqnr0tnsetrlvxvgz3vh6fhqqqzyt4v9",
    "age1t7wft09r2zxzfvwsk92eeql0tvzyghxytqwgapkcyf8dm5ylz9ts6wm9s8",
];

/// A public key, `age1…`.
#[derive(Clone, Debug)]
pub(crate) struct Recipient(age::x25519::Recipient);

impl Recipient {
    pub(crate) fn parse(text: &str) -> Result<Recipient, String> {
        let parse = |text: &str| text.trim().to_lowercase().parse::<age::x25519::Recipient>().ok();
        let key =
            parse(text).filter(|key| !LOW_ORDER.iter().any(|it| parse(it).as_ref() == Some(key)));
        let expected = "expected an X25519 public key of age, as `age-keygen -y FILE` prints it";
        key.map(Recipient).ok_or_else(|| expected.to_owned())
    }
}

/// Reads the private keys in a file that `age-keygen` has written.
pub(crate) fn read_identities(path: &Path) -> Result<Vec<Identity>, Error> {
    let mut bytes = Vec::new();
    let file = std::fs::File::open(path).map_err(at(path))?;
    file.take(KEY_FILE_BYTES_MAX).read_to_end(&mut bytes).map_err(at(path))?;
    let invalid = |text: &str| Error::BadArgs(format!("{}: {text}", path.display()));
    let text = quorate_etcd_files::text::read(&bytes).map_err(|it| invalid(&it.to_string()))?;
    let identities: Vec<_> = text.lines().flat_map(|it| it.trim().to_uppercase().parse()).collect();
    if identities.is_empty() {
        return Err(invalid("no line has a private key of age (AGE-SECRET-KEY-1...)"));
    }
    Ok(identities)
}

/// Starts a file that each of `recipients` can decrypt.
pub(crate) fn encrypt<W: Write>(recipients: &[Recipient], out: W) -> io::Result<StreamWriter<W>> {
    if recipients.len() > RECIPIENTS_MAX {
        return Err(io::Error::other(format!("--encrypt-to takes at most {RECIPIENTS_MAX} keys")));
    }
    let encryptor = Encryptor::with_recipients(recipients.iter().map(|it| &it.0 as _));
    encryptor.map_err(io::Error::other)?.wrap_output(out)
}

/// Decrypts a file. The reader returns only authenticated bytes, and fails if the file is truncated.
pub(crate) fn decrypt<R: BufRead>(
    mut input: R,
    identities: &[Identity],
) -> io::Result<impl Read + use<R>> {
    let damaged = || io::Error::new(io::ErrorKind::InvalidData, "its encryption does not verify");
    let mut start = Vec::new();
    input.by_ref().take(HEADER_BYTES_MAX).read_to_end(&mut start)?;
    // The crate does not limit the header, so check first that it ends in time.
    Decryptor::new_buffered(&start[..]).map_err(|_| damaged())?;
    let decryptor = Decryptor::new_buffered(io::Cursor::new(start).chain(input));
    let keys = identities.iter().map(|identity| identity as _);
    decryptor.and_then(|it| it.decrypt(keys)).map_err(|error| match error {
        DecryptError::NoMatchingKeys => io::Error::new(
            io::ErrorKind::PermissionDenied,
            "it is not encrypted to any key of --identity, or its header is damaged",
        ),
        _ => damaged(),
    })
}

#[cfg(test)]
mod tests {
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD_NO_PAD as BASE64;

    use super::*;
    use crate::backup::store::is_damage;

    const CHUNK_BYTES: usize = 64 * 1024;
    const TAG_BYTES: usize = 16;

    /// Made by `age-keygen` 1.1.1.
    const PUBLIC: &str = "age19uxlekrlfeuzjarkpsgvhsd86scvj6f35lcrhm8lnnv6fe3vca4q2d9qd6";
    const SECRET: &str =
        "AGE-SECRET-KEY-1HCY9SA24NA5KMKM00MEUCNVY5QUELHA52AS9TAX46VMTMZDNNZ4Q2ZK303";

    fn decrypt(file: &[u8]) -> io::Result<Vec<u8>> {
        let mut plain = Vec::new();
        super::decrypt(file, &[SECRET.parse().unwrap()])?.read_to_end(&mut plain)?;
        Ok(plain)
    }

    fn encrypt(plain: &[u8], recipients: &[Recipient]) -> Vec<u8> {
        let mut writer = super::encrypt(recipients, Vec::new()).unwrap();
        writer.write_all(plain).unwrap();
        writer.finish().unwrap()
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
        let other = Recipient(Identity::generate().to_public());
        let recipients = [other, Recipient::parse(PUBLIC).unwrap()];
        for bytes in [0, 1, CHUNK_BYTES - 1, CHUNK_BYTES, CHUNK_BYTES + 1, 2 * CHUNK_BYTES] {
            let plain: Vec<u8> = (0..bytes).map(|at| at as u8).collect();
            let file = encrypt(&plain, &recipients);
            assert_eq!(decrypt(&file).unwrap(), plain);
            for cut in [1, TAG_BYTES, TAG_BYTES + 1, CHUNK_BYTES + TAG_BYTES] {
                let error = decrypt(&file[..file.len().saturating_sub(cut)]).unwrap_err();
                assert!(is_damage(&error), "{bytes} {cut}: {error}");
            }
            assert!(is_damage(&decrypt(&[&file[..], b"x"].concat()).unwrap_err()));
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
    fn header_without_an_end_is_damage() {
        let endless = b"age-encryption.org/v1\n-> ".chain(io::repeat(b'a'));
        let error = super::decrypt(io::BufReader::new(endless), &[]).err().unwrap();
        assert!(is_damage(&error), "{error}");
    }

    #[test]
    fn key_file_that_cannot_be_decoded_is_refused_with_its_line() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let utf16 = format!("\u{feff}# key\r\n{SECRET}\r\n");
        std::fs::write(&file, Vec::from_iter(utf16.encode_utf16().flat_map(u16::to_le_bytes)))
            .unwrap();
        assert_eq!(read_identities(file.path()).unwrap().len(), 1);
        std::fs::write(&file, [SECRET.as_bytes(), b"\n# \xfc\n"].concat()).unwrap();
        let error = read_identities(file.path()).err().unwrap().to_string();
        assert!(error.contains("line 2"), "{error}");
    }

    #[test]
    fn only_usable_public_keys_are_accepted() {
        // The point 1 again: not reduced, and with the unused bit.
        let disguised = "age1amlllllllllllllllllllllllllllllllllllllllllllllllllsam3fc4";
        for text in LOW_ORDER.into_iter().chain([disguised]) {
            assert!(text.parse::<age::x25519::Recipient>().is_ok(), "{text}");
            assert!(Recipient::parse(text).is_err(), "{text}");
        }
        for text in ["", SECRET, &PUBLIC[..PUBLIC.len() - 1], "ssh-ed25519 AAAA"] {
            assert!(Recipient::parse(text).is_err(), "{text}");
        }
    }
}
