//! gRPC server reflection. `tests/interop/grpc.sh` also tests it with grpcurl.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use quorate_proto::descriptors::FILES;
use quorate_proto::reflection::server_reflection_client::ServerReflectionClient;
use quorate_proto::reflection::server_reflection_request::MessageRequest;
use quorate_proto::reflection::server_reflection_response::MessageResponse;
use quorate_proto::reflection::{ExtensionRequest, ServerReflectionRequest};
use support::client::{channel, http_post, kv, put};
use support::interface::client_calls;
use support::server::{Server, program_under_test};
use tonic::transport::Channel;
use tonic::{Code, Status};

const DEADLINE: Duration = Duration::from_secs(30);

fn client(endpoint: &str) -> ServerReflectionClient<Channel> {
    ServerReflectionClient::new(channel(endpoint, DEADLINE))
}

fn request(question: MessageRequest) -> ServerReflectionRequest {
    ServerReflectionRequest { host: "host".into(), message_request: Some(question) }
}

/// The responses to `requests` on one stream.
async fn ask(
    endpoint: &str,
    requests: Vec<ServerReflectionRequest>,
) -> Result<Vec<MessageResponse>, Status> {
    let responses = client(endpoint).server_reflection_info(stream::iter(requests.clone())).await?;
    let responses: Vec<_> = responses.into_inner().try_collect().await?;
    let repeated: Vec<_> = responses.iter().filter_map(|it| it.original_request.clone()).collect();
    assert_eq!(repeated, requests);
    Ok(responses.into_iter().map(|response| response.message_response.unwrap()).collect())
}

/// The names of the files in a response, or its error code.
fn files(response: &MessageResponse) -> Result<Vec<&'static str>, Code> {
    match response {
        MessageResponse::FileDescriptorResponse(found) => {
            let name = |encoded: &[u8]| FILES.iter().find(|it| it.encoded == encoded).unwrap().name;
            Ok(found.file_descriptor_proto.iter().map(|encoded| name(encoded)).collect())
        }
        MessageResponse::ErrorResponse(error) => Err(Code::from_i32(error.error_code)),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn reflection_describes_the_client_port_without_a_login() {
    let member = Server::start_alone(&program_under_test());
    for (path, body) in [
        ("/v3/auth/user/add", r#"{"name":"root","password":"secret"}"#),
        ("/v3/auth/user/grant", r#"{"user":"root","role":"root"}"#),
        ("/v3/auth/enable", "{}"),
    ] {
        assert_eq!(http_post(member.endpoint(), path, body).await.0, 200);
    }
    let symbol = |name: &str| MessageRequest::FileContainingSymbol(name.into());
    let questions = [
        MessageRequest::ListServices(String::new()),
        symbol("quorate.peer.Peer"),
        symbol("etcdserverpb.KV.Missing"),
        MessageRequest::FileByFilename("quorate/command.proto".into()),
        MessageRequest::FileContainingExtension(ExtensionRequest::default()),
        MessageRequest::AllExtensionNumbersOfType("Missing".into()),
        symbol("v3electionpb.Election.Campaign"),
        symbol(".mvccpb.Event.EventType"),
        MessageRequest::FileByFilename("etcd/auth.proto".into()),
        MessageRequest::AllExtensionNumbersOfType("mvccpb.Event".into()),
    ];
    let responses = ask(member.endpoint(), questions.map(request).into()).await.unwrap();
    let MessageResponse::ListServicesResponse(listed) = &responses[0] else { panic!() };
    let listed: Vec<&str> = listed.service.iter().map(|service| &*service.name).collect();
    let calls = client_calls();
    let served: BTreeSet<&str> = calls.iter().filter_map(|path| path.split('/').nth(1)).collect();
    assert_eq!(listed, Vec::from_iter(served));
    for response in &responses[1..6] {
        assert_eq!(files(response), Err(Code::NotFound));
    }
    let election = ["etcd/election.proto", "etcd/rpc.proto", "etcd/kv.proto", "etcd/auth.proto"];
    assert_eq!(files(&responses[6]).unwrap(), election);
    assert_eq!(files(&responses[7]).unwrap(), ["etcd/kv.proto"]);
    assert_eq!(files(&responses[8]).unwrap(), ["etcd/auth.proto"]);
    let MessageResponse::AllExtensionNumbersResponse(numbers) = &responses[9] else { panic!() };
    assert_eq!((&*numbers.base_type_name, numbers.extension_number.len()), ("mvccpb.Event", 0));

    let refusal = async |request| ask(member.endpoint(), vec![request]).await.unwrap_err().code();
    assert_eq!(refusal(ServerReflectionRequest::default()).await, Code::InvalidArgument);
    assert_eq!(refusal(request(symbol(&"x".repeat(100_000)))).await, Code::ResourceExhausted);
    let peer_url = &member.launched().addresses.peer_url;
    let at_peer_port = ask(peer_url, vec![request(symbol("etcdserverpb.KV"))]).await;
    assert_eq!(at_peer_port.unwrap_err().code(), Code::Unimplemented);
}

#[tokio::test]
async fn client_that_does_not_read_is_slowed_down() {
    let member = Server::start_alone(&program_under_test());
    let sent = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&sent);
    // The field `host` pads each request to 1 KiB, so that flow control admits only a few thousand requests.
    let question = MessageRequest::FileByFilename("etcd/rpc.proto".into());
    let padded = ServerReflectionRequest { host: "h".repeat(1024), ..request(question) };
    let endless = stream::repeat(padded).inspect(move |_| _ = counter.fetch_add(1, Relaxed));
    let mut responses =
        client(member.endpoint()).server_reflection_info(endless).await.unwrap().into_inner();
    let mut other = kv(channel(member.endpoint(), DEADLINE));
    for _ in 0..50 {
        other.put(put("key", "value")).await.unwrap();
    }
    assert!(sent.load(Relaxed) < 5000, "{sent:?} requests were accepted");
    for _ in 0..500 {
        responses.message().await.unwrap().expect("the stream continues");
    }
}
