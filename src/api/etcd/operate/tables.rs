//! DynamoDB access keys and tables, for `quoratectl`.

use bytes::Bytes;
use quorate_base::memory::Charge;
use quorate_dynamodb::{Call, ErrorKind, Request};
use quorate_dynamodb_server::service::{DynamoDbError, DynamoDbService};
use quorate_grpc::{self as grpc, Code, Status};
use quorate_proto::quorate::operate::{
    AccessKey, CallTablesRequest, CallTablesResponse, CreateAccessKeyRequest,
    CreateAccessKeyResponse, DeleteAccessKeyRequest, DeleteAccessKeyResponse,
    ListAccessKeysRequest, ListAccessKeysResponse,
};

use crate::api::etcd::Api;

impl Api {
    /// Creates an access key. Only this response contains its secret.
    pub(crate) async fn create_access_key(&self, message: Bytes) -> Result<Bytes, Status> {
        let CreateAccessKeyRequest { user } = grpc::decode(message)?;
        let created =
            DynamoDbService::of(&self.member).create_access_key(&self.client, &user).await;
        let (id, secret) = created.map_err(status)?;
        let header = Some(self.member.reads.latest_header());
        Ok(grpc::encode(&CreateAccessKeyResponse { header, id, secret }))
    }

    /// Lists the access keys of all users, without their secrets.
    pub(crate) async fn list_access_keys(&self, message: Bytes) -> Result<Bytes, Status> {
        let ListAccessKeysRequest {} = grpc::decode(message)?;
        let keys = DynamoDbService::of(&self.member).access_keys(&self.client).await?.into_iter();
        let keys = keys.map(|(id, user)| AccessKey { id, user }).collect();
        let header = Some(self.member.reads.latest_header());
        Ok(grpc::encode(&ListAccessKeysResponse { header, keys }))
    }

    /// Deletes an access key.
    pub(crate) async fn delete_access_key(&self, message: Bytes) -> Result<Bytes, Status> {
        let DeleteAccessKeyRequest { id } = grpc::decode(message)?;
        DynamoDbService::of(&self.member)
            .delete_access_key(&self.client, &id)
            .await
            .map_err(status)?;
        let header = Some(self.member.reads.latest_header());
        Ok(grpc::encode(&DeleteAccessKeyResponse { header }))
    }

    /// Executes a request of the DynamoDB API.
    pub(crate) async fn call_tables(
        &self,
        message: Bytes,
        memory: &mut Charge,
    ) -> Result<Bytes, Status> {
        let CallTablesRequest { operation, parameters } = grpc::decode(message)?;
        let source = DynamoDbService::of(&self.member)
            .has_audit_log()
            .then(|| (operation.clone(), parameters.clone()));
        let call = DynamoDbService::of(&self.member).new_call();
        let parsed = grpc::offload(parameters.len(), move || {
            let body = &parameters;
            Request::parse(&Call { operation: &operation, body, ..call })
        });
        let request = parsed.await.map_err(|refusal| status(refusal.into()))?;
        let result = DynamoDbService::of(&self.member)
            .call_audited(&self.client, &request, source, memory)
            .await;
        let result = result.map_err(status)?.into();
        let header = Some(self.member.reads.latest_header());
        Ok(grpc::encode(&CallTablesResponse { header, result }))
    }
}

fn status(error: DynamoDbError) -> Status {
    let refusal = match error {
        DynamoDbError::Refused(refusal) => refusal,
        DynamoDbError::Failed(error) => return error.into(),
    };
    let code = match refusal.kind {
        ErrorKind::AccessDenied => Code::PermissionDenied,
        ErrorKind::ResourceNotFound => Code::NotFound,
        ErrorKind::ResourceInUse => Code::AlreadyExists,
        ErrorKind::LimitExceeded => Code::FailedPrecondition,
        ErrorKind::ItemCollectionSizeLimitExceeded => Code::ResourceExhausted,
        ErrorKind::UnknownOperation => Code::Unimplemented,
        _ => Code::InvalidArgument,
    };
    Status::new(code, refusal.message)
}
