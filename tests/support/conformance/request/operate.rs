//! Parses administrative requests.

use prost::Message;
use quorate_proto::etcdserverpb::{
    DefragmentRequest, DowngradeRequest, MemberAddRequest, MemberPromoteRequest,
    MemberRemoveRequest, MemberUpdateRequest, MoveLeaderRequest,
};

use super::super::scope::Scope;
use super::{Fields, Shape};

/// Parses a request for a membership change or for maintenance.
pub(super) fn plain(
    verb: &str,
    fields: &mut Fields<'_>,
    scope: &Scope,
) -> Option<(&'static str, Vec<u8>, Shape)> {
    let id = |fields: &mut Fields<'_>, name| fields.number(name, scope).cast_unsigned();
    let urls = |fields: &mut Fields<'_>| {
        let urls = fields.take("peerURLs").unwrap_or_default();
        urls.split(',').filter(|url| !url.is_empty()).map(str::to_owned).collect::<Vec<_>>()
    };
    Some(match verb {
        "addmember" => {
            let request =
                MemberAddRequest { peer_ur_ls: urls(fields), is_learner: fields.flag("isLearner") };
            ("/etcdserverpb.Cluster/MemberAdd", request.encode_to_vec(), Shape::MemberAdd)
        }
        "removemember" => {
            let request = MemberRemoveRequest { id: id(fields, "ID") };
            ("/etcdserverpb.Cluster/MemberRemove", request.encode_to_vec(), Shape::MemberChange)
        }
        "updatemember" => {
            let request = MemberUpdateRequest { id: id(fields, "ID"), peer_ur_ls: urls(fields) };
            ("/etcdserverpb.Cluster/MemberUpdate", request.encode_to_vec(), Shape::MemberChange)
        }
        "promotemember" => {
            let request = MemberPromoteRequest { id: id(fields, "ID") };
            ("/etcdserverpb.Cluster/MemberPromote", request.encode_to_vec(), Shape::MemberChange)
        }
        "defragment" => {
            let request = DefragmentRequest {};
            ("/etcdserverpb.Maintenance/Defragment", request.encode_to_vec(), Shape::Defragment)
        }
        "moveleader" => {
            let request = MoveLeaderRequest { target_id: id(fields, "targetID") };
            ("/etcdserverpb.Maintenance/MoveLeader", request.encode_to_vec(), Shape::MoveLeader)
        }
        "downgrade" => {
            let request = DowngradeRequest {
                action: fields.choice("action", &["VALIDATE", "ENABLE", "CANCEL"]),
                version: fields.take("version").unwrap_or_default().to_owned(),
            };
            ("/etcdserverpb.Maintenance/Downgrade", request.encode_to_vec(), Shape::Downgrade)
        }
        _ => return None,
    })
}
