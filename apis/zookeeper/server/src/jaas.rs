//! Reads the SASL users from a JAAS file, the format in which Java programs configure logins:
//!
//! ```text
//! Server {
//!     org.apache.zookeeper.server.auth.DigestLoginModule required
//!     user_super="secret"
//!     user_ann="another secret";
//! };
//! ```
//!
//! A file has a section for each program, with login modules and their options. The ZooKeeper server uses the options
//! `user_NAME` of all modules in the section `Server`. The syntax is that of Java's `ConfigFile`: for example, a single
//! slash begins a comment, and an unterminated string ends at the end of the line. Unlike in Java, the file may begin
//! with a byte order mark.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::Peekable;
use std::str::Chars;

use thiserror::Error;

/// The section with the users of the ZooKeeper server.
const SECTION: &str = "Server";
/// The options that define a user begin with this.
const USER_PREFIX: &str = "user_";

const KERBEROS: &str = "Kerberos is not supported; the section Server needs users for DIGEST-MD5";

/// The reason why a file is invalid. It never quotes the file, because the file contains passwords.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("line {line}: {reason}")]
pub struct JaasError {
    line: usize,
    reason: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Token {
    /// A word or a quoted string, which are equivalent.
    Word(String),
    Symbol(char),
    End,
}

/// The users of the ZooKeeper server with their passwords.
pub(super) fn users(text: &str) -> Result<BTreeMap<String, String>, JaasError> {
    let mut parser = Parser::new(text);
    let mut sections = BTreeSet::new();
    let mut users = None;
    while parser.next != Token::End {
        let name = parser.word("a section needs a name")?;
        let Section { options, has_kerberos } = parser.section()?;
        if name == SECTION && users.insert(parser.users(options)?).is_empty() && has_kerberos {
            return Err(parser.error(KERBEROS));
        }
        if !sections.insert(name) {
            return Err(parser.error("there are two sections with this name"));
        }
    }
    users.ok_or_else(|| parser.error("there is no section Server"))
}

/// Checks that the file `text` does not rely on Kerberos. Other errors are reported when a client logs in, because the
/// file may be corrected while the member runs.
pub fn check_mechanism(text: &str) -> Result<(), JaasError> {
    users(text).err().filter(|error| error.reason == KERBEROS).map_or(Ok(()), Err)
}

struct Section {
    /// The options of all its login modules.
    options: Vec<(String, String)>,
    has_kerberos: bool,
}

struct Parser<'t> {
    rest: Peekable<Chars<'t>>,
    line: usize,
    next: Token,
}

impl Parser<'_> {
    fn new(text: &str) -> Parser<'_> {
        let mut parser = Parser { rest: text.chars().peekable(), line: 1, next: Token::End };
        parser.next = parser.token();
        parser
    }

    fn error(&self, reason: &'static str) -> JaasError {
        JaasError { line: self.line, reason }
    }

    /// Parses a section whose name has already been consumed.
    fn section(&mut self) -> Result<Section, JaasError> {
        const FLAGS: [&str; 4] = ["required", "requisite", "sufficient", "optional"];
        let mut options = Vec::new();
        let mut has_kerberos = false;
        self.symbol('{', "a section begins with {")?;
        while self.next != Token::Symbol('}') {
            let class = self.word("a login module begins with its class")?;
            has_kerberos |= class.ends_with("Krb5LoginModule");
            let flag = self.word("a login module needs a flag such as required")?;
            if !FLAGS.contains(&&flag.to_ascii_lowercase()[..]) {
                return Err(self.error("unknown flag of a login module"));
            }
            while self.next != Token::Symbol(';') {
                let name = self.word("a login module ends with ;")?;
                self.symbol('=', "an option has the form name=\"value\"")?;
                options.push((name, self.word("an option has the form name=\"value\"")?));
            }
            self.next = self.token();
        }
        self.next = self.token();
        self.symbol(';', "a section ends with };")?;
        Ok(Section { options, has_kerberos })
    }

    /// The users among `options`. If a user has several passwords, the last one wins.
    fn users(&self, options: Vec<(String, String)>) -> Result<BTreeMap<String, String>, JaasError> {
        let mut users = BTreeMap::new();
        for (name, value) in options {
            let Some(user) = name.strip_prefix(USER_PREFIX) else { continue };
            if has_property(&value) {
                return Err(self.error("passwords cannot refer to Java's properties with ${…}"));
            }
            users.insert(user.to_owned(), value);
        }
        Ok(users)
    }

    fn word(&mut self, expected: &'static str) -> Result<String, JaasError> {
        let Token::Word(word) = &mut self.next else { return Err(self.error(expected)) };
        let word = std::mem::take(word);
        self.next = self.token();
        Ok(word)
    }

    fn symbol(&mut self, symbol: char, expected: &'static str) -> Result<(), JaasError> {
        if self.next != Token::Symbol(symbol) {
            return Err(self.error(expected));
        }
        self.next = self.token();
        Ok(())
    }

    fn token(&mut self) -> Token {
        while let Some(c) = self.take() {
            match c {
                '\0'..=' ' => {}
                '/' => self.skip_comment(),
                '"' => return Token::Word(self.quoted()),
                _ if begins_word(c) => {
                    let mut word = String::from(c);
                    let continues =
                        |c: &char| begins_word(*c) || matches!(c, '0'..='9' | '.' | '-');
                    word.extend(std::iter::from_fn(|| self.rest.next_if(continues)));
                    return Token::Word(word);
                }
                _ => return Token::Symbol(c),
            }
        }
        Token::End
    }

    fn take(&mut self) -> Option<char> {
        let c = self.rest.next();
        self.line += usize::from(c == Some('\n'));
        c
    }

    /// Skips a comment whose first slash has already been consumed.
    fn skip_comment(&mut self) {
        if self.rest.next_if_eq(&'*').is_none() {
            while self.rest.next_if(|c| !is_line_end(*c)).is_some() {}
            return;
        }
        let mut last = ' ';
        while let Some(c) = self.take() {
            if (last, c) == ('*', '/') {
                return;
            }
            last = c;
        }
    }

    /// Parses a string whose opening quote has already been consumed.
    fn quoted(&mut self) -> String {
        let mut text = String::new();
        while let Some(c) = self.rest.next_if(|c| !is_line_end(*c)) {
            match c {
                '"' => break,
                '\\' => text.extend(self.escaped()),
                _ => text.push(c),
            }
        }
        text
    }

    /// Decodes an escape sequence whose backslash has already been consumed.
    fn escaped(&mut self) -> Option<char> {
        Some(match self.take()? {
            'a' => '\x07',
            'b' => '\x08',
            'f' => '\x0c',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\x0b',
            digit @ '0'..='7' => {
                let mut code = digit.to_digit(8)?;
                // An octal escape has up to three digits, and its value is at most octal 377.
                for _ in 0..if digit <= '3' { 2 } else { 1 } {
                    let digit = self.rest.next_if(|c| c.is_digit(8)).and_then(|c| c.to_digit(8));
                    let Some(digit) = digit else { break };
                    code = code * 8 + digit;
                }
                char::from_u32(code)?
            }
            other => other,
        })
    }
}

fn begins_word(c: char) -> bool {
    matches!(c, 'a'..='z' | 'A'..='Z' | '$' | '_' | '*' | '\u{a0}'..)
}

fn is_line_end(c: char) -> bool {
    matches!(c, '\n' | '\r')
}

/// Whether Java would expand a property in `value`: `${name}`, but not `${{name}}`.
fn has_property(value: &str) -> bool {
    let mut names = value.match_indices("${").map(|(at, mark)| &value[at + mark.len()..]);
    names.any(|rest| !rest.starts_with('{') && rest.contains('}'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kerberos_alone_is_refused() {
        let kerberos = "com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true;";
        let digest = "DigestLoginModule required user_ann=secret;";
        assert!(check_mechanism(&format!("Server {{ {kerberos} }};")).is_err());
        assert!(check_mechanism(&format!("Server {{ {kerberos} {digest} }};")).is_ok());
        assert!(
            check_mechanism(&format!("Client {{ {kerberos} }}; Server {{ {digest} }};")).is_ok()
        );
    }

    /// The users as `name=password`, or the error.
    fn found(text: &str) -> String {
        match users(text) {
            Ok(users) => {
                let users: Vec<_> = users.iter().map(|(name, it)| format!("{name}={it}")).collect();
                users.join(" ")
            }
            Err(error) => error.to_string(),
        }
    }

    /// Regression: users were taken from the first section whose name contained `Server`, not from the server's
    /// section.
    #[test]
    fn users_are_those_of_the_server() {
        let section = |name: &str, user: &str| format!("{name} {{ m required {user}=\"1\"; }};\n");
        let others = ["QuorumServer", "Server2", "server", "SERVER", "QuorumLearner", "Client"];
        let others: String = others.iter().map(|name| section(name, "user_peer")).collect();
        let own = section("Server", "user_app");
        assert_eq!(found(&format!("{others}{own}")), "app=1");
        assert_eq!(found(&format!("{own}{others}")), "app=1");
        assert_eq!(found(&others), "line 7: there is no section Server");
        assert_eq!(found(&format!("{own}{own}")), "line 3: there are two sections with this name");
    }

    /// The expected results are those of Java 17, except for the byte order mark.
    #[test]
    fn syntax_is_that_of_java() {
        for (text, expected) in [
            (r#"Server { m required user_a="1"; n.M$I Optional user_a="2" debug=true; };"#, "a=2"),
            (r#""Server" { "m" "required" "user_a@b"="1" user_c=word; };"#, "a@b=1 c=word"),
            ("Server\r\n{\r\n m\r\n required\r\nuser_a\r\n = \r\n\"1\"\r\n;\r\n}\r\n;\r\n", "a=1"),
            ("// Server { m required user_a=b; };\nServer { m required user_c=d; };", "c=d"),
            ("/* Server { }; *\n/ **/ Server { m required user_a=b /***/ user_c=d; };", "a=b c=d"),
            ("Server { m required // user_a=\"1\"\n user_b=\"}//;{\" /* \" */ ; };", "b=}//;{"),
            ("Server { m required user_a=\"1\" / user_b=\"2\"\n; };", "a=1"),
            ("Server { m required user_1.2-3=a1.5-x*$_; };", "1.2-3=a1.5-x*$_"),
            (r#"Server { m required user_a="a\"b\\c\x\101\400\18"; };"#, "a=a\"b\\cxA 0\u{1}8"),
            ("Server { m required user_a=\"a\\\nb\"; };", "a=a\nb"),
            ("Server { m required user_a=\"abc\n; };", "a=abc"),
            (r#"Server { m required user_a="" user_é="ü中"; };"#, "a= é=ü中"),
            (r#"Server { m required user_b="${x" user_c="$x{}" user_f="${{a}}b"; };"#, {
                "b=${x c=$x{} f=${{a}}b"
            }),
            (r#"Client { m required a="${x}"; }; Server { m required user_a=b; }; /* "#, "a=b"),
            ("Server { };", ""),
        ] {
            assert_eq!(found(text), expected, "{text}");
        }
    }

    #[test]
    fn invalid_files_have_no_users() {
        for (text, expected) in [
            ("", "line 1: there is no section Server"),
            ("# x\nServer { };", "line 1: a section needs a name"),
            ("Server { m required user_a=\"1\" };", "line 1: a login module ends with ;"),
            ("Server {\n m required user_a=\"1\"; }", "line 2: a section ends with };"),
            ("Server { m required user_a=\"1\"; }\nClient { };", "line 2: a section ends with };"),
            ("Server { m required\nuser_a=123; };", {
                "line 2: an option has the form name=\"value\""
            }),
            ("Server { m user_a=\"1\"; };", "line 1: unknown flag of a login module"),
            ("Server { }; Foo bar", "line 1: a section begins with {"),
            ("Server { m required user_a=\"${x}\"; };", {
                "line 1: passwords cannot refer to Java's properties with ${…}"
            }),
        ] {
            assert_eq!(found(text), expected, "{text}");
        }
    }
}
