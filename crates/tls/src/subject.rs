//! The subject of a certificate in the form of RFC 2253, as Java's `X500Principal.getName()` returns it.

use std::fmt::Write as _;

use x509_cert::attr::AttributeTypeAndValue;
use x509_cert::certificate::{CertificateInner, Raw};
use x509_cert::der::{Decode, Encode, Tag, Tagged};

/// The attributes that have a name in the RFC. Java writes any other attribute as its numeric OID and its encoded
/// value.
const NAMES: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

/// The subject of a certificate in DER, such as `CN=ann,OU=Sales,O=Example`.
pub fn subject(certificate: &[u8]) -> Option<String> {
    let certificate = CertificateInner::<Raw>::from_der(certificate).ok()?;
    let mut text = String::new();
    for part in certificate.tbs_certificate().subject().iter_rdn().collect::<Vec<_>>().iter().rev()
    {
        for (number, attribute) in part.iter().enumerate() {
            if !text.is_empty() {
                text.push(if number == 0 { ',' } else { '+' });
            }
            write_attribute(attribute, &mut text)?;
        }
    }
    Some(text)
}

fn write_attribute(attribute: &AttributeTypeAndValue, text: &mut String) -> Option<()> {
    let AttributeTypeAndValue { oid, value } = attribute;
    let oid = oid.to_string();
    let name = NAMES.iter().find(|(number, _)| *number == oid).map(|(_, name)| *name);
    let is_text = matches!(
        value.tag(),
        Tag::PrintableString
            | Tag::Utf8String
            | Tag::TeletexString
            | Tag::Ia5String
            | Tag::GeneralString
            | Tag::BmpString
    );
    write!(text, "{}=", name.unwrap_or(&oid)).ok()?;
    if name.is_none() || !is_text {
        text.push('#');
        return value.to_der().ok()?.iter().try_for_each(|byte| write!(text, "{byte:02x}").ok());
    }
    let value = decode(value.tag(), value.value());
    let is_space = |c| matches!(c, ' ' | '\r');
    let start = value.len() - value.trim_start_matches(is_space).len();
    let end = value.trim_end_matches(is_space).len();
    for (at, c) in value.char_indices() {
        if at < start || at >= end || ",=+<>#;\"\\".contains(c) {
            text.push('\\');
        }
        if c == '\0' { text.push_str("\\00") } else { text.push(c) }
    }
    Some(())
}

/// The text of an attribute. As in Java, a BMPString is UTF-16, and other text that is not UTF-8 is Latin-1.
fn decode(tag: Tag, bytes: &[u8]) -> String {
    if tag == Tag::BmpString {
        let units = bytes.as_chunks::<2>().0.iter().copied().map(u16::from_be_bytes);
        return char::decode_utf16(units)
            .map(|c| c.unwrap_or(char::REPLACEMENT_CHARACTER))
            .collect();
    }
    match std::str::from_utf8(bytes) {
        Ok(text) => text.to_owned(),
        Err(_) => bytes.iter().copied().map(char::from).collect(),
    }
}
