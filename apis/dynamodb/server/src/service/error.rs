//! Errors of DynamoDB requests.

use quorate_dynamodb::Error as Refusal;
use quorate_member::Error;

/// Why a request has no result.
#[derive(Debug)]
pub enum DynamoDbError {
    /// The request was refused with the error that AWS would return, and has changed nothing.
    Refused(Box<Refusal>),
    /// The attempt failed. Some of these errors leave the result of a write unknown; see [`Error`].
    Failed(Error),
}

impl From<Refusal> for DynamoDbError {
    fn from(refusal: Refusal) -> Self {
        DynamoDbError::Refused(Box::new(refusal))
    }
}

impl From<Error> for DynamoDbError {
    fn from(error: Error) -> Self {
        DynamoDbError::Failed(error)
    }
}
