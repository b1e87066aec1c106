//! Prints the responses to administrative requests.

use bytes::Bytes;
use quorate_proto::etcdserverpb::{
    DefragmentResponse, DowngradeResponse, MemberAddResponse, MoveLeaderResponse,
};

use super::super::request::Shape;
use super::{Printer, decode};

impl Printer<'_> {
    /// Prints `message` if it is the response to an administrative request, and returns whether it was printed.
    pub(super) fn operate(&mut self, shape: Shape, message: &Bytes) -> bool {
        match shape {
            Shape::MemberAdd => {
                let response: MemberAddResponse = decode(message);
                let head = self.header(0, response.header.as_ref());
                let member = response.member.unwrap_or_default();
                self.scope.learn_member(member.id);
                let urls = member.peer_ur_ls.join(",");
                let is_learner = member.is_learner;
                self.line(0, format!("added {head} peerURLs={urls} isLearner={is_learner}"));
                if !response.members.iter().any(|listed| listed.id == member.id) {
                    self.line(1, "IS-NOT-LISTED".to_owned());
                }
            }
            // The responses to all other membership changes consist of the header and the members.
            Shape::MemberChange => self.members(&decode(message)),
            Shape::Defragment => {
                let response: DefragmentResponse = decode(message);
                let head = self.header(0, response.header.as_ref());
                self.line(0, format!("defragment {head}"));
            }
            Shape::MoveLeader => {
                let response: MoveLeaderResponse = decode(message);
                let head = self.header(0, response.header.as_ref());
                self.line(0, format!("moveleader {head}"));
            }
            Shape::Downgrade => {
                let response: DowngradeResponse = decode(message);
                let head = self.header(0, response.header.as_ref());
                self.line(0, format!("downgrade {head} version={}", response.version));
            }
            _ => return false,
        }
        true
    }
}
