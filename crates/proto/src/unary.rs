//! The unary calls of the generated clients.
//!
//! tonic's call path is generic over the messages, so it would be compiled once for each RPC. Erasing their types leaves
//! one copy, for two small allocations per call. The messages are still encoded and decoded in tonic's buffers.

use std::any::Any;

use prost::Message;
use tonic::client::{Grpc, GrpcService};
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::codegen::{Body, StdError};
use tonic::{Request, Response, Status};
use tonic_prost::ProstCodec;

/// Replaces [`Grpc::unary`], and takes the same arguments.
pub(crate) async fn call<T, Q, R>(
    grpc: &mut Grpc<T>,
    request: Request<Q>,
    path: PathAndQuery,
    mut codec: ProstCodec<Q, R>,
) -> Result<Response<R>, Status>
where
    T: GrpcService<tonic::body::Body>,
    T::ResponseBody: Body + Send + 'static,
    <T::ResponseBody as Body>::Error: Into<StdError>,
    Q: Message + Send + Sync + 'static,
    R: Message + Default + Send + Sync + 'static,
{
    let request = request
        .map(|message| Outgoing(Box::new(move |buffer| codec.encoder().encode(message, buffer))));
    let response = grpc.unary(request, path, ErasedCodec { decode: decode::<R> }).await?;
    Ok(response.map(|message| *message.0.downcast().expect("it was decoded as this type")))
}

/// A request, as the function that encodes it.
struct Outgoing(Box<dyn FnOnce(&mut EncodeBuf<'_>) -> Result<(), Status> + Send + Sync>);

/// A decoded response.
struct Incoming(Box<dyn Any + Send + Sync>);

fn decode<R>(buffer: &mut DecodeBuf<'_>) -> Result<Option<Incoming>, Status>
where
    R: Message + Default + Send + Sync + 'static,
{
    let message = ProstCodec::<(), R>::new().decoder().decode(buffer)?;
    Ok(message.map(|message| Incoming(Box::new(message))))
}

#[derive(Clone, Copy)]
struct ErasedCodec {
    decode: fn(&mut DecodeBuf<'_>) -> Result<Option<Incoming>, Status>,
}

impl Codec for ErasedCodec {
    type Encode = Outgoing;
    type Decode = Incoming;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        *self
    }

    fn decoder(&mut self) -> Self {
        *self
    }
}

impl Encoder for ErasedCodec {
    type Item = Outgoing;
    type Error = Status;

    fn encode(&mut self, message: Outgoing, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        (message.0)(buffer)
    }
}

impl Decoder for ErasedCodec {
    type Item = Incoming;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Incoming>, Status> {
        (self.decode)(buffer)
    }
}
