//! SASL with the mechanism DIGEST-MD5 (RFC 2831), which ZooKeeper clients use with a user and a password.
//!
//! ```text
//! client: empty token ─▶ server: realm and nonce ─▶ client: proof of the password ─▶ server: proof that it knows it, too
//! ```

use std::collections::BTreeMap;

use md5::{Digest as _, Md5};
use quorate_zookeeper::Code;
use ring::rand::{SecureRandom, SystemRandom};

/// The realm of ZooKeeper servers.
const REALM: &str = "zk-sasl-md5";

/// An exchange whose challenge was sent.
pub(super) struct Exchange {
    nonce: String,
}

/// The result of a successful exchange.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Step {
    pub(super) user: String,
    pub(super) answer: Vec<u8>,
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The bytes of a name or password: in ISO 8859-1 if possible, otherwise in UTF-8.
fn encoded(text: &str) -> Vec<u8> {
    let latin: Result<Vec<u8>, _> = text.chars().map(|c| u8::try_from(u32::from(c))).collect();
    latin.unwrap_or_else(|_| text.as_bytes().to_vec())
}

/// The directives of a message: `name=value` or `name="value"`, separated by commas.
fn directives(message: &str) -> BTreeMap<&str, String> {
    let mut found = BTreeMap::new();
    let mut rest = message;
    while let Some((name, after)) = rest.split_once('=') {
        let name = name.trim_matches([',', ' ']);
        let mut value = String::new();
        let mut end = after.len();
        let mut is_escaped = false;
        let is_quoted = after.starts_with('"');
        let last = if is_quoted { '"' } else { ',' };
        for (at, c) in after.char_indices().skip(usize::from(is_quoted)) {
            if is_escaped {
                is_escaped = false;
            } else if is_quoted && c == '\\' {
                is_escaped = true;
                continue;
            } else if c == last {
                end = at + 1;
                break;
            }
            value.push(c);
        }
        found.insert(name, value);
        rest = &after[end..];
    }
    found
}

/// The parts of a response from which both proofs are computed.
struct Proof<'a> {
    secret: Vec<u8>,
    fields: [&'a str; 4],
    uri: &'a str,
}

impl Proof<'_> {
    fn of(&self, method: &str) -> String {
        let [nonce, count, client_nonce, quality] = self.fields;
        let secret = hex(&Md5::digest(&self.secret));
        let method = hex(&Md5::digest(format!("{method}:{}", self.uri)));
        hex(&Md5::digest(format!("{secret}:{nonce}:{count}:{client_nonce}:{quality}:{method}")))
    }
}

impl Exchange {
    pub(super) fn start() -> Result<Exchange, Code> {
        let mut random = [0; 16];
        SystemRandom::new().fill(&mut random).map_err(|_| Code::AuthFailed)?;
        Ok(Exchange { nonce: hex(&random) })
    }

    /// The first message of the server.
    pub(super) fn challenge(&self) -> Vec<u8> {
        let nonce = &self.nonce;
        format!("realm=\"{REALM}\",nonce=\"{nonce}\",qop=\"auth\",charset=utf-8,algorithm=md5-sess")
            .into_bytes()
    }

    /// Checks the client's proof that it knows the password of one of `users`.
    pub(super) fn finish(
        self,
        token: &[u8],
        users: &BTreeMap<String, String>,
    ) -> Result<Step, Code> {
        let message = std::str::from_utf8(token).map_err(|_| Code::AuthFailed)?;
        let said = directives(message);
        let value = |name| said.get(name).map_or("", String::as_str);
        let user = value("username");
        let client_nonce = value("cnonce");
        let password = users.get(user).ok_or(Code::AuthFailed)?;
        let realm = value("realm");
        let account = [encoded(user), encoded(realm), encoded(password)].join(&b':');
        let mut secret = Md5::digest(account).to_vec();
        secret.extend_from_slice(format!(":{}:{client_nonce}", self.nonce).as_bytes());
        if said.contains_key("authzid") {
            secret.extend_from_slice(format!(":{}", value("authzid")).as_bytes());
        }
        let fields = [self.nonce.as_str(), value("nc"), client_nonce, "auth"];
        let proof = Proof { secret, fields, uri: value("digest-uri") };
        let is_other_user = !["", user].contains(&value("authzid"));
        // The comparison need not take constant time, because each nonce is used only once.
        if proof.of("AUTHENTICATE") != value("response")
            || value("nc") != "00000001"
            || is_other_user
        {
            return Err(Code::AuthFailed);
        }
        let answer = format!("rspauth={}", proof.of("")).into_bytes();
        Ok(Step { user: user.to_owned(), answer })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exchange_is_that_of_the_rfc() {
        // The example in section 4 of RFC 2831.
        let exchange = || Exchange { nonce: "OA6MG9tEQGm2hh".to_owned() };
        let users = BTreeMap::from([("chris".to_owned(), "secret".to_owned())]);
        let token = "charset=utf-8,username=\"chris\",realm=\"elwood.innosoft.com\",nonce=\"OA6MG9tEQGm2hh\",\
                     nc=00000001,cnonce=\"OA6MHXh6VqTrRk\",digest-uri=\"imap/elwood.innosoft.com\",\
                     response=d388dad90d4bbd760a152321f2143af7,qop=auth";
        let step = exchange().finish(token.as_bytes(), &users).unwrap();
        assert_eq!(step.user, "chris");
        assert_eq!(step.answer, b"rspauth=ea40f60335c427b5527b84dbabcdfffd");
        let wrong = token.replace("d388", "d389");
        assert_eq!(exchange().finish(wrong.as_bytes(), &users), Err(Code::AuthFailed));
        assert_eq!(exchange().finish(b"=", &users), Err(Code::AuthFailed));
    }
}
