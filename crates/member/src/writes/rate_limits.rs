//! Rate limits for the writes of users. The limits are replicated; each member enforces them for its own clients.

use quorate_proto::quorate::command::RateLimit;
use quorate_proto::quorate::command::command::Body;
use quorate_tasks::clock;

use crate::{Client, Error, Writes};

impl Writes {
    /// Sets or removes the rate limit of a user. Other members enforce it within a fraction of a second.
    ///
    /// # Errors
    /// See [`Writes::propose`]; also if the user does not exist.
    pub async fn set_rate_limit(&self, client: &Client, limit: RateLimit) -> Result<(), Error> {
        self.propose(client, Body::RateLimit(limit)).await?.outcome?;
        self.rate_limiter.update(self.reads.state().await.rate_limits(), clock::now());
        Ok(())
    }

    /// All rate limits, ordered by user.
    ///
    /// # Errors
    /// See [`Reads::barrier`](crate::Reads::barrier).
    pub async fn rate_limits(&self, client: &Client) -> Result<Vec<RateLimit>, Error> {
        self.reads.barrier(client.worker()).await?;
        Ok(self.reads.state().await.rate_limits().to_vec())
    }

    /// Loads changes of the replicated limits into the rate limiter. Called several times per second.
    pub(super) fn update_rate_limits(&self) {
        // Skip the update if the state is locked. The next call follows soon.
        if let Some(state) = self.node.state.try_read() {
            self.rate_limiter.update(state.rate_limits(), clock::now());
        }
    }
}
