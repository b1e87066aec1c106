//! Short hashes that identify requests and tables.

use sha2::{Digest as _, Sha256};

/// The first bytes of a SHA-256 hash.
pub(crate) type Digest = [u8; 16];

/// Hashes each part with its length, so that `["ab", "c"]` and `["a", "bc"]` differ.
pub(crate) fn digest(parts: &[&[u8]]) -> Digest {
    let mut hasher = Sha256::new();
    for part in parts {
        hasher.update((part.len() as u64).to_be_bytes());
        hasher.update(part);
    }
    let mut digest = Digest::default();
    digest.copy_from_slice(&hasher.finalize()[..16]);
    digest
}
