//! What the member calls: when it writes and applies entries, and for background work.

use std::sync::Arc;

use quorate_base::limits;
use quorate_member::hooks::{Amendment, Describe, Lane, LogHooks};
use quorate_member::{Client, FrontEnd, Member, Worker};
use quorate_proto::quorate::command::Proposal;
use quorate_proto::quorate::command::command::Body;
use quorate_raft::Node;
use quorate_state::{Api, Notices};
use quorate_tasks as tasks;

use super::connections::Connections;
use super::{LocalZooKeeperState, ZooKeeperService, audit};

/// Larger commands are expensive, because they can have thousands of operations.
const EXPENSIVE_BYTES: usize = 256 * 1024;

impl LogHooks for LocalZooKeeperState {
    fn api(&self) -> Api {
        Api::ZooKeeper
    }

    fn request_bytes_max(&self) -> usize {
        // One command can hold several requests. The connection limits the size of each request.
        limits::REQUEST_BYTES_MAX
    }

    fn lane(&self, command: &Body) -> Lane {
        match command {
            Body::Zookeeper(it) if quorate_zookeeper::Command::is_renewal(it) => Lane::Renewal,
            Body::Zookeeper(it) if it.len() > EXPENSIVE_BYTES => Lane::Heavy,
            _ => Lane::Small,
        }
    }

    fn audit(&self, command: &Body) -> Option<Describe> {
        let Body::Zookeeper(encoded) = command.clone() else { return None };
        Some(Box::new(move |response, emit| audit::records(&encoded, response, emit)))
    }

    fn amend(&self, node: &Node, proposal: &mut Proposal) -> Option<Amendment<'_>> {
        let start = self.term.start_in(node, proposal)?;
        Some(Box::new(move |is_written, proposal| self.term.finish(&start, is_written, proposal)))
    }

    fn changed(&self, notices: &Notices) {
        if !notices.zookeeper.is_empty() {
            self.workers.iter().for_each(|connections| connections.offer(&notices.zookeeper));
        }
    }

    fn state_replaced(&self) {
        self.workers.iter().for_each(Connections::reset);
    }
}

impl FrontEnd for LocalZooKeeperState {
    fn maintain(&self, member: &Arc<Member>, client: &Client) {
        ZooKeeperService::of(member).maintain(client);
    }

    fn start_worker(&self, member: &Arc<Member>, worker: &Arc<Worker>) {
        let service = ZooKeeperService::of(member);
        tasks::spawn("zookeeper-events", service.deliver_events(Arc::clone(worker)));
    }
}
