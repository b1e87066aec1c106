//! The Retention service.

use bytes::Bytes;

use super::grpc::Status;
use super::methods::Method;
use super::{Api, encode, grpc};
use crate::memory::Charge;
use crate::pb::quorate::command::retention_change::Change;
use crate::pb::quorate::operate::{
    DeleteRetentionRequest, ListRetentionRequest, ListRetentionResponse, PurgeResponse,
    RangeAtRequest, RetentionResponse, RevisionAtResponse,
};
use crate::state::{KeyRange, SizeLimit};

impl Api {
    pub(super) async fn retention(
        &self,
        method: Method,
        message: Bytes,
        memory: &mut Charge,
    ) -> Result<Bytes, Status> {
        let Api { member, client, .. } = self;
        let header = || Some(member.latest_header());
        Ok(match method {
            Method::SetRetention => {
                member.change_retention(client, Change::Set(grpc::decode(message)?)).await?;
                grpc::encode(&RetentionResponse { header: header() })
            }
            Method::DeleteRetention => {
                let DeleteRetentionRequest { prefix } = grpc::decode(message)?;
                member.change_retention(client, Change::Delete(prefix)).await?;
                grpc::encode(&RetentionResponse { header: header() })
            }
            Method::ListRetention => {
                let ListRetentionRequest {} = grpc::decode(message)?;
                let rules = member.list_retention(client).await?;
                grpc::encode(&ListRetentionResponse { header: header(), rules })
            }
            Method::Purge => {
                let revision = member.purge(client, grpc::decode(message)?, memory).await?;
                let is_compacted = revision <= member.revisions().compact;
                grpc::encode(&PurgeResponse { header: header(), revision, is_compacted })
            }
            Method::RetainedRange => {
                let (request, bytes_max) = (grpc::decode(message)?, self.response_bytes_max());
                let limit = SizeLimit::Refuse(bytes_max);
                let (result, revision) =
                    member.retained_range(client, &request, limit, memory).await?;
                encode::range(&member.header(revision), &result, bytes_max)?
            }
            Method::RetainedRevisionAt => {
                let RangeAtRequest { key, range_end, time_unix_ms } = grpc::decode(message)?;
                let range = KeyRange::new(&key, &range_end);
                let revision = member.retained_revision_at(client, range, time_unix_ms).await?;
                grpc::encode(&RevisionAtResponse { header: header(), revision })
            }
            Method::RollbackUnpurged => {
                grpc::encode(&member.rollback(client, grpc::decode(message)?, true, memory).await?)
            }
            _ => unreachable!("{method:?} belongs to another service"),
        })
    }
}
