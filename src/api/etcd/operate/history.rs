//! The History service, and `Operate/Features`.

use bytes::Bytes;
use quorate_base::memory::Charge;
use quorate_grpc::{self as grpc, Status};
use quorate_proto::quorate::operate::{
    FeaturesRequest, FeaturesResponse, ListChangesRequest, ListChangesResponse,
    ListWithMessagesResponse, RevisionAtRequest, RevisionAtResponse,
};
use quorate_state::REQUEST_ID_SECONDS;

use crate::api::etcd::Api;

impl Api {
    pub(crate) fn features(&self, message: Bytes) -> Result<Bytes, Status> {
        let FeaturesRequest {} = grpc::decode(message)?;
        Ok(grpc::encode(&FeaturesResponse {
            header: Some(self.member.reads.latest_header()),
            request_id_seconds: REQUEST_ID_SECONDS,
            history: true,
        }))
    }

    pub(crate) async fn list_changes(
        &self,
        message: Bytes,
        memory: &mut Charge,
    ) -> Result<Bytes, Status> {
        let request = grpc::decode(message)?;
        let ListWithMessagesResponse { header, changes, more, compact_revision, messages: _ } =
            self.member.history.list_changes(&self.client, request, memory).await?;
        Ok(grpc::encode(&ListChangesResponse { header, changes, more, compact_revision }))
    }

    pub(crate) async fn list_with_messages(
        &self,
        message: Bytes,
        memory: &mut Charge,
    ) -> Result<Bytes, Status> {
        let request: ListChangesRequest = grpc::decode(message)?;
        if request == ListChangesRequest::default() {
            self.check_stores_messages().await?;
            let header = Some(self.member.reads.latest_header());
            return Ok(grpc::encode(&ListWithMessagesResponse { header, ..Default::default() }));
        }
        Ok(grpc::encode(&self.member.history.list_changes(&self.client, request, memory).await?))
    }

    pub(crate) async fn revision_at(&self, message: Bytes) -> Result<Bytes, Status> {
        let RevisionAtRequest { time_unix_ms } = grpc::decode(message)?;
        let revision = self.member.history.revision_at(&self.client, time_unix_ms).await?;
        Ok(grpc::encode(&RevisionAtResponse {
            header: Some(self.member.reads.latest_header()),
            revision,
        }))
    }

    pub(crate) async fn rollback(
        &self,
        message: Bytes,
        memory: &mut Charge,
    ) -> Result<Bytes, Status> {
        let request = grpc::decode(message)?;
        Ok(grpc::encode(&self.member.history.rollback(&self.client, request, false, memory).await?))
    }
}
