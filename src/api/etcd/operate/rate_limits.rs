//! Rate limits of users, for `quoratectl`.

use bytes::Bytes;
use quorate_grpc::{self as grpc, Status};
use quorate_proto::quorate::command::RateLimit;
use quorate_proto::quorate::operate::{
    ListRateLimitsRequest, ListRateLimitsResponse, SetRateLimitRequest, SetRateLimitResponse,
    UserRateLimit,
};

use crate::api::etcd::Api;

impl Api {
    pub(crate) async fn set_rate_limit(&self, message: Bytes) -> Result<Bytes, Status> {
        let SetRateLimitRequest { user, writes_per_second } = grpc::decode(message)?;
        self.member
            .writes
            .set_rate_limit(&self.client, RateLimit { user, writes_per_second })
            .await?;
        Ok(grpc::encode(&SetRateLimitResponse { header: Some(self.member.reads.latest_header()) }))
    }

    pub(crate) async fn list_rate_limits(&self, message: Bytes) -> Result<Bytes, Status> {
        let ListRateLimitsRequest {} = grpc::decode(message)?;
        let listed =
            |RateLimit { user, writes_per_second }| UserRateLimit { user, writes_per_second };
        let limits =
            self.member.writes.rate_limits(&self.client).await?.into_iter().map(listed).collect();
        let header = Some(self.member.reads.latest_header());
        Ok(grpc::encode(&ListRateLimitsResponse { header, limits }))
    }
}
