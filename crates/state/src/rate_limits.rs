//! The rate limits of users. The state only stores them: members enforce them before they propose a write.

use quorate_proto::quorate::command::RateLimit;

use crate::kv::write::PendingWrites;
use crate::{AuthError, RequestError, Response, State};

impl State {
    /// All rate limits, ordered by user.
    pub fn rate_limits(&self) -> &[RateLimit] {
        &self.cluster.rate_limits
    }

    pub(crate) fn set_rate_limit(
        &mut self,
        limit: &RateLimit,
        pending: &mut PendingWrites,
    ) -> Result<Response, RequestError> {
        if !self.auth.has_user(&limit.user) {
            return Err(AuthError::UserNotFound.into());
        }
        self.remove_rate_limit(&limit.user, pending);
        if limit.writes_per_second > 0 {
            let limits = &mut self.cluster.rate_limits;
            limits.insert(limits.partition_point(|other| other.user < limit.user), limit.clone());
            self.store_cluster(pending);
        }
        Ok(Response::Cluster)
    }

    pub(crate) fn remove_rate_limit(&mut self, user: &str, pending: &mut PendingWrites) {
        if let Some(at) = self.cluster.rate_limits.iter().position(|limit| limit.user == user) {
            self.cluster.rate_limits.remove(at);
            self.store_cluster(pending);
        }
    }
}
