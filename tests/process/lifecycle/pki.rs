//! The certificates of members and services. Each holder has a directory with `ca.crt`, `tls.crt` and `tls.key`.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_client::Tls;
use support::certificates::Authority;

/// The common names. All but the first are users.
pub(super) const HOLDERS: [&str; 3] = ["member", "root", "app"];

/// Replaces the CAs that all holders trust.
pub(super) fn trust(home: &Path, authorities: &[&Authority]) {
    let bundle: Vec<u8> =
        authorities.iter().flat_map(|ca| fs::read(ca.file("ca.pem")).unwrap()).collect();
    for holder in HOLDERS {
        install(&directory(home, holder).join("ca.crt"), &bundle);
    }
}

/// Replaces the certificates and keys of `holders`.
pub(super) fn issue(home: &Path, ca: &Authority, holders: &[&str], lifetime: Option<Duration>) {
    for holder in holders {
        ca.issue_for(holder, lifetime);
        for suffix in ["key", "crt"] {
            let content = fs::read(ca.file(&format!("{holder}.{suffix}"))).unwrap();
            install(&directory(home, holder).join(format!("tls.{suffix}")), &content);
        }
    }
}

pub(super) fn directory(home: &Path, holder: &str) -> PathBuf {
    home.join("certs").join(holder)
}

/// The client settings for a holder's directory.
pub(super) fn tls(directory: &Path) -> Tls {
    let file = |name| directory.join(name);
    Tls::new().ca_file(file("ca.crt")).identity_files(file("tls.crt"), file("tls.key"))
}

fn install(path: &Path, content: &[u8]) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    let incomplete = path.with_extension("part");
    fs::write(&incomplete, content).unwrap();
    fs::rename(incomplete, path).unwrap();
}
