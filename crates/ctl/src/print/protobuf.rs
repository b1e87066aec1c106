//! `-w protobuf`: the response as it is encoded on the wire.

use prost::Message;
use quorate_proto::etcdserverpb::{
    AuthRoleAddResponse, MemberAddResponse, MemberRemoveResponse, ResponseHeader, WatchResponse,
};

use super::output::{AuthOutput, MemberChange, Output};

/// The encoded message; `None` if etcdctl does not support the format for this output.
pub(super) fn encode(output: &Output<'_>) -> Option<Vec<u8>> {
    match output {
        Output::Get(response) => Some(response.encode_to_vec()),
        Output::Put(response) => Some(response.encode_to_vec()),
        Output::Delete(response) => Some(response.encode_to_vec()),
        Output::Txn(response) => Some(response.encode_to_vec()),
        Output::MemberList(response) => Some(response.encode_to_vec()),
        Output::MemberChange(MemberChange { header, added, members, .. }) => {
            let header = *header;
            let members = members.clone();
            Some(match added {
                Some((_, member)) => {
                    let member = Some(member.clone());
                    MemberAddResponse { header, member, members }.encode_to_vec()
                }
                // The responses to removing, updating and promoting a member encode identically, so one type can stand
                // for all three.
                None => MemberRemoveResponse { header, members }.encode_to_vec(),
            })
        }
        // As in etcdctl, clear the fields that only its client library uses.
        Output::Watch(response) => {
            let response = WatchResponse {
                watch_id: 0,
                cancel_reason: String::new(),
                fragment: false,
                ..(*response).clone()
            };
            Some(response.encode_to_vec())
        }
        Output::Alarm(response) => Some(response.encode_to_vec()),
        Output::Downgrade(_, response) => Some(response.encode_to_vec()),
        Output::Auth(output) => Some(encode_auth(output)),
        // The response is an empty message.
        Output::MoveLeader { .. } => Some(Vec::new()),
        // For the following responses, etcdctl encodes only the header.
        Output::LeaseGrant(response) => encode_header(response.header.as_ref()),
        Output::LeaseKeepAlive(response) => encode_header(response.header.as_ref()),
        Output::LeaseTimeToLive(response, _) => encode_header(response.header.as_ref()),
        Output::Leases(response) => encode_header(response.header.as_ref()),
        Output::LeaseRevoke(..)
        | Output::EndpointStatus(_)
        | Output::EndpointHealth(_)
        | Output::EndpointHashKv(_) => None,
    }
}

fn encode_header(header: Option<&ResponseHeader>) -> Option<Vec<u8>> {
    Some(header.copied().unwrap_or_default().encode_to_vec())
}

fn encode_auth(output: &AuthOutput<'_>) -> Vec<u8> {
    match output {
        // All responses to changes contain only a header, so they encode identically, and one type can stand for all.
        AuthOutput::Changed(header, _) => AuthRoleAddResponse { header: *header }.encode_to_vec(),
        AuthOutput::Role(_, response) => response.encode_to_vec(),
        AuthOutput::Roles(response) => response.encode_to_vec(),
        AuthOutput::User(_, response) => response.encode_to_vec(),
        AuthOutput::Users(response) => response.encode_to_vec(),
        AuthOutput::Status(response) => response.encode_to_vec(),
    }
}
