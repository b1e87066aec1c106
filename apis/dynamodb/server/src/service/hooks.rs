//! What the member calls: when it writes and applies entries, and for background work.

use std::sync::Arc;

use quorate_base::limits;
use quorate_member::hooks::LogHooks;
use quorate_member::{Client, FrontEnd, Member};
use quorate_state::Api;

use super::{DynamoDbService, LocalDynamoDbState};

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
