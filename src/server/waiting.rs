//! The parts of a member's wait for its cluster that are outside of `bootstrap`.

use std::convert::Infallible;
use std::time::Duration;

use quorate_base::config::{Config, ThisMachine};
use quorate_raft::Node;
use quorate_tasks as tasks;

use crate::api::waiting::WaitingApi;

/// The interval at which a machine that is missing from its list resolves the hosts again.
const LIST_POLL: Duration = Duration::from_secs(2);

/// An ordinary first election takes less than this.
const FIRST_ELECTION_TIME: Duration = Duration::from_secs(2);

/// In an ordinary start, the feature level rises within this time after an election.
const LEVEL_POLL: Duration = Duration::from_secs(3);

const LEADER_POLL: Duration = Duration::from_millis(50);

/// Completes if `--quorate-members` lacked this machine, but now has it, because a name resolves or an address has
/// arrived. The member must then start again.
pub(super) async fn until_listed(config: &Config) {
    let Some(list) = config.members.clone().filter(|list| list.lacks_machine) else {
        return std::future::pending().await;
    };
    loop {
        tokio::time::sleep(LIST_POLL).await;
        let list = list.clone();
        let is_listed = tasks::spawn_blocking(move || list.find(&ThisMachine).is_some());
        if is_listed.await.unwrap_or(false) {
            return tracing::info!("this machine is one of --quorate-members now; restarting");
        }
    }
}

/// Reports the wait for the first leader. It lasts if `member init` was interrupted after this member had created its
/// files, but before the others had.
pub(super) async fn explain_formation(node: &Node, api: &WaitingApi) -> Infallible {
    let elected = || async {
        while node.leader().is_none() {
            tokio::time::sleep(LEADER_POLL).await;
        }
    };
    if tokio::time::timeout(FIRST_ELECTION_TIME, elected()).await.is_err() {
        api.set_forming();
        api.waiting.set_reason(
            "this member has begun to form a new cluster, and waits for the others. If they wait, too, repeat \
             `quoratectl member init`",
        );
        elected().await;
        api.waiting.end();
    }
    std::future::pending().await
}

/// Reports why the feature level does not rise to one at which this member serves.
pub(super) async fn explain_level(node: &Node, api: &WaitingApi) -> Infallible {
    let mut reported = None;
    while tokio::time::timeout(LEVEL_POLL, node.wait_for_floor()).await.is_err() {
        let obstacle = node.floor_obstacle().await;
        if let Some(reason) = obstacle.as_ref().filter(|_| obstacle != reported) {
            tracing::warn!("{reason}");
            api.waiting.set_reason(reason);
            reported = obstacle;
        }
    }
    if reported.is_some() {
        api.waiting.end();
    }
    std::future::pending().await
}
