//! Requests for votes.

use openraft::errors::{NetworkError, RPCError, Unreachable};
use openraft::network::{NetVote, RPCOption};
use openraft::raft::{VoteRequest, VoteResponse};
use quorate_proto::quorate::peer::peer_client::PeerClient;

use super::{FLUSH_TIMEOUT_FACTOR, NetworkClient};
use crate::election::campaigns::pre_vote_response;
use crate::peers::wire;
use crate::types::TypeConfig;

impl NetworkClient {
    async fn request_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
        pre_vote: bool,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let channel =
            self.peers.vote_channel(self.target).map_err(|error| Unreachable::new(&error))?;
        let mut client = PeerClient::new(channel);
        let mut call = self.peers.request(self.target, wire::vote_request_to_pb(&request));
        // A vote waits for the voter's disk, whereas a pre-vote is not saved.
        call.set_timeout(option.hard_ttl() * if pre_vote { 1 } else { FLUSH_TIMEOUT_FACTOR });
        let response = if pre_vote { client.pre_vote(call).await } else { client.vote(call).await };
        match response {
            Ok(response) => {
                self.succeeded();
                wire::vote_response_from_pb(response.into_inner())
                    .map_err(|error| NetworkError::new(&error).into())
            }
            Err(status) => Err(self.failed(&status)),
        }
    }
}

impl NetVote<TypeConfig> for NetworkClient {
    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.campaigns.began(request.vote.leader_id.term);
        self.request_vote(request, option, false).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        // Hold back the campaign by refusing its pre-vote locally.
        if !self.campaigns.may_begin() {
            return Ok(pre_vote_response(false));
        }
        self.request_vote(request, option, true).await
    }
}
