//! A connection to a Redis server, with pipelining.

use std::io;
use std::time::Duration;

use quorate_client::raw::Socket;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::time::timeout;

use crate::client::tls;
use crate::client::url::percent_decoded;
use crate::error::Error;
use crate::flags::GlobalFlags;
use crate::migrate::access::without_certificate;

/// Largest string in a reply, in bytes: the limit of Redis.
const STRING_BYTES_MAX: usize = 512 * 1024 * 1024;

/// Largest line in a reply, in bytes; only errors are long.
const LINE_BYTES_MAX: u64 = 64 * 1024;

/// The timeout for replies, unless `--command-timeout` is longer. The server may be busy with another command.
const REPLY_TIMEOUT: Duration = Duration::from_secs(60);

/// Maximum nesting depth of arrays. No expected reply is nested more deeply.
const DEPTH_MAX: usize = 8;

/// Default port of Redis.
const PORT: u16 = 6379;

/// A command with its arguments.
pub(super) type Command = Vec<Vec<u8>>;

/// Builds a command from text and bytes.
pub(super) fn command(words: &[&[u8]]) -> Command {
    words.iter().map(|word| word.to_vec()).collect()
}

/// A reply in RESP2.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Reply {
    /// `+OK` and the like.
    Status(String),
    Error(String),
    Integer(i64),
    Bytes(Vec<u8>),
    Array(Vec<Reply>),
    Nil,
}

impl Reply {
    /// Text of a status or a string; empty for other replies.
    pub(super) fn text(&self) -> String {
        match self {
            Reply::Status(text) => text.clone(),
            Reply::Bytes(bytes) => bytes.escape_ascii().to_string(),
            _ => String::new(),
        }
    }

    pub(super) fn integer(&self) -> i64 {
        if let Reply::Integer(number) = self { *number } else { 0 }
    }

    pub(super) fn bytes(self) -> Vec<u8> {
        if let Reply::Bytes(bytes) = self { bytes } else { Vec::new() }
    }

    pub(super) fn array(self) -> Vec<Reply> {
        if let Reply::Array(replies) = self { replies } else { Vec::new() }
    }

    /// The strings of an array.
    pub(super) fn strings(self) -> Vec<Vec<u8>> {
        self.array().into_iter().map(Reply::bytes).collect()
    }
}

/// Where a server is and how to log in, from `redis://[USER[:PASSWORD]@]HOST[:PORT][/DATABASE]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Location {
    uses_tls: bool,
    user: Option<String>,
    password: Option<String>,
    /// `HOST:PORT`
    pub(super) address: String,
    /// The only database to copy, if one is named.
    pub(super) database: Option<u32>,
}

impl Location {
    /// Whether `url` has a scheme of Redis.
    pub(crate) fn has_scheme(url: &str) -> bool {
        url.starts_with("redis://") || url.starts_with("rediss://")
    }

    pub(super) fn parse(url: &str) -> Result<Location, Error> {
        let invalid = |reason: &str| {
            let form = "redis://[USER[:PASSWORD]@]HOST[:PORT][/DATABASE]";
            Error::BadArgs(format!("invalid URL of a Redis server: {reason}; expected {form}"))
        };
        let (scheme, rest) = url.split_once("://").ok_or_else(|| invalid("no scheme"))?;
        let (login, place) = match rest.rsplit_once('@') {
            Some((login, place)) => (Some(login), place),
            None => (None, rest),
        };
        let (address, database) = place.split_once('/').unwrap_or((place, ""));
        let database = match database {
            "" => None,
            number => Some(number.parse().map_err(|_| invalid("the database is not a number"))?),
        };
        if address.is_empty() || address.starts_with(':') {
            return Err(invalid("no host"));
        }
        let has_port = address
            .rsplit_once(':')
            .is_some_and(|(host, _)| !host.contains(':') || host.ends_with(']'));
        let address = if has_port { address.to_owned() } else { format!("{address}:{PORT}") };
        let decoded = |text: &str| {
            percent_decoded(text).ok_or_else(|| invalid("the login has a bad % escape"))
        };
        let (user, password) = match login.map(|login| login.split_once(':').unwrap_or((login, "")))
        {
            None => (None, None),
            Some((user, password)) => {
                let some = |text: String| Some(text).filter(|text| !text.is_empty());
                (some(decoded(user)?), some(decoded(password)?))
            }
        };
        Ok(Location { uses_tls: scheme == "rediss", user, password, address, database })
    }

    /// Whether the server refuses to read keys for a client that has neither a password nor a certificate.
    pub(super) async fn needs_credentials(&self, flags: &GlobalFlags) -> Result<bool, Error> {
        let anonymous = Location { user: None, password: None, ..self.clone() };
        let read = async {
            let mut connection = Connection::open(&anonymous, &without_certificate(flags)).await?;
            connection.pipeline(&[command(&[b"EXISTS", b"quoratectl"])]).await
        };
        match read.await {
            Ok(replies) => Ok(matches!(&replies[..], [Reply::Error(text)] if is_denial(text))),
            Err(_) if self.sends_certificate(flags) => Ok(true),
            Err(error) => Err(error),
        }
    }

    /// Whether connections have a password or a certificate.
    pub(super) fn has_credentials(&self, flags: &GlobalFlags) -> bool {
        self.password.is_some() || self.sends_certificate(flags)
    }

    fn sends_certificate(&self, flags: &GlobalFlags) -> bool {
        self.uses_tls && flags.cert.is_some()
    }

    /// Another server with the same login.
    pub(super) fn with_address(&self, address: &str) -> Location {
        Location { address: address.to_owned(), ..self.clone() }
    }
}

/// Whether an error says that the client lacks a login or a permission.
fn is_denial(error: &str) -> bool {
    ["NOAUTH", "NOPERM"].iter().any(|code| error.starts_with(code))
}

/// A connection that is logged in.
pub(super) struct Connection {
    socket: Socket,
    address: String,
    reply_timeout: Duration,
}

impl Connection {
    pub(super) async fn open(
        location: &Location,
        flags: &GlobalFlags,
    ) -> Result<Connection, Error> {
        let scheme = if location.uses_tls { "https" } else { "http" };
        let dialer = tls::dialer(&format!("{scheme}://{}", location.address), flags)?;
        let connected = timeout(flags.command_timeout, dialer.connect(None)).await;
        let failed = |error: &dyn std::fmt::Display| {
            Error::General(format!("cannot connect to {}: {error}", location.address))
        };
        let socket =
            connected.map_err(|_| failed(&"timed out"))?.map_err(|error| failed(&error))?;
        let address = location.address.clone();
        let mut connection = Connection { socket, address, reply_timeout: flags.command_timeout };
        // Check that the server responds. Accept NOAUTH and NOPERM, because before the login the server may refuse even
        // PING.
        if let Some(Reply::Error(text)) = connection.pipeline(&[command(&[b"PING"])]).await?.pop()
            && !is_denial(&text)
        {
            return Err(Error::General(format!("{}: {text}", location.address)));
        }
        if let Some(password) = &location.password {
            let user = location.user.as_deref().map(str::as_bytes);
            let words = [Some(&b"AUTH"[..]), user, Some(password.as_bytes())];
            let words: Vec<&[u8]> = words.into_iter().flatten().collect();
            connection.call(command(&words)).await?;
        }
        connection.reply_timeout = flags.command_timeout.max(REPLY_TIMEOUT);
        Ok(connection)
    }

    /// `HOST:PORT` of the server.
    pub(super) fn address(&self) -> &str {
        &self.address
    }

    /// Sends one command. An error reply is returned as `Err`.
    pub(super) async fn call(&mut self, command: Command) -> Result<Reply, Error> {
        let name = command.first().map(|name| name.escape_ascii().to_string()).unwrap_or_default();
        match self.pipeline(&[command]).await?.pop() {
            Some(Reply::Error(text)) => {
                Err(Error::General(format!("{}: {name}: {text}", self.address)))
            }
            reply => Ok(reply.unwrap_or(Reply::Nil)),
        }
    }

    /// Sends all commands at once and returns their replies, errors included.
    pub(super) async fn pipeline(&mut self, commands: &[Command]) -> Result<Vec<Reply>, Error> {
        let mut request = Vec::new();
        for command in commands {
            request.extend(format!("*{}\r\n", command.len()).into_bytes());
            for word in command {
                request.extend(format!("${}\r\n", word.len()).into_bytes());
                request.extend(word);
                request.extend(b"\r\n");
            }
        }
        let limit = self.reply_timeout;
        let failed = |error: io::Error| Error::General(format!("{}: {error}", self.address));
        let late = || io::Error::new(io::ErrorKind::TimedOut, format!("no reply within {limit:?}"));
        let (reader, mut writer) = tokio::io::split(&mut self.socket);
        // Send and receive concurrently, because a server may stop reading until its replies are read.
        let send = async {
            writer.write_all(&request).await?;
            writer.flush().await
        };
        let receive = async {
            // It is safe to drop this buffer afterwards: the server sends nothing after the last reply, so the buffer
            // is empty.
            let mut reader = BufReader::new(reader);
            let mut replies = Vec::with_capacity(commands.len());
            while replies.len() < commands.len() {
                let next = timeout(limit, reply(&mut reader, DEPTH_MAX)).await;
                replies.push(next.map_err(|_| late())??);
            }
            Ok(replies)
        };
        let ((), replies) = futures_util::future::try_join(send, receive).await.map_err(failed)?;
        Ok(replies)
    }
}

/// Reads one reply.
pub(super) async fn reply<R: tokio::io::AsyncBufRead + Unpin>(
    reader: &mut R,
    depth: usize,
) -> io::Result<Reply> {
    let malformed = || io::Error::new(io::ErrorKind::InvalidData, "the reply is not valid RESP");
    let mut line = Vec::new();
    AsyncReadExt::take(&mut *reader, LINE_BYTES_MAX).read_until(b'\n', &mut line).await?;
    if line.is_empty() {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    let line = line
        .strip_suffix(b"\r\n")
        .and_then(|line| str::from_utf8(line).ok())
        .ok_or_else(malformed)?;
    let (kind, rest) = line.split_at_checked(1).ok_or_else(malformed)?;
    let number = || rest.parse::<i64>().map_err(|_| malformed());
    Ok(match kind {
        "+" => Reply::Status(rest.to_owned()),
        "-" => Reply::Error(rest.to_owned()),
        ":" => Reply::Integer(number()?),
        "$" | "*" if number()? < 0 => Reply::Nil,
        "$" => {
            let length = usize::try_from(number()?).map_err(|_| malformed())?;
            if length > STRING_BYTES_MAX {
                return Err(malformed());
            }
            let mut bytes = Vec::new();
            AsyncReadExt::take(&mut *reader, length as u64 + 2).read_to_end(&mut bytes).await?;
            if !bytes.ends_with(b"\r\n") || bytes.len() != length + 2 {
                return Err(malformed());
            }
            bytes.truncate(length);
            Reply::Bytes(bytes)
        }
        "*" if depth > 0 => {
            let mut replies = Vec::new();
            for _ in 0..number()? {
                replies.push(Box::pin(reply(reader, depth - 1)).await?);
            }
            Reply::Array(replies)
        }
        _ => return Err(malformed()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_name_server_login_and_database() {
        let location = Location::parse("redis://ann:p%40ss:w@db.example/3").unwrap();
        assert_eq!(location.address, "db.example:6379");
        assert_eq!(
            (location.user.as_deref(), location.password.as_deref()),
            (Some("ann"), Some("p@ss:w"))
        );
        assert_eq!(location.database, Some(3));
        let location = Location::parse("rediss://:secret@[::1]:7000").unwrap();
        assert_eq!((&location.address[..], location.uses_tls), ("[::1]:7000", true));
        assert_eq!((location.user, location.password.as_deref()), (None, Some("secret")));
        for bad in ["redis://", "redis://:1", "redis://h/x", "redis://a%zz@h", "h"] {
            assert!(Location::parse(bad).is_err(), "{bad}");
        }
    }

    #[tokio::test]
    async fn replies_are_read_whole_or_refused() {
        let read = |text: &'static [u8]| async move { reply(&mut &text[..], 2).await };
        let array = read(b"*3\r\n$2\r\na\n\r\n:-7\r\n*-1\r\n").await.unwrap();
        let expected = [Reply::Bytes(b"a\n".to_vec()), Reply::Integer(-7), Reply::Nil];
        assert_eq!(array, Reply::Array(expected.to_vec()));
        assert_eq!(read(b"-ERR no\r\n").await.unwrap(), Reply::Error("ERR no".to_owned()));
        for bad in [
            &b""[..],
            b"x\r\n",
            b"$3\r\nab\r\n",
            b"$99999999999\r\n",
            b"*1\r\n*1\r\n*1\r\n*0\r\n",
            b":a\r\n",
            b"+OK",
        ] {
            assert!(read(bad).await.is_err(), "{bad:?}");
        }
    }
}
