//! What the source must be, so that a copy can replace it.

use quorate_proto::etcdserverpb::StatusResponse;
use quorate_proto::quorate::operate::OutlookRequest;
use quorate_proto::quorate::operate::copy_state::Phase;
use quorate_proto::quorate::operate::operate_client::OperateClient;
use quorate_state::level::{FLOOR, release_of};
use tonic::Response;

use super::cluster::{Cluster, is_unknown};
use super::version::{self, Version};
use crate::client::metrics::MetricsPage;
use crate::error::Error;

/// The oldest release of etcd whose alarm CORRUPT is known to stop all changes of keys and leases.
const ETCD_VERSION_MIN: Version = (3, 4);

/// Before this release, a new alarm NOSPACE replaces the effect of the alarm CORRUPT, and so permits deletions again.
const ETCD_VERSION_WITH_FIRM_FENCE: Version = (3, 6);

/// More than the largest request that etcd recommends. A fenced database does not grow, so only a request can exceed the
/// quota.
const QUOTA_MARGIN_BYTES: f64 = 12e6;

/// Fails unless the fence stops all new revisions of the source.
pub(super) async fn check_fence(source: &Cluster) -> Result<(), Error> {
    let too_old = || Error::Hinted {
        text: format!(
            "the source is below feature level {FLOOR}, so its fence may not stop all new revisions"
        ),
        hint: format!(
            "Upgrade all its members to Quorate {} or later, and cancel any downgrade.",
            release_of(FLOOR)
        ),
    };
    if let Some(status) = source.copy_status().await? {
        if status.copy.is_some_and(|copy| copy.phase() != Phase::Open) {
            let text =
                "the source is itself a copy, and the cluster that it follows still accepts writes";
            return Err(Error::General(text.to_owned()));
        }
        return if status.feature_level >= FLOOR.0 { Ok(()) } else { Err(too_old()) };
    }
    // A Quorate without `CopyStatus` reports a version of etcd, so recognize it by another call that etcd lacks.
    let is_quorate = source.call(&OutlookRequest {}, |session, request| async move {
        match OperateClient::new(session.channel).outlook(request).await {
            Err(status) if std::error::Error::source(&status).is_some() => Err(status),
            result => Ok(Response::new(!result.is_err_and(|status| is_unknown(&status)))),
        }
    });
    if is_quorate.await? {
        return Err(too_old());
    }
    let StatusResponse { version, errors, .. } = source.status().await?;
    let is_fenceable = version::parse(&version).is_some_and(|member| member >= ETCD_VERSION_MIN);
    // Each member applies the alarm in its own way, so the oldest one decides.
    let oldest = match version::of_cluster(source).await {
        Some(oldest) if oldest >= ETCD_VERSION_WITH_FIRM_FENCE => return Ok(()),
        Some(oldest @ (major, minor)) if oldest < ETCD_VERSION_MIN => format!("{major}.{minor}"),
        _ if is_fenceable => return check_quota(source, &errors).await,
        _ => version.escape_debug().to_string(),
    };
    Err(Error::Hinted {
        text: format!("the source is etcd {oldest}, which cannot be fenced reliably"),
        hint: "Upgrade all its members to release 3.4 or later.".to_owned(),
    })
}

/// Fails if a refused write could raise the alarm NOSPACE behind the fence. `errors` are those of the source's status.
async fn check_quota(source: &Cluster, errors: &[String]) -> Result<(), Error> {
    let room_bytes = |page: &MetricsPage| {
        Some(
            page.sum("etcd_server_quota_backend_bytes")?
                - page.sum("etcd_mvcc_db_total_size_in_bytes")?,
        )
    };
    let pages = source.client.metrics().await;
    let is_near = pages.iter().filter_map(room_bytes).any(|bytes| bytes < QUOTA_MARGIN_BYTES);
    if !is_near || errors.iter().any(|error| error.contains("NOSPACE")) {
        return Ok(());
    }
    Err(Error::Hinted {
        text: "the source is close to its quota, and in its release a new alarm NOSPACE would break the fence".to_owned(),
        hint: "Compact and defragment it, or raise its --quota-backend-bytes.".to_owned(),
    })
}
