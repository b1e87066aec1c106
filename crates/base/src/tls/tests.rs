//! Handshakes in memory between members with various flags and certificate files.

use std::path::Path;
use std::sync::Arc;

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose,
    RevokedCertParams, SerialNumber, date_time_ymd,
};
use rustls::pki_types::ServerName;
use rustls::{ClientConnection, ConnectionCommon, ServerConnection, SideData};
use tempfile::TempDir;

use super::{CertificateInfo, Tls, TlsError, revoked};
use crate::config::Config;
use crate::fuzz::fuzz;
use crate::metrics::{Gauges, Metrics};

/// A CA and a directory with its files: `ca.pem` and the certificates it has issued.
struct Authority {
    folder: TempDir,
    authority: Issuer<'static, KeyPair>,
}

fn parameters(name: &str) -> CertificateParams {
    let hosts = vec!["localhost".to_owned(), "*.example.com".to_owned(), "127.0.0.1".to_owned()];
    let mut parameters = CertificateParams::new(hosts).unwrap();
    parameters.distinguished_name.push(DnType::CommonName, name);
    parameters
}

impl Authority {
    fn new() -> Authority {
        let folder = tempfile::tempdir().unwrap();
        let key = KeyPair::generate().unwrap();
        let mut parameters = parameters("authority");
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let certificate = parameters.self_signed(&key).unwrap();
        std::fs::write(folder.path().join("ca.pem"), certificate.pem()).unwrap();
        std::fs::write(folder.path().join("ca.key"), key.serialize_pem()).unwrap();
        Authority { folder, authority: Issuer::new(parameters, key) }
    }

    /// Writes `<name>.pem` and `<name>.key`, and returns the certificate.
    fn issue(&self, name: &str, serial: u8) -> Vec<u8> {
        self.issue_for(name, serial, &[])
    }

    /// Like [`Authority::issue`], with extended key usages.
    fn issue_for(&self, name: &str, serial: u8, usages: &[ExtendedKeyUsagePurpose]) -> Vec<u8> {
        let key = KeyPair::generate().unwrap();
        let mut parameters = parameters(name);
        parameters.serial_number = Some(SerialNumber::from_slice(&[serial]));
        parameters.extended_key_usages = usages.to_vec();
        let certificate = parameters.signed_by(&key, &self.authority).unwrap();
        std::fs::write(self.path().join(format!("{name}.pem")), certificate.pem()).unwrap();
        std::fs::write(self.path().join(format!("{name}.key")), key.serialize_pem()).unwrap();
        certificate.der().to_vec()
    }

    /// Writes `crl.der`.
    fn revoke(&self, serial: u8) -> Vec<u8> {
        let revoked = RevokedCertParams {
            serial_number: SerialNumber::from_slice(&[serial]),
            revocation_time: date_time_ymd(2025, 1, 1),
            reason_code: None,
            invalidity_date: None,
        };
        let list = CertificateRevocationListParams {
            this_update: date_time_ymd(2025, 1, 1),
            next_update: date_time_ymd(2025, 1, 2),
            crl_number: SerialNumber::from_slice(&[1]),
            issuing_distribution_point: None,
            revoked_certs: vec![revoked],
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let list = list.signed_by(&self.authority).unwrap().der().to_vec();
        std::fs::write(self.path().join("crl.der"), &list).unwrap();
        list
    }

    fn path(&self) -> &Path {
        self.folder.path()
    }

    /// Opens the TLS configuration for `flags`, in which `@` is the directory.
    fn open(&self, flags: &str) -> Result<(Tls, Arc<Metrics>), TlsError> {
        let folder = self.path().to_str().unwrap();
        let data = format!("--data-dir={folder}/data");
        let flags = flags.replace('@', &format!("{folder}/"));
        let flags = flags.split_whitespace().map(str::to_owned);
        let members = "--initial-cluster=default=https://m1.example.com:2380".to_owned();
        let flags = [data, members].into_iter().chain(flags);
        let config = Config::from_env(flags, [("", ""); 0], |_| unreachable!("no --config-file"));
        let config = config.unwrap().config;
        let metrics = Arc::new(Metrics::default());
        Ok((Tls::open(&config, &metrics)?, metrics))
    }
}

fn pass<A: SideData, B: SideData>(from: &mut ConnectionCommon<A>, to: &mut ConnectionCommon<B>) {
    let mut bytes = Vec::new();
    while from.wants_write() {
        from.write_tls(&mut bytes).unwrap();
    }
    let mut rest = &bytes[..];
    while !rest.is_empty() {
        to.read_tls(&mut rest).unwrap();
    }
}

/// Connects the member `from` to the member `to`.
fn call(from: &Tls, to: &Tls) -> Result<(), String> {
    let host = ServerName::try_from("localhost").unwrap();
    let calls = from.calls.as_ref().expect("it calls by TLS").get();
    let port = to.peers.as_ref().expect("it has a certificate").get();
    let mut client = ClientConnection::new(calls, host).unwrap();
    let mut server = ServerConnection::new(port).unwrap();
    for _ in 0..4 {
        pass(&mut client, &mut server);
        server.process_new_packets().map_err(|error| format!("server: {error}"))?;
        pass(&mut server, &mut client);
        client.process_new_packets().map_err(|error| format!("client: {error}"))?;
    }
    assert!(!client.is_handshaking() && !server.is_handshaking());
    Ok(())
}

const ONE: &str =
    "--peer-cert-file=@one.pem --peer-key-file=@one.key --peer-trusted-ca-file=@ca.pem";
const TWO: &str =
    "--peer-cert-file=@two.pem --peer-key-file=@two.key --peer-trusted-ca-file=@ca.pem";

#[test]
fn handshakes_follow_the_flags() {
    let ca = Authority::new();
    ca.issue("one", 1);
    ca.issue("two", 2);
    ca.revoke(2);
    let two = ca.open(TWO).unwrap().0;
    for (flags, refusal) in [
        ("", ""),
        ("--tls-min-version=TLS1.3", ""),
        ("--tls-max-version=TLS1.2", ""),
        ("--cipher-suites=TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305 --tls-max-version=TLS1.2", ""),
        (
            "--cipher-suites=TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256 --tls-max-version=TLS1.2",
            "server",
        ),
        ("--peer-cert-allowed-cn=three,two", ""),
        ("--peer-cert-allowed-cn=three", "client certificate authentication failed"),
        ("--peer-cert-allowed-hostname=a.example.com", ""),
        ("--peer-cert-allowed-hostname=example.org", "client certificate authentication failed"),
        ("--peer-crl-file=@crl.der", "serial 02 revoked"),
    ] {
        let one = ca.open(&format!("{ONE} {flags}")).unwrap().0;
        let called = call(&two, &one);
        assert_eq!(called.is_ok(), refusal.is_empty(), "{flags}: {called:?}");
        let error = called.err().unwrap_or_default();
        assert!(error.contains(refusal), "{flags}: {error}");
    }
    let anonymous = ca.open("--peer-trusted-ca-file=@ca.pem").unwrap().0;
    call(&anonymous, &two).expect_err("it has no certificate");
    let other_ca = Authority::new();
    other_ca.issue("one", 1);
    call(&other_ca.open(ONE).unwrap().0, &two).expect_err("another authority has issued it");
}

/// Regression: any client certificate was accepted on the peer port, which gave the client full access.
#[test]
fn client_certificates_are_refused_on_the_port_for_members() {
    use ExtendedKeyUsagePurpose::{Any, ClientAuth, ServerAuth};
    let ca = Authority::new();
    ca.issue("one", 1);
    ca.issue_for("ann", 2, &[ClientAuth]);
    // The certificate `member` has both usages, like those of kubeadm. The certificate `plain` has none, like those of
    // plain openssl.
    ca.issue_for("member", 3, &[ServerAuth, ClientAuth]);
    ca.issue("plain", 4);
    ca.issue_for("any", 5, &[Any]);
    let connects_with = |name: &str, flags: &str| {
        let own = format!("--peer-client-cert-file=@{name}.pem --peer-client-key-file=@{name}.key");
        let from = ca.open(&format!("{ONE} {own}")).unwrap().0;
        call(&from, &ca.open(&format!("{ONE} {flags}")).unwrap().0)
    };
    for name in ["member", "plain", "any"] {
        connects_with(name, "").unwrap();
    }
    let error = connects_with("ann", "").unwrap_err();
    assert!(error.contains("lacks the extended key usage serverAuth"), "{error}");
    // Members may use separate, client-only certificates for outgoing connections if flags list the allowed names.
    connects_with("ann", "--peer-cert-allowed-cn=ann,one").unwrap();
    connects_with("ann", "--peer-cert-allowed-hostname=localhost").unwrap();
    let own = "--peer-client-cert-file=@ann.pem --peer-client-key-file=@ann.key";
    connects_with("ann", own).expect_err("other clients have such a certificate, too");

    // Regression: `openssl x509 -req` gives clients no usage, which let them in.
    let elsewhere = "--initial-cluster=default=https://m1.example.org:2380";
    connects_with("member", elsewhere).unwrap();
    for name in ["plain", "any"] {
        let error = connects_with(name, elsewhere).unwrap_err();
        assert!(error.contains("is valid for no member's host"), "{error}");
        connects_with(name, &format!("{elsewhere} --peer-cert-allowed-cn={name},one")).unwrap();
    }
    let port = ca.open(&format!("{ONE} {elsewhere}")).unwrap().0;
    port.member_hosts.follow(|| vec!["added.example.com".to_owned()]);
    call(&ca.open(ONE).unwrap().0, &port).unwrap();
}

/// `openssl req -x509` creates CA certificates, and many etcd clusters use one as their server certificate.
#[test]
fn trusted_ca_certificate_is_accepted_as_server_certificate() {
    let ca = Authority::new();
    let own = "--peer-cert-file=@ca.pem --peer-key-file=@ca.key --peer-trusted-ca-file=@ca.pem";
    let own = ca.open(own).unwrap().0;
    call(&own, &own).unwrap();
    let other = Authority::new();
    let flags = "--peer-cert-file=@ca.pem --peer-key-file=@ca.key --peer-trusted-ca-file=@ca.pem";
    call(&other.open(flags).unwrap().0, &own).expect_err("it is an authority, but not trusted");
}

#[test]
fn self_signed_certificates_are_reused() {
    let ca = Authority::new();
    let flags = "--auto-tls --peer-auto-tls --peer-client-cert-auth";
    let (first, _) = ca.open(flags).unwrap();
    call(&first, &first).unwrap();
    let certificate = ca.path().join("data/fixtures/peer/cert.pem");
    let before = std::fs::read(&certificate).unwrap();
    ca.open(flags).unwrap();
    assert_eq!(std::fs::read(&certificate).unwrap(), before);
    std::fs::remove_file(ca.path().join("data/fixtures/peer/key.pem")).unwrap();
    ca.open(flags).unwrap();
    assert_ne!(std::fs::read(&certificate).unwrap(), before, "its key was lost");
}

#[test]
fn invalid_new_certificate_is_ignored() {
    let ca = Authority::new();
    ca.issue("one", 1);
    ca.issue("two", 2);
    let (one, metrics) = ca.open(&format!("{ONE} --peer-cert-allowed-cn=one,new")).unwrap();
    let has_line =
        |line: &str| metrics.render(&Gauges::default()).lines().any(|found| found == line);
    let look = || {
        one.peers.iter().for_each(|it| it.reload_if_changed());
        one.calls.iter().for_each(|it| it.reload_if_changed());
    };
    let port = one.peers.as_ref().unwrap().get();
    look();
    assert!(Arc::ptr_eq(&port, &one.peers.as_ref().unwrap().get()), "nothing has changed");
    // A certificate with a key that does not match it.
    std::fs::copy(ca.path().join("two.pem"), ca.path().join("one.pem")).unwrap();
    look();
    look();
    assert!(Arc::ptr_eq(&port, &one.peers.as_ref().unwrap().get()));
    assert!(has_line("quorate_certificate_reload_failures_total 2"), "one for each direction");
    call(&one, &one).unwrap();
    ca.issue("new", 3);
    for kind in ["pem", "key"] {
        let [new, old] = ["new", "one"].map(|name| ca.path().join(format!("{name}.{kind}")));
        std::fs::copy(new, old).unwrap();
    }
    look();
    assert!(!Arc::ptr_eq(&port, &one.peers.as_ref().unwrap().get()));
    call(&one, &one).unwrap();
}

#[test]
fn unusable_files_are_named() {
    let ca = Authority::new();
    ca.issue("one", 1);
    ca.issue("two", 2);
    for (flags, text) in [
        ("--cert-file=@no.pem --key-file=@one.key", "no.pem: No such file"),
        ("--cert-file=@one.key --key-file=@one.key", "one.key contains no certificate in PEM"),
        ("--cert-file=@one.pem --key-file=@one.pem", "one.pem contains no private key in PEM"),
        ("--cert-file=@one.pem --key-file=@two.key", "with the key"),
        (
            "--cert-file=@one.pem --key-file=@one.key --trusted-ca-file=@ca.pem \
             --client-crl-file=@one.pem",
            "one.pem contains no revocation list",
        ),
    ] {
        let error = ca.open(flags).err().expect(flags).to_string();
        assert!(error.contains(text), "{flags}: {error}");
    }
}

#[test]
fn certificate_is_decoded() {
    let ca = Authority::new();
    let holder = CertificateInfo::read(&ca.issue("client", 0x7f)).unwrap();
    assert_eq!((&*holder.common_name, &holder.serial[..]), ("client", &[0x7f][..]));
    assert_eq!(holder.dns_names, ["localhost", "*.example.com"]);
    assert_eq!(holder.addresses, ["127.0.0.1".parse::<std::net::IpAddr>().unwrap()]);
    // rcgen's default, 4096-01-01.
    assert_eq!(holder.not_after, 67_090_118_400);
    let list = ca.revoke(0x7f);
    assert!(revoked(&list).unwrap().contains(&holder.serial));
}

/// Clients can send arbitrary certificates.
#[test]
fn fuzz_fields_of_certificates() {
    let ca = Authority::new();
    let samples = [ca.issue("client", 1), ca.revoke(1)];
    fuzz("certificates", "--lib fuzz_fields_of_certificates", &samples, |input, _| {
        CertificateInfo::read(input);
        revoked(input);
    });
}
