//! Reads certificates, keys and revocation lists, and remembers the files, so that [`super::Reloadable`] can detect
//! changes.

use std::collections::BTreeSet;
use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use quorate_tls::{CertificateInfo, KeyError, private_key, revoked};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};

use crate::config::KeyPair;
use crate::metrics::Validity;

/// The reason why TLS cannot be set up, or why new files are not used.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// The file cannot be read.
    #[error("cannot read {path}: {source}")]
    Read {
        /// The file.
        path: PathBuf,
        /// The reason.
        #[source]
        source: io::Error,
    },
    /// The file does not have the expected content.
    #[error("{path} contains no {what}; is it the right file?")]
    Content {
        /// The file.
        path: PathBuf,
        /// The expected content.
        what: &'static str,
    },
    /// The private key is encrypted.
    #[error(
        "the private key in {path} is encrypted; decrypt it with: openssl pkey -in {path} -out NEW"
    )]
    Encrypted {
        /// The file.
        path: PathBuf,
    },
    /// The certificate does not match the key, or is not supported.
    #[error("cannot use the certificate {certificate} with the key {key}: {source}")]
    Pair {
        /// The file of the certificate.
        certificate: PathBuf,
        /// The file of the key.
        key: PathBuf,
        /// The reason.
        #[source]
        source: rustls::Error,
    },
    /// The certificates cannot be used as trusted CAs.
    #[error("cannot trust the certificates in {path}: {source}")]
    Trust {
        /// The file.
        path: PathBuf,
        /// The reason.
        #[source]
        source: rustls::Error,
    },
    /// The flags contradict each other.
    #[error("cannot set up TLS: {0}")]
    Settings(#[from] rustls::Error),
    /// A self-signed certificate cannot be created.
    #[error("cannot create a certificate in {path}: {reason}")]
    Make {
        /// The directory.
        path: PathBuf,
        /// The reason.
        reason: String,
    },
}

/// Possible locations of the system's trusted certificates. As in Go, the first existing one is used.
const SYSTEM_LISTS: [&str; 6] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/pki/tls/cacert.pem",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// Metadata that changes whenever a file is written, replaced, or gets other permissions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct FileVersion {
    file: u64,
    length: u64,
    changed: (i64, i64),
}

impl FileVersion {
    fn of(path: &Path) -> Option<FileVersion> {
        let of = |file: Metadata| FileVersion {
            file: file.ino(),
            length: file.len(),
            changed: (file.ctime(), file.ctime_nsec()),
        };
        fs::metadata(path).map(of).ok()
    }
}

/// The metadata of several files; `None` for missing ones.
pub(super) type FileVersions = Vec<(PathBuf, Option<FileVersion>)>;

/// Reads files, and remembers the metadata that each one had just before it was read.
#[derive(Debug, Default)]
pub(super) struct Files {
    read: FileVersions,
    /// For each flag that names a certificate file, its path and the certificate in it that expires first.
    pub(super) expiries: Vec<(&'static str, PathBuf, Validity)>,
}

impl Files {
    /// The current metadata of the files, if any of them has changed.
    pub(super) fn changes(&self) -> Option<FileVersions> {
        let of = |(path, _): &(PathBuf, _)| (path.clone(), FileVersion::of(path));
        let versions: FileVersions = self.read.iter().map(of).collect();
        (versions != self.read).then_some(versions)
    }

    /// Replaces the remembered metadata, as if the files had been read now.
    pub(super) fn set_versions(&mut self, versions: FileVersions) {
        self.read = versions;
    }

    fn read(&mut self, path: &Path) -> Result<Vec<u8>, TlsError> {
        self.read.push((path.to_owned(), FileVersion::of(path)));
        fs::read(path).map_err(|source| TlsError::Read { path: path.to_owned(), source })
    }

    /// The certificates in a file, at least one. `flag` is the flag that names the file.
    pub(super) fn certificates(
        &mut self,
        flag: &'static str,
        path: &Path,
    ) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        let text = self.read(path)?;
        let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&text).collect();
        let found = found.ok().filter(|all| !all.is_empty());
        let nothing = || TlsError::Content { path: path.to_owned(), what: "certificate in PEM" };
        let found = found.ok_or_else(nothing)?;
        let holders = found.iter().filter_map(|one| CertificateInfo::read(one));
        let first = holders.min_by_key(|holder| holder.not_after);
        // The system's list is not the operator's to renew, and often has expired certificates.
        let first = first.filter(|_| path != system_list());
        self.expiries.extend(first.map(|first| (flag, path.to_owned(), Validity::of(&first))));
        Ok(found)
    }

    /// A certificate chain and its private key.
    pub(super) fn pair(
        &mut self,
        flag: &'static str,
        files: &KeyPair,
    ) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), TlsError> {
        let certificates = self.certificates(flag, &files.certificate)?;
        let path = files.key.clone();
        match private_key(&self.read(&path)?) {
            Ok(key) => Ok((certificates, key)),
            Err(KeyError::Missing) => Err(TlsError::Content { path, what: "private key in PEM" }),
            Err(KeyError::Encrypted) => Err(TlsError::Encrypted { path }),
        }
    }

    /// The serial numbers in a revocation list, in DER or PEM. etcd supports DER only.
    pub(super) fn revoked(&mut self, path: &Path) -> Result<BTreeSet<Vec<u8>>, TlsError> {
        let bytes = self.read(path)?;
        let of_pem = CertificateRevocationListDer::from_pem_slice(&bytes).ok();
        let list = of_pem.as_ref().map_or(&bytes[..], |list| list.as_ref());
        let nothing = || TlsError::Content { path: path.to_owned(), what: "revocation list" };
        revoked(list).ok_or_else(nothing)
    }
}

/// The file with the system's trusted certificates.
pub(super) fn system_list() -> PathBuf {
    let named = std::env::var_os("SSL_CERT_FILE").map(PathBuf::from);
    let found = SYSTEM_LISTS.iter().map(PathBuf::from).find(|path| path.exists());
    named.or(found).unwrap_or_else(|| PathBuf::from(SYSTEM_LISTS[0]))
}
