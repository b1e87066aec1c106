//! `quoratectl member continue-alone`: the running member becomes a cluster of one.
//!
//! 1. While it still runs, it checks the others, copies its files, and checks the others again.
//! 2. It stops Raft, brings the copy up to date, and appends the entries that remove the others.
//! 3. It responds, and restarts.
//!
//! **Invariant:** the request exists only in memory, and only while its call lasts. So it acts now or never, and a
//! member that crashes before the entries are durable starts as an ordinary one.

use quorate_base::config::{Config, Url};
use quorate_grpc::{Code, Status};
use quorate_member::Member;
use quorate_proto::quorate::operate::{ContinueAloneResponse, Survivor};
use quorate_raft::AloneIntent;
use tokio::sync::{mpsc, oneshot};

use super::data_copy::DataCopy;
use super::options::advertised_urls;
use crate::api::etcd::{AloneRequest, AloneRequests};

/// A confirmed request that has passed all checks of the running member.
pub(super) struct Decision {
    survivor: Survivor,
    copy: DataCopy,
    intent: AloneIntent,
    reply: oneshot::Sender<Result<ContinueAloneResponse, Status>>,
}

/// Connects the API with [`until_decided`]. Further calls wait while one is being handled.
pub(super) fn channel(config: &Config) -> (AloneRequests, mpsc::Receiver<AloneRequest>) {
    let (sender, receiver) = mpsc::channel(1);
    let has_tls = config.listen_client_urls.iter().any(Url::is_secure);
    let needs_certificate = has_tls && config.tls.clients.requires_client_certificate();
    (AloneRequests { sender, needs_certificate }, receiver)
}

/// Responds to `requests` until the member has to stop for one of them.
pub(super) async fn until_decided(
    config: &Config,
    member: &Member,
    mut requests: mpsc::Receiver<AloneRequest>,
) -> Decision {
    while let Some(AloneRequest { confirmed, reply }) = requests.recv().await {
        let result = match confirmed {
            None => describe(member).await.map(|survivor| response(config, survivor, Vec::new())),
            Some(survivor) => {
                let intent = member.node().membership.intend_to_continue_alone();
                match prepare(config, member, &survivor).await {
                    Ok(copy) if !reply.is_closed() => {
                        return Decision { survivor, copy, reply, intent };
                    }
                    Ok(_) => continue,
                    Err(refusal) => Err(refusal),
                }
            }
        };
        // Fails only if the call has ended.
        reply.send(result).ok();
    }
    std::future::pending().await
}

async fn describe(member: &Member) -> Result<Survivor, Status> {
    member.node().membership.describe_survivor().await.map_err(|active| {
        let text = format!("nothing was changed, because {active}");
        Status::new(Code::FailedPrecondition, text)
    })
}

async fn prepare(
    config: &Config,
    member: &Member,
    confirmed: &Survivor,
) -> Result<DataCopy, Status> {
    check_unchanged(member, confirmed).await?;
    let copy = DataCopy::begin(config).await.map_err(copy_failed)?;
    // The copy can take minutes.
    check_unchanged(member, confirmed).await?;
    Ok(copy)
}

async fn check_unchanged(member: &Member, confirmed: &Survivor) -> Result<(), Status> {
    let current = describe(member).await?;
    // The last index is left out: a former leader may still append entries, and those are kept.
    let facts = |it: &Survivor| {
        let others = it.others.iter().map(|other| (other.id, other.error.is_empty()));
        (it.id, it.committed_index, it.has_diverged, Vec::from_iter(others))
    };
    if facts(&current) == facts(confirmed) && (current.has_diverged || !current.others.is_empty()) {
        Ok(())
    } else {
        Err(outdated())
    }
}

fn outdated() -> Status {
    let text =
        "nothing was changed, because the cluster is no longer as it was shown. Repeat the command";
    Status::new(Code::Aborted, text)
}

fn copy_failed(error: std::io::Error) -> Status {
    let text = format!(
        "nothing was changed, because the data cannot be copied: {error}. If there is no room, stop the member, copy its \
         data elsewhere, and start it once with --force-new-cluster"
    );
    Status::new(Code::FailedPrecondition, text)
}

fn response(config: &Config, survivor: Survivor, copies: Vec<String>) -> ContinueAloneResponse {
    let data_dir = config.data_dir.display().to_string();
    ContinueAloneResponse { survivor: Some(survivor), data_dir, copies }
}

impl Decision {
    /// Removes the other members of `member`, which has stopped, and responds.
    pub(super) async fn carry_out(self, config: &Config, member: &Member) {
        let Decision { survivor, copy, reply, intent } = self;
        // It lasts until the process restarts.
        std::mem::forget(intent);
        let membership = &member.node().membership;
        let result = async {
            if membership.committed_index() != survivor.committed_index {
                return Err(outdated());
            }
            let copies = copy.finish().await.map_err(copy_failed)?;
            let copies = Vec::from_iter(copies.iter().map(|path| path.display().to_string()));
            tracing::warn!(
                paths = copies.join(","),
                "the data was copied; delete that when you no longer need it"
            );
            if reply.is_closed() {
                return Err(Status::new(
                    Code::Cancelled,
                    "nothing was changed, because the call has ended",
                ));
            }
            membership.continue_alone(advertised_urls(config).as_deref()).await.map_err(|error| {
                let text = format!("{error}. The member restarts; repeat the command to learn whether it is alone");
                Status::new(Code::Internal, text)
            })?;
            Ok(response(config, survivor, copies))
        };
        let result = result.await;
        if let Err(status) = &result {
            tracing::error!("`quoratectl member continue-alone` has failed: {}", status.message);
        }
        // Fails only if the call has ended.
        reply.send(result).ok();
    }
}
