//! Tests certificates that each differ from a valid certificate in a single aspect, and runs handshakes in memory.

use std::sync::Arc;
use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, DnValue,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose, SigningKey, date_time_ymd,
};
use rustls::SideData;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{ClientConfig, ClientConnection, ConnectionCommon, ServerConfig, ServerConnection};
use x509_cert::der::asn1::{AnyRef, BitStringRef};
use x509_cert::der::{Decode, Encode, Reader, SliceReader};

use super::*;

/// 2030-01-01.
const NOW: UnixTime = UnixTime::since_unix_epoch(Duration::from_secs(1_893_456_000));

type Edit = fn(&mut CertificateParams);

fn parameters(name: &str) -> CertificateParams {
    let mut parameters = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
    parameters.distinguished_name.push(DnType::CommonName, name);
    parameters
}

/// A CA whose parameters are changed by `edit`, and its certificate.
fn authority(edit: Edit) -> (CertificateDer<'static>, Issuer<'static, KeyPair>) {
    let key = KeyPair::generate().unwrap();
    let mut parameters = parameters("authority");
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    edit(&mut parameters);
    let certificate = parameters.self_signed(&key).unwrap();
    (certificate.der().clone(), Issuer::new(parameters, key))
}

fn issued(edit: Edit, by: &Issuer<'_, KeyPair>) -> (CertificateDer<'static>, KeyPair) {
    let key = KeyPair::generate().unwrap();
    let mut parameters = parameters("leaf");
    edit(&mut parameters);
    (parameters.signed_by(&key, by).unwrap().der().clone(), key)
}

fn trusting(certificates: &[&CertificateDer<'static>]) -> Authorities {
    let mut authorities = Authorities::default();
    certificates.iter().for_each(|one| authorities.add((*one).clone()).unwrap());
    authorities
}

fn verify(
    trusted: &CertificateDer<'static>,
    leaf: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
) -> Result<(), String> {
    let verdict = trusting(&[trusted]).verify(leaf, intermediates, Purpose::Client, NOW);
    verdict.map_err(|error| error.to_string())
}

/// The certificate with edited fields, signed again with `key`.
fn edited(
    certificate: &CertificateDer<'_>,
    key: &KeyPair,
    edit: impl Fn(&mut Vec<Vec<u8>>),
) -> CertificateDer<'static> {
    let sequence = |parts: &[Vec<u8>]| {
        let parts = parts.concat();
        let header = match parts.len() {
            short @ 0..128 => vec![0x30, short as u8],
            medium @ 128..256 => vec![0x30, 0x81, medium as u8],
            long => [vec![0x30, 0x82], (long as u16).to_be_bytes().to_vec()].concat(),
        };
        [header, parts].concat()
    };
    let mut reader = SliceReader::new(certificate).unwrap();
    let (body, algorithm) = reader
        .sequence(|parts| {
            let body = AnyRef::decode(parts)?;
            let algorithm = AnyRef::decode(parts)?;
            BitStringRef::decode(parts)?;
            Ok::<_, x509_cert::der::Error>((body.to_der()?, algorithm.to_der()?))
        })
        .unwrap();
    let mut reader = SliceReader::new(&body).unwrap();
    let mut fields = reader
        .sequence(|fields| {
            let mut all = Vec::new();
            while !fields.is_finished() {
                all.push(AnyRef::decode(fields)?.to_der()?);
            }
            Ok::<_, x509_cert::der::Error>(all)
        })
        .unwrap();
    edit(&mut fields);
    let body = sequence(&fields);
    let signature = key.sign(&body).unwrap();
    let signature = BitStringRef::from_bytes(&signature).unwrap().to_der().unwrap();
    sequence(&[body, algorithm, signature]).into()
}

/// Removes version and extensions.
fn as_version_1(fields: &mut Vec<Vec<u8>>) {
    fields.remove(0);
    fields.pop();
}

#[test]
fn trusted_certificate_must_be_valid_itself() {
    let refusals: [(Edit, &str); 8] = [
        (|_| {}, ""),
        (
            |it| it.not_after = date_time_ymd(2029, 12, 31),
            "the trusted certificate that signed it has expired",
        ),
        (|it| it.not_before = date_time_ymd(2031, 1, 1), "signed it is not valid yet"),
        (|it| it.key_usages = vec![KeyUsagePurpose::DigitalSignature], "may not sign certificates"),
        (|it| it.is_ca = IsCa::ExplicitNoCa, "may not sign certificates"),
        (
            |it| it.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth],
            "is for another purpose",
        ),
        (|it| it.extended_key_usages = vec![ExtendedKeyUsagePurpose::Any], ""),
        (|it| it.key_usages = Vec::new(), ""),
    ];
    for (edit, refusal) in refusals {
        let (trusted, issuer) = authority(edit);
        let verdict = verify(&trusted, &issued(|_| {}, &issuer).0, &[]);
        assert_eq!(verdict.is_ok(), refusal.is_empty(), "{verdict:?}, not {refusal:?}");
        assert!(verdict.err().unwrap_or_default().contains(refusal), "{refusal}");
        // The same applies to intermediate certificates.
        let (trusted, root) = authority(|_| {});
        let key = KeyPair::generate().unwrap();
        let mut parameters = parameters("between");
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        edit(&mut parameters);
        let between = parameters.signed_by(&key, &root).unwrap().der().clone();
        let (leaf, _) = issued(|_| {}, &Issuer::new(parameters, key));
        assert!(verify(&trusted, &leaf, &[]).is_err(), "a link is missing");
        let verdict = verify(&trusted, &leaf, &[between]);
        assert_eq!(verdict.is_ok(), refusal.is_empty(), "between: {verdict:?}, not {refusal:?}");
    }
}

#[test]
fn renewed_authority_is_used_instead_of_the_expired_one() {
    let (_, issuer) = authority(|_| {});
    let key = issuer.key();
    let mut parameters = parameters("authority");
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let new = parameters.self_signed(key).unwrap().der().clone();
    parameters.not_after = date_time_ymd(2021, 1, 1);
    let old = parameters.self_signed(key).unwrap().der().clone();
    let leaf = issued(|_| {}, &issuer).0;
    for order in [[&old, &new], [&new, &old]] {
        trusting(&order).verify(&leaf, &[], Purpose::Client, NOW).unwrap();
    }
    trusting(&[&old]).verify(&leaf, &[], Purpose::Client, NOW).unwrap_err();
}

#[test]
fn purpose_and_validity_are_checked() {
    let (trusted, issuer) = authority(|_| {});
    let cases: [(Edit, bool); 7] = [
        (|_| {}, true),
        (|it| it.not_after = date_time_ymd(2029, 12, 31), false),
        (|it| it.not_before = date_time_ymd(2031, 1, 1), false),
        (|it| it.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth], false),
        (|it| it.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth], true),
        (|it| it.extended_key_usages = vec![ExtendedKeyUsagePurpose::Any], true),
        // Go accepts a CA certificate as a client certificate.
        (|it| it.is_ca = IsCa::Ca(BasicConstraints::Unconstrained), true),
    ];
    for (number, (edit, is_good)) in cases.into_iter().enumerate() {
        let (leaf, _) = issued(edit, &issuer);
        let verdict = verify(&trusted, &leaf, &[]);
        assert_eq!(verdict.is_ok(), is_good, "case {number}: {verdict:?}");
        assert_eq!(verify(&leaf, &leaf, &[]).is_ok(), is_good, "case {number}, trusted itself");
        let other = authority(|_| {}).0;
        assert!(verify(&other, &leaf, &[]).is_err(), "case {number}, signed by another key");
    }
}

/// Members connect to each other, so a member's certificate must be valid both for a client and for a server.
#[test]
fn missing_purpose_is_named() {
    let (trusted, issuer) = authority(|_| {});
    let (leaf, _) =
        issued(|it| it.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth], &issuer);
    assert!(Purpose::Server.is_allowed_by(&leaf) && !Purpose::Client.is_allowed_by(&leaf));
    let expected = "invalid peer certificate: certificate does not allow extended key usage for client \
                    authentication, allows server authentication";
    for trusted in [&trusted, &leaf] {
        assert_eq!(verify(trusted, &leaf, &[]).unwrap_err(), expected);
    }
}

#[test]
fn certificates_of_version_1_are_accepted() {
    let (trusted, issuer) = authority(|_| {});
    let (leaf, _) = issued(|_| {}, &issuer);
    let old = edited(&leaf, issuer.key(), as_version_1);
    verify(&trusted, &old, &[]).unwrap();
    let forged = edited(&leaf, &KeyPair::generate().unwrap(), as_version_1);
    verify(&trusted, &forged, &[]).unwrap_err();
    let (expired, _) = issued(|it| it.not_after = date_time_ymd(2029, 12, 31), &issuer);
    let expired = edited(&expired, issuer.key(), as_version_1);
    verify(&trusted, &expired, &[]).unwrap_err();

    // The same with an intermediate CA. Verification must stay fast even if many CAs have the same name.
    let key = KeyPair::generate().unwrap();
    let mut parameters = parameters("between");
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let between = parameters.signed_by(&key, &issuer).unwrap().der().clone();
    let own = parameters.self_signed(&key).unwrap().der().clone();
    let by = Issuer::new(parameters, key);
    let old = edited(&issued(|_| {}, &by).0, by.key(), as_version_1);
    verify(&trusted, &old, std::slice::from_ref(&between)).unwrap();
    verify(&trusted, &old, &vec![own; 300]).unwrap_err();

    // As in Go, a version 1 certificate may sign other certificates if it is trusted, but not if it is an intermediate.
    let root = edited(&trusted, issuer.key(), as_version_1);
    verify(&root, &leaf, &[]).unwrap();
    let between = edited(&between, issuer.key(), as_version_1);
    verify(&trusted, &issued(|_| {}, &by).0, &[between]).unwrap_err();
}

#[test]
fn wildcard_matches_one_label() {
    let (_, issuer) = authority(|_| {});
    let holder = |names: &[&str]| {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let parameters = CertificateParams::new(names).unwrap();
        let leaf = parameters.signed_by(&KeyPair::generate().unwrap(), &issuer).unwrap();
        CertificateInfo::read(leaf.der()).unwrap()
    };
    let star = holder(&["*.quorate", "a.B", "127.0.0.1"]);
    for (host, is_valid_for) in [
        ("quorate-0.quorate", true),
        ("Quorate-0.Quorate", true),
        ("quorate", false),
        ("a.quorate-0.quorate", false),
        ("quorate-0.other", false),
        ("A.b", true),
        ("b", false),
        ("127.0.0.1", true),
        ("127.0.0.2", false),
    ] {
        assert_eq!(star.is_valid_for(&ServerName::try_from(host).unwrap()), is_valid_for, "{host}");
    }
    assert!(!holder(&["*bad.name"]).is_valid_for(&ServerName::try_from("localhost").unwrap()));
}

/// Regression: certificates with such names were refused as malformed.
#[test]
fn common_name_can_be_printable_or_ia5_string() {
    const NAME: &[u8] = b"*.quorate";
    let own = parameters("*.quorate").self_signed(&KeyPair::generate().unwrap()).unwrap();
    let utf8 = [&[12, NAME.len() as u8], NAME].concat();
    for tag in [19, 22] {
        let mut der = own.der().to_vec();
        while let Some(at) = der.windows(utf8.len()).position(|part| part == utf8) {
            der[at] = tag;
        }
        let name = CertificateInfo::read(&der).map(|holder| holder.common_name);
        assert_eq!(name.as_deref(), Some("*.quorate"), "tag {tag}");
    }
}

#[test]
fn encrypted_keys_are_reported() {
    let pem = |label: &str, text: &str| {
        format!("-----BEGIN {label}-----\n{text}\n-----END {label}-----\n")
    };
    let old = "Proc-Type: 4,ENCRYPTED\nDEK-Info: AES-256-CBC,00\n\nAAAA";
    for text in [pem("ENCRYPTED PRIVATE KEY", "AAAA"), pem("RSA PRIVATE KEY", old)] {
        assert_eq!(private_key(text.as_bytes()).unwrap_err(), KeyError::Encrypted);
    }
    assert_eq!(private_key(b"text").unwrap_err(), KeyError::Missing);
    private_key(KeyPair::generate().unwrap().serialize_pem().as_bytes()).unwrap();
}

/// A private key on the curve `id` in SEC 1, without its public key.
fn sec1_key(id: &[u8], bytes: usize) -> PrivateKeyDer<'static> {
    let part = |tag: u8, content: &[u8]| [&[tag, content.len() as u8], content].concat();
    let number = part(4, &vec![1; bytes]);
    let key = part(0x30, &[&[2, 1, 1], &number[..], &part(0xa0, &part(6, id))].concat());
    PrivateKeyDer::Sec1(key.into())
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
    to.process_new_packets().unwrap();
}

/// Both peers have keys that ring does not support by itself.
#[test]
fn keys_without_public_key_and_on_p521_are_supported() {
    let (trusted, issuer) = authority(|it| it.not_before = date_time_ymd(2020, 1, 1));
    let (leaf, _) = issued(|it| it.not_before = date_time_ymd(2020, 1, 1), &issuer);
    let curves: [(&[u8], usize); 3] = [
        (&[0x2a, 0x86, 0x48, 0xce, 0x3d, 3, 1, 7], 32),
        (&[0x2b, 0x81, 4, 0, 34], 48),
        (&[0x2b, 0x81, 4, 0, 35], 66),
    ];
    for (id, bytes) in curves {
        let key = sec1_key(id, bytes);
        let loaded = provider().key_provider.load_private_key(key.clone_key()).unwrap();
        let public = loaded.public_key().unwrap().to_vec();
        let own = edited(&leaf, issuer.key(), |fields| fields[6].clone_from(&public));
        certified(vec![leaf.clone()], key.clone_key()).expect_err("another one's certificate");
        let shown = certified(vec![own], key).unwrap();
        for version in [&rustls::version::TLS12, &rustls::version::TLS13] {
            let own = ServerVerifier(trusting(&[&trusted]));
            let client = ClientConfig::builder_with_provider(Arc::new(provider()))
                .with_protocol_versions(&[version])
                .unwrap()
                .dangerous()
                .with_custom_certificate_verifier(Arc::new(own))
                .with_no_client_auth();
            let server = ServerConfig::builder_with_provider(Arc::new(provider()))
                .with_protocol_versions(&[version])
                .unwrap()
                .with_no_client_auth()
                .with_cert_resolver(Arc::new(rustls::sign::SingleCertAndKey::from(shown.clone())));
            let host = ServerName::try_from("localhost").unwrap();
            let mut client = ClientConnection::new(Arc::new(client), host).unwrap();
            let mut server = ServerConnection::new(Arc::new(server)).unwrap();
            for _ in 0..3 {
                pass(&mut client, &mut server);
                pass(&mut server, &mut client);
            }
            assert!(!client.is_handshaking() && !server.is_handshaking(), "{bytes} {version:?}");
        }
    }
}

/// The expected texts are the output of Java's `X500Principal.getName()`.
#[test]
fn subjects_are_written_like_javas() {
    let subject_of = |parts: &[(DnType, DnValue)]| {
        let mut parameters = CertificateParams::default();
        parameters.distinguished_name = DistinguishedName::new();
        for (kind, value) in parts {
            parameters.distinguished_name.push(kind.clone(), value.clone());
        }
        subject(parameters.self_signed(&KeyPair::generate().unwrap()).unwrap().der()).unwrap()
    };
    let text = |text: &str| DnValue::Utf8String(text.to_owned());
    let country = text("DE");
    let serial = DnType::CustomDnType(vec![2, 5, 4, 5]);
    let parts = [
        (DnType::CountryName, country),
        (DnType::OrganizationName, text(" Müller, \"A+B\" = #1 ")),
        (serial, text("7")),
        (DnType::CommonName, text("ann")),
    ];
    let expected = r##"CN=ann,2.5.4.5=#0c0137,O=\ Müller\, \"A\+B\" \= \#1\ ,C=DE"##;
    assert_eq!(subject_of(&parts), expected);
}
