//! The status of a call.

use std::borrow::Cow;
use std::fmt;

pub use tonic::Code;

use quorate_proto::reason::Reason;

/// The status of a call, as in gRPC.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    /// Clients use the code to decide about retries.
    pub code: Code,
    /// etcd clients compare the text.
    pub message: Cow<'static, str>,
    /// Sent as metadata. etcd's errors have none.
    pub reason: Option<Reason>,
}

impl Status {
    /// Creates a status.
    pub fn new(code: Code, message: impl Into<Cow<'static, str>>) -> Self {
        Status { code, message: message.into(), reason: None }
    }

    /// Formats the status like a grpc-go error. etcd puts such strings into some responses.
    pub fn to_go_string(&self) -> String {
        let code = match self.code {
            // Go's spelling.
            Code::Cancelled => "Canceled".to_owned(),
            code => format!("{code:?}"),
        };
        format!("rpc error: code = {code} desc = {}", self.message)
    }

    /// The end of a successful stream.
    pub fn ok() -> Self {
        Status::new(Code::Ok, "")
    }

    /// The client has disconnected.
    pub fn canceled() -> Self {
        Status::new(Code::Cancelled, "context canceled")
    }

    /// The deadline of the call has passed.
    pub fn deadline_exceeded() -> Self {
        Status::new(Code::DeadlineExceeded, "context deadline exceeded")
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.code, self.message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_have_the_names_of_grpc_go() {
        let text = Status::canceled().to_go_string();
        assert_eq!(text, "rpc error: code = Canceled desc = context canceled");
        let text = Status::deadline_exceeded().to_go_string();
        assert_eq!(text, "rpc error: code = DeadlineExceeded desc = context deadline exceeded");
    }
}
