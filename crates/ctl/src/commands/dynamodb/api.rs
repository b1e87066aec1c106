//! Sends DynamoDB requests through the gRPC API, as the user that is logged in.

use quorate_proto::quorate::operate::CallTablesRequest;
use quorate_proto::quorate::operate::operate_client::OperateClient;
use serde_json::Value;
use tonic::Code;

use crate::client::{Client, Repeat, Session};
use crate::error::Error;
use crate::hints::NO_ROLE_FOR_TABLE;

/// Sends a DynamoDB request. All operations that this command uses are safe to retry.
pub(super) async fn call(
    client: &Client,
    operation: &str,
    parameters: &Value,
) -> Result<Value, Error> {
    let limit = client.response_bytes_max();
    let send = |session: Session, request| async move {
        let mut operate = OperateClient::new(session.channel).max_decoding_message_size(limit);
        operate.call_tables(request).await
    };
    let operation = operation.to_owned();
    let parameters = parameters.to_string().into();
    let request = CallTablesRequest { operation, parameters };
    let response = client.call(Repeat::Safe, &request, send).await;
    let result = response.map_err(|error| match error {
        // Replace the server's message, because it is worded for clients that use an access key.
        Error::Rpc(status) if status.code() == Code::PermissionDenied => {
            Error::General(NO_ROLE_FOR_TABLE.to_owned())
        }
        error => error,
    });
    serde_json::from_slice(&result?.result)
        .map_err(|error| Error::General(format!("the response is not JSON: {error}")))
}
