//! A gRPC call that stays open while a test case does other things: a bidirectional stream, or a request whose response
//! is read later.
//!
//! A separate task buffers incoming messages in memory, so that a case that reads slowly does not block other calls on
//! the connection. Dropping a call cancels it.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::poll_fn;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::{Code, Status};

use super::client::{Client, Metadata};
use super::print::watch::WatchLog;
use super::request::Shape;

/// Timeout for the next message of a call.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(10);

/// The next event of a call.
#[derive(Clone, Debug)]
pub enum Next {
    Message(Bytes),
    /// The status after the last message. It is returned again by every later read.
    End(Status),
    /// No message arrived within the timeout.
    Nothing,
}

/// One call of a case.
#[derive(Debug)]
pub struct Call {
    /// How its responses are printed.
    pub shape: Shape,
    /// What its watchers have received so far.
    pub watched: WatchLog,
    requests: Option<UnboundedSender<Bytes>>,
    answers: UnboundedReceiver<Result<Bytes, Status>>,
    put_back: VecDeque<Bytes>,
    end: Option<Status>,
    _pump: JoinSet<()>,
}

impl Call {
    /// Starts a call of the method `path`; requests are sent with [`Call::send`].
    pub fn open(client: &Client, path: &str, metadata: &[Metadata], shape: Shape) -> Call {
        let (requests, mut queue) = unbounded_channel();
        let (answer, answers) = unbounded_channel();
        let mut client = client.clone();
        let path = path.to_owned();
        let metadata = metadata.to_vec();
        let mut pump = JoinSet::new();
        pump.spawn(async move {
            let queue = poll_fn(move |context| queue.poll_recv(context));
            let end = client.exchange(&path, queue, &metadata, &answer).await;
            let status = end.err().unwrap_or_else(|| Status::new(Code::Ok, ""));
            // Ignore the error: `send` fails only if the test case has dropped the `Call`.
            answer.send(Err(status)).ok();
        });
        Call {
            shape,
            watched: WatchLog::default(),
            requests: Some(requests),
            answers,
            put_back: VecDeque::new(),
            end: None,
            _pump: pump,
        }
    }

    /// Sends one message, unless the call has ended.
    pub fn send(&self, message: Bytes) {
        let requests = self.requests.as_ref().expect("a case does not send after `close`");
        requests.send(message).ok();
    }

    /// Closes the client's half of the call.
    pub fn close(&mut self) {
        self.requests = None;
    }

    /// Whether both halves are open, as far as the client knows.
    pub fn is_open(&self) -> bool {
        self.requests.is_some() && self.end.is_none()
    }

    /// Whether the case has read everything, including the end.
    pub fn has_ended(&self) -> bool {
        self.end.is_some() && self.put_back.is_empty()
    }

    /// Waits for the next message or the end.
    pub async fn next(&mut self) -> Next {
        self.next_within(MESSAGE_TIMEOUT).await
    }

    /// As [`Call::next`], with another timeout.
    pub async fn next_within(&mut self, limit: Duration) -> Next {
        if let Some(message) = self.put_back.pop_front() {
            return Next::Message(message);
        }
        if let Some(status) = &self.end {
            return Next::End(status.clone());
        }
        match timeout(limit, self.answers.recv()).await {
            Ok(Some(Ok(message))) => Next::Message(message),
            Ok(Some(Err(status))) => {
                self.end = Some(status.clone());
                Next::End(status)
            }
            Ok(None) => unreachable!("the pump says how a call ended"),
            Err(_) => Next::Nothing,
        }
    }

    /// The next message or the end, if it has already arrived.
    pub fn next_now(&mut self) -> Next {
        if let Some(message) = self.put_back.pop_front() {
            return Next::Message(message);
        }
        match self.answers.try_recv() {
            Ok(Ok(message)) => Next::Message(message),
            Ok(Err(status)) => {
                self.end = Some(status.clone());
                Next::End(status)
            }
            Err(_) => self.end.clone().map_or(Next::Nothing, Next::End),
        }
    }

    /// Puts `messages` back, so that the next reads return them in this order, before any other message.
    pub fn put_back(&mut self, messages: Vec<Bytes>) {
        for message in messages.into_iter().rev() {
            self.put_back.push_front(message);
        }
    }

    /// Whether a message or the end of the call has arrived. The message stays unread.
    pub fn has_answered(&mut self) -> bool {
        match self.next_now() {
            Next::Message(message) => {
                self.put_back(vec![message]);
                true
            }
            Next::End(_) => true,
            Next::Nothing => false,
        }
    }
}
