//! Records who changed what. Changes to access rights and to the membership go to the member's log output. All writes
//! go to the audit log, which is a separate file.
//!
//! A write is recorded by the member that received it, because only that member knows the client's address. The worker
//! thread records the write when it returns the outcome, so neither `apply` nor a replay of the Raft log is involved. A
//! separate task waits for the outcome, so that the write is recorded even if the client disconnects first.
//!
//! | file | contents |
//! |---|---|
//! | `command` | what is recorded of each command |
//! | `access` | changes of users, roles, access keys, rate limits and members, with etcd's messages |
//! | `record`, `fields` | a record and its lines; bounded JSON |
//! | `log`, `file` | the queue of the audit log; its thread and its file |
//!
//! **Invariant:** no record contains a value, a password, its hash, a token or a secret key.

mod access;
mod command;
mod fields;
mod file;
mod log;
mod record;

use std::sync::Arc;

use tokio::sync::oneshot;

pub use access::record as access_record;
pub use fields::{Fields, List};
pub use log::{AuditLog, AuditLogError};
pub use record::{Note, Outcome, Record};

use quorate_proto::quorate::command::command::Body;
use quorate_raft::{Node, StateLock};
use quorate_state::{Applied, Caller};
use quorate_tasks as tasks;

use super::hooks::Hooks;
use super::{Client, Error, MemberOptions, Reply};
use command::Write;
use record::Author;

/// A write that is recorded once its outcome is known.
pub(super) struct AuditedWrite {
    recorder: Recorder,
    write: Write,
    /// The client's message; empty if it has sent none.
    message: String,
    state: Arc<StateLock>,
}

/// Writes the records of one request.
pub struct Recorder {
    pub(super) author: Author,
    /// The audit log if it is enabled, and the token by which it counts the requests in flight.
    log: Option<(Arc<AuditLog>, Arc<()>)>,
}

impl Recorder {
    /// Logs the outcome of `record`, and appends it to the audit log if there is one.
    pub fn record(&self, record: &Record) {
        record.log_outcome(&self.author);
        if let Some((log, _)) = &self.log {
            log.append(&record.audit_fields(&self.author));
        }
    }
}

/// Records the requests of this member's clients.
pub struct Auditor {
    pub(super) options: Arc<MemberOptions>,
    pub(super) node: Arc<Node>,
    pub(super) hooks: Hooks,
}

impl Auditor {
    /// Starts to record `command`; `None` if it is not recorded.
    pub(super) fn begin(&self, client: &Client, command: &Body) -> Option<Box<AuditedWrite>> {
        let is_wanted = self.options.audit_log.is_some()
            || client.note().is_some()
            || matches!(
                command,
                Body::Auth(_) | Body::RateLimit(_) | Body::Retention(_) | Body::Copy(_)
            );
        if !is_wanted || *client.caller() == Caller::Member {
            return None;
        }
        let state = Arc::clone(&self.node.state);
        let write = Write::of(command, client, &state, &self.hooks)?;
        let recorder = self.recorder(client);
        if let Write::Single(record) | Write::OfUser(record, _) = &write {
            record.log_request(&recorder.author);
        }
        let message = client.message().to_owned();
        Some(Box::new(AuditedWrite { recorder, write, message, state }))
    }

    /// A recorder for the requests of `client`.
    pub fn recorder(&self, client: &Client) -> Recorder {
        let log = self.options.audit_log.as_ref().map(|log| (Arc::clone(log), log.in_flight()));
        let user = match client.caller() {
            Caller::User { name, .. } => Arc::clone(name),
            Caller::Anonymous | Caller::Member => Arc::default(),
        };
        Recorder { author: Author { user, address: client.address() }, log }
    }

    /// Ends the audit log, and waits briefly until its records are in the file. Stop the member first.
    pub async fn close(&self) {
        if let Some(log) = &self.options.audit_log {
            log.close().await;
        }
    }
}

impl AuditedWrite {
    /// Records that the write was not admitted.
    pub(super) fn refused(self, error: &Error) {
        self.finish(Err(error));
    }

    /// Records the write when `outcome` arrives, and then forwards the outcome to the returned receiver.
    pub(super) fn follow(
        mut self: Box<Self>,
        outcome: oneshot::Receiver<Reply>,
    ) -> oneshot::Receiver<Reply> {
        let (sender, receiver) = oneshot::channel();
        // These tasks are bounded: the proposer's queue limits their number, and the request timeout their duration.
        tasks::spawn("audit", async move {
            let reply = outcome.await.unwrap_or(Err(Error::Stopped));
            if let (Write::OfUser(record, roles), Ok(Applied { outcome: Ok(_), .. })) =
                (&mut self.write, &reply)
            {
                roles.add_to(record, self.state.read_for_client().await.auth());
            }
            self.finish(reply.as_ref());
            // The receiver is gone if the client disconnected.
            sender.send(reply).ok();
        });
        receiver
    }

    fn finish(self, reply: Result<&Applied, &Error>) {
        let AuditedWrite { recorder, write, message, .. } = self;
        write.records(reply, &mut |mut record| {
            if !message.is_empty() {
                record.details.text("message", &message);
            }
            recorder.record(&record);
        });
    }
}
