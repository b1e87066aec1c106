//! The Retention service.

use bytes::Bytes;
use quorate_base::memory::Charge;
use quorate_grpc::{self as grpc, Status};
use quorate_proto::quorate::command::retention_change::Change;
use quorate_proto::quorate::operate::{
    DeleteRetentionRequest, ListRetentionRequest, ListRetentionResponse, PurgeResult,
    RangeAtRequest, RetentionResponse, RevisionAtResponse,
};
use quorate_state::{KeyRange, SizeLimit};

use crate::api::etcd::methods::Method;
use crate::api::etcd::{Api, encode};

impl Api {
    pub(in crate::api::etcd) async fn retention(
        &self,
        method: Method,
        message: Bytes,
        memory: &mut Charge,
    ) -> Result<Bytes, Status> {
        let Api { member, client, .. } = self;
        let header = || Some(member.reads.latest_header());
        Ok(match method {
            Method::SetRetention => {
                member
                    .history
                    .change_retention(client, Change::Set(grpc::decode(message)?))
                    .await?;
                grpc::encode(&RetentionResponse { header: header() })
            }
            Method::DeleteRetention => {
                let DeleteRetentionRequest { prefix } = grpc::decode(message)?;
                member.history.change_retention(client, Change::Delete(prefix)).await?;
                grpc::encode(&RetentionResponse { header: header() })
            }
            Method::ListRetention => {
                let ListRetentionRequest {} = grpc::decode(message)?;
                let _memory = self.reserve_scan().await?;
                let rules = member.history.list_retention(client).await?;
                grpc::encode(&ListRetentionResponse { header: header(), rules })
            }
            Method::Purge => {
                let purged = member.history.purge(client, grpc::decode(message)?, memory).await?;
                grpc::encode(&PurgeResult { header: header(), ..purged })
            }
            Method::RetainedRange => {
                let request = grpc::decode(message)?;
                let bytes_max = self.response_bytes_max();
                let limit = SizeLimit::Refuse(bytes_max);
                let (result, revision) =
                    member.reads.retained_range(client, &request, limit, memory).await?;
                encode::range(&member.reads.header(revision), result, bytes_max)?
            }
            Method::RetainedRevisionAt => {
                let RangeAtRequest { key, range_end, time_unix_ms } = grpc::decode(message)?;
                let range = KeyRange::new(&key, &range_end);
                let revision =
                    member.history.retained_revision_at(client, range, time_unix_ms).await?;
                grpc::encode(&RevisionAtResponse { header: header(), revision })
            }
            Method::RollbackUnpurged => grpc::encode(
                &member.history.rollback(client, grpc::decode(message)?, true, memory).await?,
            ),
            _ => unreachable!("{method:?} belongs to another service"),
        })
    }
}
