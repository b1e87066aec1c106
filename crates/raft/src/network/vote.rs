//! Requests for votes.

use openraft::errors::{NetworkError, RPCError};
use openraft::network::{NetVote, RPCOption};
use openraft::raft::{VoteRequest, VoteResponse};
use quorate_state::level::FLOOR;

use super::{FLUSH_TIMEOUT_FACTOR, NetworkClient, client_on};
use crate::election::campaigns::pre_vote_response;
use crate::peers::{Traffic, wire};
use crate::types::TypeConfig;

impl NetworkClient {
    async fn request_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
        pre_vote: bool,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        // With such votes, this member would raise the level, and so stop the members that have elected it.
        if self.peers.version().supported_by(self.target).is_some_and(|level| level < FLOOR) {
            return Err(NetworkError::from_string("the member's release is too old").into());
        }
        let mut client = client_on(self.channel(Traffic::Control)?);
        // A vote waits for the voter's disk, whereas a pre-vote is not saved.
        let timeout = option.hard_ttl() * if pre_vote { 1 } else { FLUSH_TIMEOUT_FACTOR };
        let message = wire::vote_request_to_pb(&request, &self.log.claim());
        let call = self.peers.request_within(timeout, self.target, message);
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
        self.campaigns.began(request.vote.leader_id.term.0);
        self.request_vote(request, option, false).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.campaigns.wait_after_stall().await;
        self.campaigns.wait_for_favorites(&self.peers).await;
        // Hold back the campaign by refusing its pre-vote locally.
        if !self.campaigns.may_begin() {
            return Ok(pre_vote_response(false));
        }
        self.request_vote(request, option, true).await
    }
}
