//! The self-signed certificates of `--auto-tls` and `--peer-auto-tls`.
//!
//! As in etcd, the certificates are stored under `fixtures/` in the data directory, and are reused after a restart. A
//! certificate is replaced if it has expired or cannot be used.

use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;
use std::time::Duration;

use quorate_tasks::clock;
use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, KeyUsagePurpose};

use super::files::{Files, TlsError};
use crate::config::{KeyPair, Url};
use crate::data_dir::DataDirError;

/// The maximum effective `--self-signed-cert-validity`.
const SELF_SIGNED_YEARS_MAX: u32 = 100;

const YEAR: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// Returns the certificate in `folder`. If there is none, creates a certificate for the hosts of `urls` that is valid
/// for `years`.
pub(super) fn certificate(folder: &Path, urls: &[Url], years: u32) -> Result<KeyPair, TlsError> {
    let pair = KeyPair { certificate: folder.join("cert.pem"), key: folder.join("key.pem") };
    if !is_valid(&pair) {
        let failed = |reason: String| TlsError::Make { path: folder.to_owned(), reason };
        let (certificate, key) = make(urls, years).map_err(|error| failed(error.to_string()))?;
        // This is the first write to the data directory, so it needs that directory's advice.
        write(folder, &pair, &certificate, &key).map_err(|source| {
            failed(DataDirError::Io { path: folder.to_owned(), source }.to_string())
        })?;
        tracing::warn!(path = %folder.display(), years, "automatically generate certificates");
    }
    Ok(pair)
}

fn is_valid(pair: &KeyPair) -> bool {
    let mut files = Files::default();
    let Ok((certificates, key)) = files.pair("", pair) else { return false };
    let now = i64::try_from(clock::unix_ms() / 1000).unwrap_or(i64::MAX);
    let is_current = files.expiries.iter().all(|(_, _, validity)| validity.end > now);
    is_current && quorate_tls::certified(certificates, key).is_ok()
}

fn make(urls: &[Url], years: u32) -> Result<(String, String), rcgen::Error> {
    let mut hosts: Vec<String> = urls.iter().map(|url| url.host().to_owned()).collect();
    hosts.dedup();
    let mut parameters = CertificateParams::new(hosts)?;
    parameters.distinguished_name = rcgen::DistinguishedName::new();
    parameters.distinguished_name.push(DnType::OrganizationName, "etcd");
    parameters.not_before =
        rcgen::date_time_ymd(1970, 1, 1) + Duration::from_millis(clock::unix_ms());
    parameters.not_after = parameters.not_before + YEAR * years.min(SELF_SIGNED_YEARS_MAX);
    parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    parameters.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    // With P-384, a handshake takes three times as much CPU.
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    Ok((parameters.self_signed(&key)?.pem(), key.serialize_pem()))
}

/// Writes the key first, so that there is never a certificate without its key.
fn write(folder: &Path, pair: &KeyPair, certificate: &str, key: &str) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    for (path, text) in [(&pair.key, key), (&pair.certificate, certificate)] {
        // Create a new file, because the old one may have the wrong permissions.
        match fs::remove_file(path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path);
        file?.write_all(text.as_bytes())?;
    }
    Ok(())
}
