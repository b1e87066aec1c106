//! The gateway over WebSocket (RFC 6455), which is the only way for browsers to send requests while they receive
//! responses.
//!
//! Each WebSocket message from the client is a part of the request body, and each line of the response is sent as one
//! message. Because web pages cannot set headers on a WebSocket request, the token can be sent as
//! `Sec-WebSocket-Protocol: Bearer, TOKEN`.
//!
//! Unlike in etcd, cookies are not accepted as tokens, because a browser sends its cookies with requests from any page,
//! including a malicious page.
//!
//! tungstenite encodes and decodes the frames, but the buffers are ours. Its own cannot be charged to the memory
//! account: they are hidden, grow to whatever length a header announces, and never shrink.

use std::convert::Infallible;
use std::io::Cursor;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::{Buf, Bytes, BytesMut};
use http::header::{
    AUTHORIZATION, CONNECTION, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL,
    SEC_WEBSOCKET_VERSION, UPGRADE,
};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode};
use http_body::{Body as HttpBody, Frame};
use http_body_util::BodyExt;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use quorate_base::memory::{Charge, Consumer};
use quorate_grpc::Body;
use quorate_member::time_slice;
use sha1::{Digest, Sha1};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;
use tungstenite::protocol::frame::coding::{CloseCode, Control, Data, OpCode};
use tungstenite::protocol::frame::{CloseFrame, Frame as WebFrame, FrameHeader};

use super::call::Gateway;
use super::stream::TextBody;

/// The constant of the opening handshake (RFC 6455, 1.3).
const HANDSHAKE_GUID: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

const BEARER: &str = "Bearer";

/// The maximum number of queued messages in each direction. If the queue is full, the sender waits. A message can be
/// many megabytes long, so with a longer queue, a client that stops reading could tie up a lot of memory.
const QUEUED_MAX: usize = 1;

/// The maximum payload of a Ping, Pong or Close frame (RFC 6455, 5.5).
const CONTROL_BYTES_MAX: usize = 125;

/// After a client sends a Close frame, it has this long to read the server's Close frame.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Whether the request asks for an upgrade to WebSocket.
pub(super) fn is_requested(fields: &HeaderMap) -> bool {
    let has = |name: HeaderName, wanted: &str| {
        let values = fields.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
        values.flat_map(|value| value.split(',')).any(|it| it.trim().eq_ignore_ascii_case(wanted))
    };
    has(CONNECTION, "upgrade") && has(UPGRADE, "websocket")
}

/// Responds to the opening handshake, and starts a task for the connection.
pub(super) fn upgrade<B>(gateway: &Gateway, mut request: Request<B>) -> Response<Body> {
    let fields = request.headers();
    if request.method() != Method::GET {
        return refuse(StatusCode::METHOD_NOT_ALLOWED);
    }
    let key = fields.get(SEC_WEBSOCKET_KEY).map_or(&b""[..], HeaderValue::as_bytes);
    let is_valid_key = STANDARD.decode(key).is_ok_and(|key| key.len() == 16);
    if !is_valid_key || fields.get(SEC_WEBSOCKET_VERSION).is_none_or(|version| version != "13") {
        return refuse(StatusCode::BAD_REQUEST);
    }
    let accept =
        STANDARD.encode(Sha1::new().chain_update(key).chain_update(HANDSHAKE_GUID).finalize());
    let protocol = fields.get(SEC_WEBSOCKET_PROTOCOL).and_then(|value| value.to_str().ok());
    let protocol = protocol.unwrap_or_default().to_owned();

    let (sender, messages) = mpsc::channel(QUEUED_MAX);
    let messages = Messages(messages).map_err(|never| match never {}).boxed_unsync();
    let mut call = Request::new(messages);
    *call.method_mut() = Method::POST;
    *call.uri_mut() = request.uri().clone();
    *call.headers_mut() = fields.clone();
    // Trim the token: browsers differ in the whitespace after the comma.
    if let Some((_, token)) = protocol.split_once("Bearer,")
        && let Ok(token) = HeaderValue::from_str(&format!("{BEARER} {}", token.trim()))
    {
        call.headers_mut().insert(AUTHORIZATION, token);
    }
    let upgraded = hyper::upgrade::on(&mut request);
    time_slice::spawn("web-socket", serve(gateway.clone(), call, sender, upgraded));

    let mut response = Response::new(Body::Empty);
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    let fields = response.headers_mut();
    fields.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    fields.insert(UPGRADE, HeaderValue::from_static("websocket"));
    let accept = HeaderValue::from_str(&accept).expect("base64 is visible ASCII");
    fields.insert(SEC_WEBSOCKET_ACCEPT, accept);
    if protocol.starts_with(BEARER) {
        fields.insert(SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(BEARER));
    }
    response
}

fn refuse(status: StatusCode) -> Response<Body> {
    let text = format!("{}\n", status.canonical_reason().unwrap_or_default());
    let mut response = Response::new(Body::Full(Some(text.into())));
    *response.status_mut() = status;
    response.headers_mut().insert(SEC_WEBSOCKET_VERSION, HeaderValue::from_static("13"));
    response
}

/// The client's messages as a request body.
struct Messages(mpsc::Receiver<Bytes>);

impl HttpBody for Messages {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        self.0.poll_recv(context).map(|message| message.map(|message| Ok(Frame::data(message))))
    }
}

/// Executes `call` until it ends or the client disconnects.
async fn serve(
    gateway: Gateway,
    call: Request<TextBody>,
    sender: mpsc::Sender<Bytes>,
    upgraded: OnUpgrade,
) {
    let Ok(upgraded) = upgraded.await else { return };
    let (mut reader, mut writer) = tokio::io::split(TokioIo::new(upgraded));
    // The response to the handshake may still be buffered, and the client sends nothing until it has received it.
    if writer.flush().await.is_err() {
        return;
    }
    let (responses, mut queue) = mpsc::channel(QUEUED_MAX);
    let pongs = responses.clone();
    let (head, body) = call.into_parts();
    let bytes_max = gateway.json_bytes_max(&head).await;
    let call = Request::from_parts(head, body);
    let consumer = gateway.memory().clone();
    let respond = async move {
        let body = gateway.respond(call).await.into_body();
        let mut body = body.charged(Charge::new(gateway.memory()));
        while let Some(Ok(frame)) = body.frame().await {
            let Ok(mut line) = frame.into_data() else { break };
            line.truncate(line.len() - usize::from(line.ends_with(b"\n")));
            if responses
                .send(WebFrame::message(line, OpCode::Data(Data::Text), true))
                .await
                .is_err()
            {
                break;
            }
        }
        let close = CloseFrame { code: CloseCode::Normal, reason: "".into() };
        // Cannot fail, because the receiver lives until `serve` returns.
        responses.send(WebFrame::close(Some(close))).await.ok();
        std::future::pending().await
    };
    let read = receive(&mut reader, sender, pongs, bytes_max, &consumer);
    let write = async {
        while let Some(frame) = queue.recv().await {
            let is_close = frame.header().opcode == OpCode::Control(Control::Close);
            // This frees the payload before writing, which a slow client can delay indefinitely.
            let mut encoded = Vec::with_capacity(frame.len());
            frame.format(&mut encoded).expect("a vector takes all bytes");
            let encoded = Charge::new(&consumer).attach(encoded.into());
            let sent = writer.write_all(&encoded).await;
            if sent.is_err() || writer.flush().await.is_err() || is_close {
                break;
            }
        }
    };
    tokio::select! {
        () = consumer.evicted() => return,
        () = respond => {}
        () = read => {}
        () = write => {}
    }
    // Ignore the error, which only means that the client has disconnected.
    writer.shutdown().await.ok();
}

/// Forwards the client's messages to the call, until the client closes the connection, violates the protocol, or
/// disconnects.
async fn receive(
    reader: &mut (impl AsyncRead + Unpin),
    sender: mpsc::Sender<Bytes>,
    pongs: mpsc::Sender<WebFrame>,
    bytes_max: usize,
    consumer: &Consumer,
) {
    let mut buffer = BytesMut::new();
    let mut memory = Charge::new(consumer);
    loop {
        while let Some(taken) = take_frame(&mut buffer, bytes_max).transpose() {
            let Ok((FrameHeader { opcode, is_final, .. }, payload)) = taken else { return };
            let is_taken = match opcode {
                OpCode::Data(_) => {
                    // As in etcd, append a line feed to each message. The line feed also terminates a trailing JSON
                    // number. If the call has ended, `send` fails. Discard the message then, but keep the connection
                    // open until the client has received the call's result.
                    if sender.send(payload).await.is_ok() && is_final {
                        sender.send("\n".into()).await.ok();
                    }
                    true
                }
                OpCode::Control(Control::Ping) => pongs.send(WebFrame::pong(payload)).await.is_ok(),
                OpCode::Control(Control::Close) => {
                    // Echo the Close frame, or browsers report an error. `serve` ends once the echo is sent.
                    let closed = async {
                        let header = FrameHeader { opcode, ..FrameHeader::default() };
                        pongs.send(WebFrame::from_payload(header, payload)).await.ok();
                        std::future::pending::<()>().await
                    };
                    tokio::time::timeout(CLOSE_TIMEOUT, closed).await.is_ok()
                }
                OpCode::Control(_) => true,
            };
            if !is_taken {
                return;
            }
        }
        memory.hold(buffer.len());
        if !matches!(reader.read_buf(&mut buffer).await, Ok(1..)) {
            return;
        }
    }
}

/// The client has violated the protocol.
#[derive(Debug, PartialEq, Eq)]
struct ProtocolError;

/// Removes a complete frame from the start of `buffer`. Returns its header and its unmasked payload.
fn take_frame(
    buffer: &mut BytesMut,
    bytes_max: usize,
) -> Result<Option<(FrameHeader, Bytes)>, ProtocolError> {
    let mut cursor = Cursor::new(&buffer[..]);
    let parsed = FrameHeader::parse(&mut cursor).map_err(|_| ProtocolError)?;
    let Some((header, length)) = parsed else { return Ok(None) };
    let header_bytes = cursor.position() as usize;
    // Clients must mask their frames, so that proxies cannot mistake the contents for HTTP.
    let mask = header.mask.ok_or(ProtocolError)?;
    let is_control = matches!(header.opcode, OpCode::Control(_));
    let bytes_max = if is_control { CONTROL_BYTES_MAX } else { bytes_max };
    if header.rsv1 || header.rsv2 || header.rsv3 || length > bytes_max as u64 {
        return Err(ProtocolError);
    }
    if ((buffer.len() - header_bytes) as u64) < length {
        return Ok(None);
    }
    buffer.advance(header_bytes);
    let mut payload = buffer.split_to(length as usize);
    payload.iter_mut().zip(mask.iter().cycle()).for_each(|(byte, mask)| *byte ^= mask);
    Ok(Some((header, payload.freeze())))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: u8 = 0x81;
    const PING: u8 = 0x89;

    /// Encodes a frame like a client, with `first` as its first byte.
    fn masked(first: u8, payload: &[u8]) -> Vec<u8> {
        let header = FrameHeader { mask: Some([1, 2, 3, 4]), ..FrameHeader::default() };
        let mut frame = Vec::new();
        WebFrame::from_payload(header, payload.to_vec().into()).format(&mut frame).unwrap();
        frame[0] = first;
        frame
    }

    #[test]
    fn decodes_frames_of_all_lengths() {
        for length in [0, 1, 125, 126, 65_535, 65_536] {
            let payload = vec![7; length];
            let sent = masked(TEXT, &payload);
            let mut buffer = BytesMut::from(&sent[..sent.len() - 1]);
            assert_eq!(take_frame(&mut buffer, usize::MAX), Ok(None));
            buffer.extend_from_slice(&sent[sent.len() - 1..]);
            let (header, taken) = take_frame(&mut buffer, usize::MAX).unwrap().unwrap();
            assert!(header.is_final && taken == payload && buffer.is_empty(), "{length}");
        }
    }

    #[test]
    fn detects_protocol_violations() {
        let unmasked = vec![TEXT, 1, b'a'];
        let too_long = [masked(TEXT, &[0; 201]), masked(PING, &[0; 126])];
        for broken in [unmasked, masked(0xc1, b""), masked(0x83, b"")].iter().chain(&too_long) {
            let taken = take_frame(&mut BytesMut::from(&broken[..]), 200);
            assert_eq!(taken, Err(ProtocolError), "{broken:?}");
        }
    }
}
