//! AUTH and HELLO. Users, passwords and roles are shared with the etcd API.

use bytes::Bytes;
use quorate_base::release;
use quorate_member::Error as MemberError;
use quorate_redis::reply::{Error, Reply};
use quorate_redis::resp::Version;

use crate::session::Session;

/// The user of `AUTH <password>`.
const DEFAULT_USER: &str = "default";

const WRONG: Error = Error::new("WRONGPASS invalid username-password pair or user is disabled.");

fn text(bytes: &Bytes) -> Option<&str> {
    std::str::from_utf8(bytes).ok()
}

impl Session {
    pub(crate) async fn auth(&mut self, arguments: &[Bytes]) -> Reply {
        let (name, password) = match arguments {
            [_, password] => (None, password),
            [_, name, password] => (Some(name), password),
            _ => return Reply::Error(Error::SYNTAX),
        };
        match self.log_in(name, password).await {
            Ok(()) => Reply::OK,
            Err(error) => Reply::Error(error),
        }
    }

    async fn log_in(&mut self, name: Option<&Bytes>, password: &Bytes) -> Result<(), Error> {
        let wanted = name.map_or(Some(DEFAULT_USER), text).ok_or(WRONG)?;
        if !self.api.member.access.is_auth_enabled() {
            // Behave like Redis without authentication, where the default user accepts any password.
            return match name {
                Some(_) if wanted == DEFAULT_USER => Ok(()),
                Some(_) => Err(WRONG),
                None => Err(Error::new(
                    "ERR AUTH <password> called without any password configured for the default user. \
                     Are you sure your configuration is correct?",
                )),
            };
        }
        let password = text(password).ok_or(WRONG)?;
        let caller = self.api.member.access.log_in(&self.client, wanted, password).await;
        let caller = caller.map_err(|error| match error {
            MemberError::Request(_) => WRONG,
            other => crate::batch::to_redis_error(&other),
        })?;
        self.client = self.client.with_caller(caller);
        wanted.clone_into(&mut self.entry.info.lock().user);
        Ok(())
    }

    pub(crate) async fn hello(&mut self, arguments: &[Bytes]) -> Reply {
        match self.try_hello(arguments).await {
            Ok(reply) => reply,
            Err(error) => Reply::Error(error),
        }
    }

    async fn try_hello(&mut self, arguments: &[Bytes]) -> Result<Reply, Error> {
        let version = match arguments.get(1).map(|version| &version[..]) {
            None => self.version,
            Some(b"2") => Version::Resp2,
            Some(b"3") => Version::Resp3,
            Some(other) => {
                quorate_redis::number::integer(other).map_err(|_| {
                    Error::new("ERR Protocol version is not an integer or out of range")
                })?;
                return Err(Error::new("NOPROTO unsupported protocol version"));
            }
        };
        let mut rest = arguments.get(2..).unwrap_or_default();
        let mut name = None;
        let mut login = None;
        while let [option, behind @ ..] = rest {
            match behind {
                [user, password, behind @ ..] if option.eq_ignore_ascii_case(b"auth") => {
                    login = Some((user, password));
                    rest = behind;
                }
                [wanted, behind @ ..] if option.eq_ignore_ascii_case(b"setname") => {
                    name = Some(super::client::parse_name(wanted)?);
                    rest = behind;
                }
                _ => {
                    let option = option.escape_ascii();
                    return Err(Error(
                        format!("ERR Syntax error in HELLO option '{option}'").into(),
                    ));
                }
            }
        }
        // Log in only after all options are parsed, because an invalid option must not leave the client logged in.
        if let Some((user, password)) = login {
            self.log_in(Some(user), password).await?;
        }
        if self.is_unauthenticated() {
            return Err(Error::new(
                "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO \
                 <proto> AUTH <user> <pass> option can be used to authenticate the client and select the \
                 RESP protocol version at the same time",
            ));
        }
        if let Some(name) = name {
            self.entry.info.lock().name = name;
        }
        self.version = version;
        self.update_info();
        let proto = if version == Version::Resp3 { 3 } else { 2 };
        Ok(Reply::Map(vec![
            Reply::text("server"),
            Reply::text("redis"),
            Reply::text("version"),
            Reply::text(release::REDIS),
            Reply::text("proto"),
            Reply::Integer(proto),
            Reply::text("id"),
            Reply::Integer(self.entry.id.cast_signed()),
            Reply::text("mode"),
            Reply::text(self.mode.name()),
            Reply::text("role"),
            Reply::text("master"),
            Reply::text("modules"),
            Reply::Array(Vec::new()),
        ]))
    }
}
