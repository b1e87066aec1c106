//! Downgrade: pins the cluster's feature level, so that all members can be rolled back to the previous release.
//!
//! The API is the same as etcd's: the target has to be one minor version below the current version. The effect differs
//! from etcd. While a downgrade is enabled, the feature level does not rise ([`quorate_state::level`]), and every
//! member can be replaced by a release that supports this level.

use bytes::Bytes;
use quorate_base::release;
use quorate_grpc::{self as grpc, Code, Status};
use quorate_proto::etcdserverpb::downgrade_request::DowngradeAction;
use quorate_proto::etcdserverpb::{DowngradeInfo, DowngradeRequest, DowngradeResponse};
use quorate_proto::quorate::command::HoldLevel;
use quorate_proto::quorate::command::command::Body;
use quorate_state::RequestError;

use super::Api;

impl Api {
    /// Validates, enables or cancels a downgrade.
    pub(super) async fn downgrade(&self, message: Bytes) -> Result<Bytes, Status> {
        let request: DowngradeRequest = grpc::decode(message)?;
        match DowngradeAction::try_from(request.action) {
            Ok(DowngradeAction::Validate) => {
                self.member.reads.barrier(self.client.worker()).await?;
                target(&request.version)?;
                if self.member.reads.downgrade_target().is_some() {
                    return Err(RequestError::DowngradeInProcess.into());
                }
            }
            Ok(DowngradeAction::Enable) => {
                let target = target(&request.version)?;
                self.set_downgrade_target(target).await?;
            }
            Ok(DowngradeAction::Cancel) => self.set_downgrade_target(String::new()).await?,
            // As in etcd: an unknown action.
            Err(_) => {
                return Err(Status::new(Code::Unknown, "etcdserver: unknown method"));
            }
        }
        let version =
            cluster_version().map_or(String::new(), |(major, minor)| format!("{major}.{minor}"));
        let header = Some(self.member.reads.latest_header());
        Ok(grpc::encode(&DowngradeResponse { header, version }))
    }

    async fn set_downgrade_target(&self, target: String) -> Result<(), Status> {
        let set_downgrade_target = Body::HoldLevel(HoldLevel { target });
        let applied = self.member.writes.propose(&self.client, set_downgrade_target).await?;
        applied.outcome.map(drop).map_err(Status::from)
    }

    /// The downgrade state that Status reports.
    pub(super) fn downgrade_info(&self) -> DowngradeInfo {
        let target_version = self.member.reads.downgrade_target().unwrap_or_default();
        DowngradeInfo { enabled: !target_version.is_empty(), target_version }
    }
}

/// Parses the target version, which has to be one minor version below the cluster's.
fn target(text: &str) -> Result<String, Status> {
    let refuse = |text| Status::new(Code::InvalidArgument, text);
    let wrong = || refuse("etcdserver: wrong downgrade target version format");
    let (major, minor) = major_minor(text).ok_or_else(wrong)?;
    let allowed = cluster_version().is_some_and(|own| own == (major, minor.saturating_add(1)));
    if !allowed {
        return Err(refuse("etcdserver: invalid downgrade target version"));
    }
    Ok(format!("{major}.{minor}.0"))
}

fn cluster_version() -> Option<(i64, i64)> {
    major_minor(release::CLUSTER_VERSION)
}

/// Major and minor number of a version with two or three numbers. Pre-release and build suffixes are ignored.
fn major_minor(text: &str) -> Option<(i64, i64)> {
    let text = text.split(['-', '+']).next().unwrap_or_default();
    let major_minor =
        text.split('.').map(|number| number.parse().ok()).collect::<Option<Vec<i64>>>()?;
    match major_minor[..] {
        [major, minor] | [major, minor, _] => Some((major, minor)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn target_is_one_minor_version_below() {
        assert_eq!(target("3.6").unwrap(), "3.6.0");
        assert_eq!(target("3.6.4").unwrap(), "3.6.0");
        for invalid in ["3.7", "3.5.0", "4.6", "2.6.0", "3.9223372036854775807"] {
            assert!(
                target(invalid).unwrap_err().message.contains("invalid downgrade"),
                "{invalid}"
            );
        }
        for wrong in ["", "3", "3.x", "3.6.0.1", "v3.6", "3.9223372036854775808"] {
            assert!(target(wrong).unwrap_err().message.contains("wrong downgrade"), "{wrong}");
        }
    }
}
