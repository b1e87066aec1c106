//! DynamoDB's tables and items. The page sends the API's own requests, with the session instead of a signature.
//!
//! **Invariant:** only requests that read are executed, with the permissions and the page limits of the API.

use quorate_base::memory::Charge;
use quorate_dynamodb::{Call, Error, ErrorKind, Request};
use quorate_dynamodb_server::service::{DynamoDbError, DynamoDbService};

use super::browser::Browser;
use super::refusal::Refusal;

/// The operations that the page may use. None of them writes.
const OPERATIONS: [&str; 5] =
    ["ListTables", "DescribeTable", "DescribeTimeToLive", "Scan", "Query"];

impl From<Error> for Refusal {
    fn from(error: Error) -> Refusal {
        match error.kind {
            // Replace the API's message, because it names an access key, which a session does not have.
            ErrorKind::AccessDenied => Refusal::denied("None of your roles permits the request."),
            ErrorKind::ResourceNotFound => Refusal::missing("The table does not exist."),
            _ => Refusal::invalid(error.message),
        }
    }
}

/// Executes `operation` with the parameters in `body`, and returns the body of the response.
pub(super) async fn read(
    browser: &Browser<'_>,
    operation: &str,
    body: &[u8],
    memory: &mut Charge,
) -> Result<Vec<u8>, Refusal> {
    browser.rules.dynamodb.check(browser.origin)?;
    if !OPERATIONS.contains(&operation) {
        return Err(Refusal::invalid(format!(
            "the console supports only {}",
            OPERATIONS.join(", ")
        )));
    }
    let service = DynamoDbService::of(browser.member);
    let call = Call { operation, body, region: "us-east-1", ..service.new_call() };
    let request = Request::parse(&call)?;
    service.call(&browser.client, &request, memory).await.map_err(|error| match error {
        DynamoDbError::Refused(refusal) => (*refusal).into(),
        DynamoDbError::Failed(error) => error.into(),
    })
}
