//! Errors as AWS returns them.

use std::fmt;

use crate::json::{JSON_BYTES_MAX, Object, put_string};
use crate::value::ValueRef;
use crate::value::write::{put_array, put_attributes};

/// The type of an error, which SDKs map to their exception classes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are AWS's")]
pub enum ErrorKind {
    Validation,
    Serialization,
    UnknownOperation,
    AccessDenied,
    ResourceNotFound,
    TableNotFound,
    ResourceInUse,
    ConditionalCheckFailed,
    DuplicateItem,
    TransactionCanceled,
    IdempotentParameterMismatch,
    LimitExceeded,
    ItemCollectionSizeLimitExceeded,
    TrimmedDataAccess,
    ExpiredIterator,
    Throttling,
    InternalServer,
    MissingAuthenticationToken,
    IncompleteSignature,
    InvalidSignature,
    UnrecognizedClient,
}

impl ErrorKind {
    /// The name after `#` in `__type`.
    pub fn name(self) -> &'static str {
        match self {
            ErrorKind::Validation => "ValidationException",
            ErrorKind::Serialization => "SerializationException",
            ErrorKind::UnknownOperation => "UnknownOperationException",
            ErrorKind::AccessDenied => "AccessDeniedException",
            ErrorKind::ResourceNotFound => "ResourceNotFoundException",
            ErrorKind::TableNotFound => "TableNotFoundException",
            ErrorKind::ResourceInUse => "ResourceInUseException",
            ErrorKind::ConditionalCheckFailed => "ConditionalCheckFailedException",
            ErrorKind::DuplicateItem => "DuplicateItemException",
            ErrorKind::TransactionCanceled => "TransactionCanceledException",
            ErrorKind::IdempotentParameterMismatch => "IdempotentParameterMismatchException",
            ErrorKind::LimitExceeded => "LimitExceededException",
            ErrorKind::ItemCollectionSizeLimitExceeded => {
                "ItemCollectionSizeLimitExceededException"
            }
            ErrorKind::TrimmedDataAccess => "TrimmedDataAccessException",
            ErrorKind::ExpiredIterator => "ExpiredIteratorException",
            ErrorKind::Throttling => "ThrottlingException",
            ErrorKind::InternalServer => "InternalServerError",
            ErrorKind::MissingAuthenticationToken => "MissingAuthenticationTokenException",
            ErrorKind::IncompleteSignature => "IncompleteSignatureException",
            ErrorKind::InvalidSignature => "InvalidSignatureException",
            ErrorKind::UnrecognizedClient => "UnrecognizedClientException",
        }
    }

    /// The HTTP status. SDKs retry a request after a status of 500 or above.
    pub fn status(self) -> u16 {
        if self == ErrorKind::InternalServer { 500 } else { 400 }
    }

    fn prefix(self) -> &'static str {
        match self {
            ErrorKind::Validation => "com.amazon.coral.validate",
            ErrorKind::Serialization
            | ErrorKind::UnknownOperation
            | ErrorKind::AccessDenied
            | ErrorKind::MissingAuthenticationToken
            | ErrorKind::IncompleteSignature
            | ErrorKind::InvalidSignature
            | ErrorKind::UnrecognizedClient => "com.amazon.coral.service",
            _ => "com.amazonaws.dynamodb.v20120810",
        }
    }

    /// The name of the JSON member that holds the message. Some errors capitalize it.
    fn message_member(self) -> &'static str {
        match self {
            ErrorKind::Serialization
            | ErrorKind::TransactionCanceled
            | ErrorKind::IdempotentParameterMismatch => "Message",
            _ => "message",
        }
    }
}

/// The cancellation reason of one action of a transaction. An action that did not fail has the code `None`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reason {
    /// `None`, `ConditionalCheckFailed`, `DuplicateItem` or `ValidationError`.
    pub code: &'static str,
    /// What is wrong.
    pub message: Option<String>,
    /// The attributes of the item, if the request asked for them.
    pub item: Option<Vec<u8>>,
}

impl Reason {
    /// The reason of an action that did not fail.
    pub(crate) fn none() -> Reason {
        Reason { code: "None", message: None, item: None }
    }
}

impl From<Error> for Reason {
    fn from(error: Error) -> Reason {
        let code = match error.kind {
            ErrorKind::ConditionalCheckFailed => "ConditionalCheckFailed",
            _ => "ValidationError",
        };
        Reason { code, message: Some(error.message), item: error.item }
    }
}

/// A request was refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error {
    /// The type.
    pub kind: ErrorKind,
    /// The message, in AWS's words.
    pub message: String,
    /// If a condition failed and the request asked for the item, the attributes of that item.
    pub item: Option<Vec<u8>>,
    /// If a transaction was cancelled, one reason for each action.
    pub reasons: Vec<Reason>,
    /// Whether the error is about an invalid number or an invalid set in the request. AWS treats these errors specially
    /// in an `ExclusiveStartKey`: it reports them unchanged, without naming the parameter.
    pub(crate) is_invalid_value: bool,
}

impl Error {
    /// An error without details.
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Error {
        let message = message.into();
        Error { kind, message, item: None, reasons: Vec::new(), is_invalid_value: false }
    }

    pub(crate) fn validation(message: impl Into<String>) -> Error {
        Error::new(ErrorKind::Validation, message)
    }

    /// A validation error whose message starts with the prefix that AWS uses most often.
    pub(crate) fn invalid(message: impl fmt::Display) -> Error {
        Error::validation(format!("One or more parameter values were invalid: {message}"))
    }

    pub(crate) fn serialization(message: impl Into<String>) -> Error {
        Error::new(ErrorKind::Serialization, message)
    }

    /// The memory limit is reached. SDKs know this error and do not retry the request.
    pub fn out_of_memory() -> Error {
        let message = "Collection size exceeded: the tables have reached their memory limit";
        Error::new(ErrorKind::ItemCollectionSizeLimitExceeded, message)
    }

    /// The stream records that a client would read next were trimmed, because they were too old or the stream reached
    /// its size limit.
    pub(crate) fn trimmed() -> Error {
        let message = "The operation attempted to read past the oldest stream record in a shard";
        Error::new(ErrorKind::TrimmedDataAccess, message)
    }

    /// The operation does not exist, or Quorate does not implement it.
    pub(crate) fn unknown_operation(operation: &str) -> Error {
        let message = match operation {
            "" => "The request does not name an operation of DynamoDB".to_owned(),
            _ => format!("Quorate does not support the operation {operation:.100}"),
        };
        Error::new(ErrorKind::UnknownOperation, message)
    }

    /// There is no such table.
    pub(crate) fn no_table() -> Error {
        Error::new(ErrorKind::ResourceNotFound, "Requested resource not found")
    }

    /// As [`Error::no_table`], for operations on tables rather than items.
    pub(crate) fn no_table_named(name: &str) -> Error {
        let message = format!("Requested resource not found: Table: {name} not found");
        Error::new(ErrorKind::ResourceNotFound, message)
    }

    /// An update would make an item larger than 400 KB.
    pub(crate) fn large_update() -> Error {
        Error::validation("Item size to update has exceeded the maximum allowed size")
    }

    /// The items of a transaction exceed 4 MB.
    pub(crate) fn large_transaction() -> Error {
        Error::validation(
            "Collection size of items exceeded, which can also be caused by the aggregate size of the items in the transaction exceeding the 4MB limit",
        )
    }

    /// A transaction was cancelled for these reasons.
    pub(crate) fn cancelled(reasons: Vec<Reason>) -> Error {
        let codes: Vec<&str> = reasons.iter().map(|reason| reason.code).collect();
        let message = format!(
            "Transaction cancelled, please refer cancellation reasons for specific reasons [{}]",
            codes.join(", ")
        );
        Error { reasons, ..Error::new(ErrorKind::TransactionCanceled, message) }
    }

    /// The body of the response.
    pub fn body(&self) -> Vec<u8> {
        let mut out = Vec::new();
        let mut body = Object::new(&mut out);
        body.text("__type", &format!("{}#{}", self.kind.prefix(), self.kind.name()));
        body.text(self.kind.message_member(), &self.message);
        if let Some(item) = &self.item {
            put_attributes(body.member("Item"), ValueRef::map(item).entries());
        }
        if !self.reasons.is_empty() {
            put_array(body.member("CancellationReasons"), self.reasons.iter(), put_reason);
        }
        body.end();
        out
    }
}

/// Appends a reason to the response. Leaves out the item if the response is too large already.
fn put_reason(out: &mut Vec<u8>, reason: &Reason) {
    let has_room = out.len() < JSON_BYTES_MAX;
    let mut object = Object::new(out);
    object.text("Code", reason.code);
    if let Some(message) = &reason.message {
        put_string(object.member("Message"), message);
    }
    if let Some(item) = reason.item.as_ref().filter(|_| has_room) {
        put_attributes(object.member("Item"), ValueRef::map(item).entries());
    }
    object.end();
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.kind.name(), self.message)
    }
}

impl std::error::Error for Error {}
