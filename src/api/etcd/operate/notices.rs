//! `Operate/Notices`, and `Operate/RecordBackup`, without which a member could not notice that a backup has stopped.

use std::time::Duration;

use bytes::Bytes;
use quorate_grpc::{self as grpc, Call, Code, Status};
use quorate_proto::quorate::operate::{
    NoticesRequest, NoticesResponse, RecordBackupRequest, RecordBackupResponse,
};

use crate::api::etcd::Api;
use crate::notices;

/// A token that is newer than this member's state would hold up the response, so its client then gets no names.
const LOGIN_TIMEOUT: Duration = Duration::from_millis(200);

const LOCATION_BYTES_MAX: usize = 512;

impl Api {
    pub(in crate::api::etcd) async fn notices(
        &self,
        call: &Call,
        message: Bytes,
    ) -> Result<Bytes, Status> {
        let NoticesRequest {} = grpc::decode(message)?;
        let findings = notices::current(&self.member, &self.metrics);
        let access = &self.member.access;
        let is_root = async {
            let credentials = &call.credentials;
            match access.caller(&self.client, credentials.token(), credentials.common_name()).await
            {
                Ok(caller) => access.is_root(&self.client.with_caller(caller)).await,
                Err(_) => false,
            }
        };
        let is_root = findings.iter().any(|finding| !finding.text_for_root.is_empty())
            && tokio::time::timeout(LOGIN_TIMEOUT, is_root).await.unwrap_or(false);
        Ok(grpc::encode(&NoticesResponse {
            name: self.member.options().name.clone(),
            notices: findings.iter().map(|finding| finding.to_notice(is_root)).collect(),
        }))
    }

    pub(crate) async fn record_backup(&self, message: Bytes) -> Result<Bytes, Status> {
        let request: RecordBackupRequest = grpc::decode(message)?;
        let is_missing = request.location.is_empty() && request.valid_seconds > 0;
        if is_missing || request.location.len() > LOCATION_BYTES_MAX {
            let text = format!("the location of a backup has 1 to {LOCATION_BYTES_MAX} bytes");
            return Err(Status::new(Code::InvalidArgument, text));
        }
        if !self.member.writes.record_backup(&self.client, request).await? {
            return Err(Status::new(Code::NotFound, "the cluster knows no such backup"));
        }
        Ok(grpc::encode(&RecordBackupResponse { header: Some(self.member.reads.latest_header()) }))
    }
}
