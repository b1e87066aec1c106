//! How the front end of a data model takes part in writing and applying the log.

use std::sync::Arc;

use futures_util::future::BoxFuture;

use super::audit::{Outcome, Record};
pub use super::writes::propose::Lane;
use quorate_proto::quorate::command::Proposal;
use quorate_proto::quorate::command::command::Body;
use quorate_raft::Node;
use quorate_state::{Api, Notices, Response};

/// Emits the audit records of a command, given its outcome.
pub type Describe = Box<dyn FnOnce(&Result<&Response, Outcome>, &mut dyn FnMut(Record)) + Send>;

/// Called after an attempt to write an amended proposal, with whether it was written. If not, it reverts the
/// amendment, because the proposal may be retried later.
pub type Amendment<'a> = Box<dyn FnOnce(bool, &mut Proposal) + Send + 'a>;

/// Callbacks of a front end. They start before the member does, when the log is replayed, and must not block.
pub trait LogHooks: Send + Sync {
    /// The API whose commands these hooks concern.
    fn api(&self) -> Api;

    /// The maximum size of a command.
    fn request_bytes_max(&self) -> usize;

    /// The lane of a command by its form: [`Lane::Renewal`], [`Lane::Small`], or [`Lane::Heavy`] if it may take long.
    fn lane(&self, _: &Body) -> Lane {
        Lane::Small
    }

    /// Whether a command of the heavy lane is fast with any data.
    fn is_brief(&self, _: &Node, _: &Body) -> bool {
        false
    }

    /// Keeps an [open-ended](quorate_state::Space::is_only_open_ended) command, for which this member has no room,
    /// from using the disk's reserve for locks.
    fn deny_disk_reserve(&self, _: &mut Body) {}

    /// Keeps what the audit records of a command need; `None` if it has no records.
    fn audit(&self, _: &Body) -> Option<Describe> {
        None
    }

    /// What the leader has to wait for before it can [amend](LogHooks::amend) a proposal.
    fn prepare<'a>(&'a self, _: &'a Node, _: &mut Proposal) -> Option<BoxFuture<'a, ()>> {
        None
    }

    /// Lets the leader set the data model's clocks in a proposal, which has its timestamp already.
    fn amend(&self, _: &Node, _: &mut Proposal) -> Option<Amendment<'_>> {
        None
    }

    /// An entry has changed the data. The state is still locked.
    fn changed(&self, _: &Notices) {}

    /// Like [`LogHooks::changed`], once the state is unlocked, and before clients get the entry's outcomes.
    fn deliver(&self, _: &mut Notices) {}

    /// A snapshot has replaced the state, which is still locked.
    fn state_replaced(&self) {}

    /// Like [`LogHooks::state_replaced`], once the state is unlocked.
    fn snapshot_installed(&self) {}
}

/// The hooks of all front ends.
#[derive(Clone, Default)]
pub(crate) struct Hooks(pub(super) Vec<Arc<dyn LogHooks>>);

impl Hooks {
    /// The hooks of `api`. etcd's API has none.
    pub(super) fn of(&self, api: Api) -> Option<&dyn LogHooks> {
        self.0.iter().map(Arc::as_ref).find(|hooks| hooks.api() == api)
    }

    /// Waits for [`LogHooks::prepare`]. Returns whether there was anything to wait for.
    pub(super) async fn prepare(&self, node: &Node, proposal: &mut Proposal) -> bool {
        let mut has_waited = false;
        for hooks in &self.0 {
            if let Some(prepared) = hooks.prepare(node, proposal) {
                prepared.await;
                has_waited = true;
            }
        }
        has_waited
    }

    pub(super) fn amend(&self, node: &Node, proposal: &mut Proposal) -> Vec<Amendment<'_>> {
        self.0.iter().filter_map(|hooks| hooks.amend(node, proposal)).collect()
    }
}
