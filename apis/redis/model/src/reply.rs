//! Replies to commands, independent of the protocol version.

use crate::meter::{self, Metering as _};
use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

/// Shared, immutable bytes: keys, values and replies refer to the same memory.
pub type Data = Arc<[u8]>;

/// The reply to a command, or its error.
pub type Answer = Result<Reply, Error>;

/// An error with Redis's text. The first word is a code that clients match on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error(pub Cow<'static, str>);

impl Error {
    /// An error with this text.
    pub const fn new(text: &'static str) -> Error {
        Error(Cow::Borrowed(text))
    }

    /// The command has invalid arguments.
    pub const SYNTAX: Error = Error::new("ERR syntax error");
    /// An argument is not a 64-bit integer.
    pub const NOT_AN_INTEGER: Error = Error::new("ERR value is not an integer or out of range");
    /// The result of a command does not fit on the disks or into the memory of the members.
    pub(crate) const NO_ROOM: Error = Error::new("OOM the members have no room for the result");
    /// The keys exceed the memory limit.
    pub const OUT_OF_MEMORY: Error =
        Error::new("OOM command not allowed when used memory > 'maxmemory'.");
    /// A command or a transaction would take too long.
    pub const TOO_EXPENSIVE: Error = Error::new(
        "ERR too expensive: the command would block all members; use smaller keys or fewer commands",
    );
    /// An argument is not a number.
    pub const NOT_A_FLOAT: Error = Error::new("ERR value is not a valid float");
    /// The key has another type.
    pub const WRONG_TYPE: Error =
        Error::new("WRONGTYPE Operation against a key holding the wrong kind of value");
    /// The key does not exist.
    pub const NO_KEY: Error = Error::new("ERR no such key");

    /// The command has the wrong number of arguments.
    pub fn wrong_number(command: &str) -> Error {
        Error(format!("ERR wrong number of arguments for '{command}' command").into())
    }
}

impl From<meter::Spent> for Error {
    /// A placeholder. The client gets an error that names the limit.
    fn from(_: meter::Spent) -> Error {
        Error::TOO_EXPENSIVE
    }
}

impl From<String> for Error {
    fn from(text: String) -> Error {
        Error(text.into())
    }
}

/// A reply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    /// `OK`, `PONG`, `QUEUED` and the like.
    Status(Cow<'static, str>),
    /// An error that is one of several replies, such as an element of an array.
    Error(Error),
    /// A non-UTF-8 status returned by a script.
    RawStatus(Data),
    /// A non-UTF-8 error returned by a script.
    RawError(Data),
    /// An integer.
    Integer(i64),
    /// Bytes.
    Bulk(Data),
    /// Bytes in pieces: the chunks of a long string.
    Chunks(Vec<Data>),
    /// Null.
    Null,
    /// Null in place of an array.
    NullArray,
    /// An array.
    Array(Vec<Reply>),
    /// Alternating names and values. Encoded as an array in RESP2.
    Map(Vec<Reply>),
    /// Unordered elements. Encoded as an array in RESP2.
    Set(Vec<Reply>),
    /// Alternating names and values. Encoded as an array of pairs in RESP3.
    Pairs(Vec<Reply>),
    /// Alternating names and values. Encoded as an array of pairs in RESP2, and as a map in RESP3.
    Named(Vec<Reply>),
    /// A floating-point number as text. Encoded as a bulk string in RESP2.
    Double(String),
    /// An integer of any size as text. Encoded as a bulk string in RESP2.
    BigNumber(Data),
    /// Human-readable text. Encoded as a bulk string in RESP2.
    Verbatim(String),
    /// Human-readable text in a format that a script has named, such as `mkd`. Encoded as a bulk string in RESP2.
    Formatted([u8; 3], Data),
    /// A boolean. Encoded as 1 or 0 in RESP2.
    Boolean(bool),
    /// A message that is not a reply, as in pub/sub. Encoded as an array in RESP2.
    Push(Vec<Reply>),
    /// A reply together with the commands that this member recorded for MONITOR and SLOWLOG. The recorded commands are
    /// the calls that a script made, and the client's command itself if it was slow.
    Traced(Box<Reply>, Vec<RecordedCall>),
}

/// A command that was recorded while it was executed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordedCall {
    /// The number of the database that was selected.
    pub database: usize,
    /// The command with its arguments.
    pub arguments: Vec<Bytes>,
    /// How long this member took to execute it.
    pub took: Duration,
    /// Whether a script has executed it.
    pub is_in_script: bool,
}

/// The replies to commands that are executed together. Once the replies exceed a size limit, the remaining commands are
/// refused.
#[derive(Debug, Default)]
pub struct Replies {
    all: Vec<Reply>,
    /// The size of the replies, which determines which commands are refused. The text of statuses and errors is
    /// excluded, because release 0.2.0 does not count it, and all members must refuse the same commands of a log entry.
    bytes: usize,
    /// The total length of the status and error messages. Once it exceeds `BYTES_MAX`, further replies with long
    /// messages are omitted.
    message_bytes: usize,
}

impl Replies {
    /// The maximum total size of the replies to commands that are executed together. Once it is exceeded, the remaining
    /// commands are refused.
    pub const BYTES_MAX: usize = 256 * 1024 * 1024;
    /// The maximum size of a single reply. It is limited because a reply is encoded as a whole.
    pub(crate) const REPLY_BYTES_MAX: usize = 512 * 1024 * 1024;
    /// Statuses and errors up to this length are never omitted. Only scripts return longer ones.
    const MESSAGE_BYTES: usize = 1024;

    /// The reply to a command that is not executed because the replies have reached their maximum size.
    pub const REFUSAL: Error =
        Error::new("ERR the previous replies are too large; the command was not executed");

    const OMITTED: Error = Error::new(
        "ERR the previous replies are too large; the command was executed, but its reply is omitted",
    );

    /// Executes a command with `call`, unless the replies have reached their maximum size.
    pub fn add(&mut self, call: impl FnOnce() -> Reply) {
        let is_full = self.bytes > Self::BYTES_MAX;
        self.push(if is_full { Reply::Error(Self::REFUSAL) } else { call() });
    }

    /// Executes a command of a transaction. The command is never refused, because a transaction must run to completion.
    /// Its reply is omitted if the replies have reached their maximum size.
    pub fn add_atomic(&mut self, call: impl FnOnce() -> Reply) {
        let is_full = self.bytes > Self::BYTES_MAX;
        let reply = call();
        self.push(if is_full { Reply::Error(Self::OMITTED) } else { reply });
    }

    fn push(&mut self, reply: Reply) {
        let bytes = reply.bytes();
        let message_bytes = reply.message_bytes();
        // Count a reply even if it is not sent, because all members must refuse the same commands of a log entry.
        self.bytes += bytes - message_bytes;
        self.all.push(if bytes > Self::REPLY_BYTES_MAX {
            Reply::too_large()
        } else if message_bytes > Self::MESSAGE_BYTES && self.message_bytes > Self::BYTES_MAX {
            Reply::Error(Self::OMITTED)
        } else {
            self.message_bytes += message_bytes;
            reply
        });
    }

    /// All replies, in order.
    pub fn into_vec(self) -> Vec<Reply> {
        self.all
    }
}

/// Builds the elements of a reply that may contain the same large data many times. Stops building once the reply is too
/// large to be sent.
#[derive(Default)]
pub(crate) struct Elements {
    bytes: usize,
}

impl Elements {
    /// Returns the element that `build` creates, or a placeholder if the earlier elements already exceed the size limit
    /// of a reply. The client never sees the placeholder, because an oversized reply is replaced by an error.
    pub(crate) fn next(&mut self, build: impl FnOnce() -> Reply) -> Reply {
        if self.bytes > Replies::REPLY_BYTES_MAX || meter::is_spent() {
            return Reply::Error(Error::new("ERR too large"));
        }
        let element = build();
        self.bytes += element.bytes();
        element
    }
}

impl Reply {
    /// `OK`.
    pub const OK: Reply = Reply::Status(Cow::Borrowed("OK"));

    pub(crate) fn too_large() -> Reply {
        Reply::Error(Error::new(
            "ERR the reply exceeds 512 MiB and is not sent; request less at a time. If the command writes, it was \
             executed",
        ))
    }

    /// The approximate memory that the reply takes, including shared data.
    pub fn bytes(&self) -> usize {
        let more = match self {
            Reply::Bulk(data) => data.len(),
            Reply::Chunks(chunks) => chunks.iter().map(|data| data.len()).sum(),
            Reply::Verbatim(text) => text.len(),
            Reply::BigNumber(text) | Reply::Formatted(_, text) => text.len(),
            Reply::Array(all)
            | Reply::Map(all)
            | Reply::Set(all)
            | Reply::Pairs(all)
            | Reply::Named(all)
            | Reply::Push(all) => all.iter().map(Reply::bytes).sum(),
            // Ignore the recorded commands: they differ between members, but the size must be the same on all members.
            Reply::Traced(reply, _) => return reply.bytes(),
            _ => self.message_bytes(),
        };
        size_of::<Reply>() + more
    }

    /// The length of the statuses and errors in the reply.
    fn message_bytes(&self) -> usize {
        match self {
            Reply::Status(text) | Reply::Error(Error(text)) => text.len(),
            Reply::RawStatus(text) | Reply::RawError(text) => text.len(),
            Reply::Array(all)
            | Reply::Map(all)
            | Reply::Set(all)
            | Reply::Pairs(all)
            | Reply::Named(all)
            | Reply::Push(all) => all.iter().map(Reply::message_bytes).sum(),
            Reply::Traced(reply, _) => reply.message_bytes(),
            _ => 0,
        }
    }

    /// Adds a recorded command to the reply.
    pub fn with_call(self, call: RecordedCall) -> Reply {
        match self {
            Reply::Traced(own, mut calls) => {
                calls.push(call);
                Reply::Traced(own, calls)
            }
            own => Reply::Traced(Box::new(own), vec![call]),
        }
    }

    /// Removes the recorded commands from the reply, and returns them.
    pub fn take_calls(&mut self) -> Vec<RecordedCall> {
        let Reply::Traced(own, calls) = self else { return Vec::new() };
        let calls = std::mem::take(calls);
        *self = std::mem::replace(&mut **own, Reply::Null);
        calls
    }

    /// A status whose text comes from a script.
    pub(crate) fn script_status(text: Vec<u8>) -> Reply {
        match String::from_utf8(text) {
            Ok(text) => Reply::Status(text.into()),
            Err(error) => Reply::RawStatus(error.into_bytes().into()),
        }
    }

    /// An error whose text comes from a script.
    pub(crate) fn script_error(text: Vec<u8>) -> Reply {
        match String::from_utf8(text) {
            Ok(text) => Reply::Error(text.into()),
            Err(error) => Reply::RawError(error.into_bytes().into()),
        }
    }

    /// A bulk string reply that contains `text`.
    pub fn text(text: impl AsRef<[u8]>) -> Reply {
        let text = text.as_ref();
        if !meter::charge(120 + text.len() / 4, 2 * meter::ELEMENT_BYTES + text.len()) {
            return Reply::Null;
        }
        Reply::Bulk(Data::from(text))
    }

    /// A reply with a count.
    pub fn count(count: usize) -> Reply {
        Reply::Integer(i64::try_from(count).unwrap_or(i64::MAX))
    }

    /// A bulk string, or null if `data` is `None`.
    pub fn maybe(data: Option<&Data>) -> Reply {
        data.map_or(Reply::Null, |data| Reply::Bulk(Data::clone(data)))
    }

    /// An array of bulk strings.
    pub fn bulks<'a>(all: impl IntoIterator<Item = &'a Data>) -> Reply {
        Reply::Array(Reply::elements(all.into_iter().cloned()))
    }

    /// Bulk strings, as the elements of a reply.
    pub(crate) fn elements(all: impl IntoIterator<Item = Data>) -> Vec<Reply> {
        all.into_iter()
            .inspect(|_| meter::charge_accesses(1))
            .metered(40, meter::ELEMENT_BYTES)
            .map(Reply::Bulk)
            .collect()
    }
}

impl From<bool> for Reply {
    /// 1 or 0.
    fn from(flag: bool) -> Reply {
        Reply::Integer(i64::from(flag))
    }
}

impl From<Answer> for Reply {
    fn from(answer: Answer) -> Reply {
        answer.unwrap_or_else(Reply::Error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: a reply that was too large for the output buffer closed the connection without an error.
    #[test]
    fn oversized_reply_becomes_an_error() {
        let large = Data::from(vec![0; 8 << 20]);
        let reply = |count| Reply::Array(vec![Reply::Bulk(Data::clone(&large)); count]);
        let mut replies = Replies::default();
        for count in [1, 20, 65, 1] {
            replies.add(|| reply(count));
        }
        let all = replies.into_vec();
        assert_eq!(all[..2], [reply(1), reply(20)]);
        assert_eq!(all[2..], [Reply::too_large(), Reply::Error(Replies::REFUSAL)]);

        let mut replies = Replies::default();
        let mut calls = 0;
        for _ in 0..3 {
            replies.add_atomic(|| {
                calls += 1;
                reply(33)
            });
        }
        assert_eq!((calls, &replies.into_vec()[2]), (3, &Reply::Error(Replies::OMITTED)));
    }

    /// Regression: the text of statuses and errors did not count towards any limit, so a pipeline of scripts could
    /// exhaust the memory.
    #[test]
    fn long_messages_are_omitted_but_refuse_no_command() {
        let large = Data::from(vec![0; 8 << 20]);
        let reply = |count| Reply::Array(vec![Reply::RawStatus(Data::clone(&large)); count]);
        let mut replies = Replies::default();
        let mut calls = 0;
        for reply in [reply(65), reply(33), reply(1), Reply::OK] {
            replies.add(|| {
                calls += 1;
                reply
            });
        }
        let omitted = Reply::Error(Replies::OMITTED);
        let expected = [Reply::too_large(), reply(33), omitted, Reply::OK];
        assert_eq!((calls, replies.into_vec()), (4, expected.into()));
    }
}
