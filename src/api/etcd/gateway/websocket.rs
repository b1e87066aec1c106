//! The gateway over WebSocket (RFC 6455), which is the only way for browsers to send requests while they receive
//! responses.
//!
//! Each WebSocket message from the client is a part of the request body, and each line of the response is sent as one
//! message. Because web pages cannot set headers on a WebSocket request, the token can be sent as
//! `Sec-WebSocket-Protocol: Bearer, TOKEN`.
//!
//! Unlike in etcd, cookies are not accepted as tokens, because a browser sends its cookies with requests from any page,
//! including a malicious page.

use std::convert::Infallible;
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

use super::call::Gateway;
use super::stream::TextBody;

/// The constant of the opening handshake (RFC 6455, 1.3).
const HANDSHAKE_GUID: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

const BEARER: &str = "Bearer";

/// The maximum number of queued messages in each direction. If the queue is full, the sender waits. A message can be
/// many megabytes long, so with a longer queue, a client that stops reading could tie up a lot of memory.
const QUEUED_MAX: usize = 1;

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
            let Ok(line) = frame.into_data() else { break };
            if responses.send((Opcode::Text, line)).await.is_err() {
                break;
            }
        }
        // Cannot fail, because the receiver lives until `serve` returns.
        responses.send((Opcode::Close, Bytes::from_static(&NORMAL_CLOSURE))).await.ok();
        std::future::pending().await
    };
    let read = receive(&mut reader, sender, pongs, bytes_max, &consumer);
    let write = async {
        while let Some((opcode, payload)) = queue.recv().await {
            let line = payload.strip_suffix(b"\n").filter(|_| opcode == Opcode::Text);
            let frame = frame(opcode, line.unwrap_or(&payload[..]));
            // Free the payload before writing, because a slow client can delay the write indefinitely.
            drop(payload);
            let frame = Charge::new(&consumer).attach(frame.into());
            let sent = writer.write_all(&frame).await;
            if sent.is_err() || writer.flush().await.is_err() || opcode == Opcode::Close {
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

/// Status code 1000, a normal closure.
const NORMAL_CLOSURE: [u8; 2] = [0x03, 0xe8];

/// The opcode of a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
enum Opcode {
    Continuation = 0,
    Text = 1,
    Binary = 2,
    Close = 8,
    Ping = 9,
    Pong = 10,
}

const OPCODES: [Opcode; 6] =
    [Opcode::Continuation, Opcode::Text, Opcode::Binary, Opcode::Close, Opcode::Ping, Opcode::Pong];

/// Encodes a frame to the client.
fn frame(opcode: Opcode, payload: &[u8]) -> Vec<u8> {
    let mut frame = vec![0x80 | opcode as u8];
    match (u8::try_from(payload.len()), u16::try_from(payload.len())) {
        (Ok(length @ 0..126), _) => frame.push(length),
        (_, Ok(length)) => {
            frame.push(126);
            frame.extend_from_slice(&length.to_be_bytes());
        }
        _ => {
            frame.push(127);
            frame.extend_from_slice(&(payload.len() as u64).to_be_bytes());
        }
    }
    frame.extend_from_slice(payload);
    frame
}

/// Forwards the client's messages to the call, until the client closes the connection, violates the protocol, or
/// disconnects.
async fn receive(
    reader: &mut (impl AsyncRead + Unpin),
    sender: mpsc::Sender<Bytes>,
    pongs: mpsc::Sender<(Opcode, Bytes)>,
    bytes_max: usize,
    consumer: &Consumer,
) {
    let mut buffer = BytesMut::new();
    let mut memory = Charge::new(consumer);
    loop {
        while let Some(taken) = take_frame(&mut buffer, bytes_max).transpose() {
            let is_taken = match taken {
                Ok((Opcode::Text | Opcode::Binary | Opcode::Continuation, payload, is_last)) => {
                    // As in etcd, append a line feed to each message. The line feed also terminates a trailing JSON
                    // number. If the call has ended, `send` fails. Discard the message then, but keep the connection
                    // open until the client has received the call's result.
                    if sender.send(payload).await.is_ok() && is_last {
                        sender.send("\n".into()).await.ok();
                    }
                    true
                }
                Ok((Opcode::Ping, payload, _)) => pongs.send((Opcode::Pong, payload)).await.is_ok(),
                Ok((Opcode::Pong, ..)) => true,
                Ok((Opcode::Close, payload, _)) => {
                    // Echo the Close frame, or browsers report an error. `serve` ends once the echo is sent.
                    let closed = async {
                        pongs.send((Opcode::Close, payload)).await.ok();
                        std::future::pending::<()>().await
                    };
                    tokio::time::timeout(CLOSE_TIMEOUT, closed).await.is_ok()
                }
                Err(ProtocolError) => false,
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

/// Removes a complete frame from the start of `buffer`. Returns its opcode, payload, and whether it ends a message.
fn take_frame(
    buffer: &mut BytesMut,
    bytes_max: usize,
) -> Result<Option<(Opcode, Bytes, bool)>, ProtocolError> {
    let &[first, second, ref rest @ ..] = &buffer[..] else { return Ok(None) };
    let opcode =
        OPCODES.into_iter().find(|opcode| *opcode as u8 == first & 0x0f).ok_or(ProtocolError)?;
    let (length, length_bytes) = match second & 0x7f {
        126 => (rest.first_chunk().map(|length| u64::from(u16::from_be_bytes(*length))), 2),
        127 => (rest.first_chunk().map(|length| u64::from_be_bytes(*length)), 8),
        length => (Some(u64::from(length)), 0),
    };
    // Reject reserved bits and unmasked frames. Clients must mask their frames, so that proxies cannot mistake the
    // contents for HTTP.
    if first & 0x70 != 0 || second & 0x80 == 0 {
        return Err(ProtocolError);
    }
    let Some(length) = length else { return Ok(None) };
    let length = usize::try_from(length).ok().filter(|length| *length <= bytes_max);
    let length = length.ok_or(ProtocolError)?;
    let head = 2 + length_bytes;
    let Some(mask) = buffer.get(head..head + 4).and_then(<[u8]>::first_chunk::<4>).copied() else {
        return Ok(None);
    };
    if buffer.len() < head + 4 + length {
        return Ok(None);
    }
    buffer.advance(head + 4);
    let mut payload = buffer.split_to(length);
    payload.iter_mut().zip(mask.iter().cycle()).for_each(|(byte, mask)| *byte ^= mask);
    Ok(Some((opcode, payload.freeze(), first & 0x80 != 0)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Encodes a frame like a client.
    fn masked(first: u8, payload: &[u8]) -> Vec<u8> {
        let mut frame = frame(Opcode::Text, payload);
        frame[0] = first;
        frame[1] |= 0x80;
        let head = frame.len() - payload.len();
        frame.splice(head..head, [1, 2, 3, 4]);
        let mask = [1, 2, 3, 4].iter().cycle();
        frame[head + 4..].iter_mut().zip(mask).for_each(|(byte, mask)| *byte ^= mask);
        frame
    }

    #[test]
    fn decodes_frames_of_all_lengths() {
        for length in [0, 1, 125, 126, 65_535, 65_536] {
            let payload = vec![7; length];
            let sent = masked(0x81, &payload);
            let mut buffer = BytesMut::from(&sent[..sent.len() - 1]);
            assert_eq!(take_frame(&mut buffer, usize::MAX), Ok(None));
            buffer.extend_from_slice(&sent[sent.len() - 1..]);
            let taken = take_frame(&mut buffer, usize::MAX);
            assert_eq!(taken, Ok(Some((Opcode::Text, payload.into(), true))), "{length}");
            assert!(buffer.is_empty());
        }
    }

    #[test]
    fn detects_protocol_violations() {
        let unmasked = frame(Opcode::Text, b"a");
        for broken in
            [&unmasked[..], &masked(0xc1, b""), &masked(0x83, b""), &masked(0x81, &[0; 9])]
        {
            assert_eq!(
                take_frame(&mut BytesMut::from(broken), 8),
                Err(ProtocolError),
                "{broken:?}"
            );
        }
    }
}
