//! gRPC server reflection, with which tools such as grpcurl find the services and their messages.
//!
//! Versions v1 and v1alpha have the same messages. Neither needs a login: the descriptors are the same for every
//! cluster, and a tool needs them to call `Authenticate`.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_grpc::{
    self as grpc, Call, Code, RequestBody, RequestStream, ResponseQueue, ResponseSender, Status,
};
use quorate_member::time_slice;
use quorate_proto::descriptors::File;
use quorate_proto::reflection::server_reflection_request::MessageRequest;
use quorate_proto::reflection::server_reflection_response::MessageResponse;
use quorate_proto::reflection::{
    ErrorResponse, ExtensionNumberResponse, FileDescriptorResponse, ListServiceResponse,
    ServerReflectionRequest, ServerReflectionResponse, ServiceResponse,
};

use super::Api;
use super::methods::{METHODS, Method};

impl Api {
    /// ServerReflectionInfo: a stream with one response for each request.
    pub(super) fn reflect<B: RequestBody>(
        &self,
        call: &Call,
        method: Method,
        body: B,
    ) -> Result<ResponseQueue, Status> {
        let (requests, responses, queue) = self.open(call, method, body)?;
        let api = self.clone();
        let interrupted = self.interrupted(call);
        time_slice::spawn("reflection", async move {
            // Cancel-safe: either branch ends the call.
            let served = tokio::select! {
                biased;
                status = interrupted => Err(status),
                served = api.serve_reflection(requests, &responses) => served,
            };
            responses.finish(served.err().unwrap_or_else(Status::ok));
        });
        Ok(queue)
    }

    /// Responds to requests until the client half-closes the stream. Pauses while the client does not read.
    async fn serve_reflection<B: RequestBody>(
        &self,
        mut requests: RequestStream<B>,
        responses: &ResponseSender,
    ) -> Result<(), Status> {
        loop {
            tokio::select! {
                biased;
                ready = responses.ready() => ready.map_err(|_| Status::canceled())?,
                never = requests.pause() => match never {},
            }
            let message = tokio::select! {
                biased;
                message = requests.next() => message,
                () = responses.disconnected() => return Err(Status::canceled()),
            };
            let Some(message) = message.transpose()? else { return Ok(()) };
            self.metrics.received(responses.method(), message.len());
            let request: ServerReflectionRequest = grpc::decode_in_stream(message)?;
            let Some(question) = &request.message_request else {
                return Err(Status::new(Code::InvalidArgument, "the request asks for nothing"));
            };
            responses.send(&grpc::encode(&ServerReflectionResponse {
                valid_host: request.host.clone(),
                message_response: Some(respond(question)),
                original_request: Some(request),
            }));
        }
    }
}

fn respond(request: &MessageRequest) -> MessageResponse {
    match request {
        MessageRequest::ListServices(_) => {
            let names: BTreeSet<&str> = METHODS.iter().map(|method| method.service).collect();
            let service = names.into_iter().map(|name| ServiceResponse { name: name.to_owned() });
            MessageResponse::ListServicesResponse(ListServiceResponse {
                service: service.collect(),
            })
        }
        MessageRequest::FileByFilename(name) => {
            File::named(name).map_or_else(|| not_found("file"), descriptors)
        }
        MessageRequest::FileContainingSymbol(symbol) => {
            File::declaring(symbol).map_or_else(|| not_found("symbol"), descriptors)
        }
        MessageRequest::FileContainingExtension(_) => not_found("extension"),
        MessageRequest::AllExtensionNumbersOfType(name) if File::declaring(name).is_some() => {
            MessageResponse::AllExtensionNumbersResponse(ExtensionNumberResponse {
                base_type_name: name.clone(),
                extension_number: Vec::new(),
            })
        }
        MessageRequest::AllExtensionNumbersOfType(_) => not_found("type"),
    }
}

fn descriptors(file: &'static File) -> MessageResponse {
    let encoded = file.with_imports().into_iter().map(|file| Bytes::from_static(file.encoded));
    MessageResponse::FileDescriptorResponse(FileDescriptorResponse {
        file_descriptor_proto: encoded.collect(),
    })
}

/// A NotFound error. It does not quote the requested name, because the response contains the request anyway.
fn not_found(what: &str) -> MessageResponse {
    MessageResponse::ErrorResponse(ErrorResponse {
        error_code: Code::NotFound as i32,
        error_message: format!("{what} not found"),
    })
}
