//! A minimal gRPC server on hyper's HTTP/2.
//!
//! Framing accounts for most of the cost of a small request, so there is no middleware, boxed future or interceptor. A
//! unary call reads one frame, then writes one frame and the trailers. Framing errors have the same codes and messages
//! as in grpc-go, because those errors are visible to etcd users.
//!
//! - `call`: the headers of a call. `body`: its response.
//! - `message`: receiving, decoding and encoding messages. `prefix`: their length prefix. `gzip`: their compression.
//! - `requests`, `responses`: both directions of a stream.
//! - `deadline`: `grpc-timeout`. `status`: codes and texts. `errors`: the code of each error.
//! - `unknown_fields`: messages that Go's parser accepts and prost rejects.
//! - `body_receiver`: bodies of requests that are not gRPC, for the JSON gateway and the DynamoDB API.
//! - `offload`: conversions that are too large for the worker thread.
//! - this file: the status in headers and trailers.

use http::{HeaderMap, HeaderName, HeaderValue};

mod body;
mod body_receiver;
mod call;
mod deadline;
mod errors;
mod gzip;
mod message;
mod offload;
mod prefix;
mod requests;
mod responses;
mod status;
mod unknown_fields;

pub use body::Body;
pub use body_receiver::{IncomingBody, ReceiveError};
pub use call::CommonName;
pub use call::{Call, Credentials, WriteMetadata, quoted};
pub use deadline::Deadlines;
pub use message::RequestBody;
pub use message::{
    FrameBuilder, ReceivedMessage, check_response_size, check_size, check_stream_message_size,
    decode, decode_in_stream, encode, to_stream_status,
};
pub use offload::{is_inline, offload};
pub use prefix::PREFIX_BYTES;
pub use requests::{RequestStream, STREAM_WINDOW_BYTES, take_message};
pub use responses::ResponseQueue;
pub use responses::{Disconnected, MethodMetrics, ResponseSender, StreamLimits};
pub use status::{Code, Status};

use quorate_proto::reason::Reason;

const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");
const GRPC_MESSAGE: HeaderName = HeaderName::from_static("grpc-message");

/// Longer status messages, which may quote a request, are truncated. Clients reset a stream whose headers exceed 8 KiB.
const MESSAGE_BYTES_MAX: usize = 2048;

fn ok_trailers() -> HeaderMap {
    let mut trailers = HeaderMap::with_capacity(1);
    trailers.insert(GRPC_STATUS, HeaderValue::from_static("0"));
    trailers
}

fn status_headers(status: &Status) -> HeaderMap {
    let mut headers = HeaderMap::with_capacity(4);
    headers.insert(GRPC_STATUS, HeaderValue::from(status.code as i32));
    if !status.message.is_empty() {
        let text = percent_encode(
            &status.message[..status.message.floor_char_boundary(MESSAGE_BYTES_MAX)],
        );
        let value = HeaderValue::from_str(&text).expect("percent-encoded text is visible ASCII");
        headers.insert(GRPC_MESSAGE, value);
    }
    if let Some(reason) = status.reason {
        headers.insert(Reason::KEY, HeaderValue::from_static(reason.as_str()));
    }
    headers
}

/// Percent-encodes `grpc-message`: escapes `%` and everything except printable ASCII.
fn percent_encode(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for byte in text.bytes() {
        match byte {
            b' '..=b'$' | b'&'..=b'~' => out.push(char::from(byte)),
            _ => out.push_str(&format!("%{byte:02X}")),
        }
    }
    out
}

/// The code and the text of the status in headers or trailers; OK if there is none.
pub fn read_status(fields: &HeaderMap) -> Status {
    let text = |name: HeaderName| {
        fields.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    };
    let code = text(GRPC_STATUS).parse().map_or(Code::Ok, Code::from_i32);
    Status::new(code, percent_decode(text(GRPC_MESSAGE)))
}

/// The inverse of `percent_encode`.
pub fn percent_decode(text: &str) -> String {
    percent_encoding::percent_decode_str(text).decode_utf8().unwrap_or_default().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_percent_encoded() {
        let text = "etcdserver: 100% é";
        assert_eq!(percent_encode(text), "etcdserver: 100%25 %C3%A9");
        let status = Status::new(Code::NotFound, text);
        assert_eq!(read_status(&status_headers(&status)), status);
    }
}
