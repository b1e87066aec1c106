//! What the member calls: when it writes and applies entries, and for background work.

use std::sync::Arc;

use super::{DynamoDbService, LocalDynamoDbState};
use crate::limits;
use crate::member::hooks::LogHooks;
use crate::member::{Client, FrontEnd, Member};
use crate::state::Api;

impl LogHooks for LocalDynamoDbState {
    fn api(&self) -> Api {
        Api::DynamoDb
    }

    fn request_bytes_max(&self) -> usize {
        limits::DYNAMODB_REQUEST_BYTES_MAX
    }
}

impl FrontEnd for LocalDynamoDbState {
    fn maintain(&self, member: &Arc<Member>, client: &Client) {
        DynamoDbService::of(member).maintain(client);
    }
}
