use api::reflectionpb as pb;
use pb::server_reflection_request::MessageRequest;
use pb::server_reflection_response::MessageResponse;
use rpc::Limits;

use crate::client::{Call, Client, End};
use crate::member::{Member, limits};

const V1: &str = "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo";
const V1_ALPHA: &str = "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo";

async fn start() -> (Member, Client) {
    Member::with_client(Limits { enable_reflection: true, ..limits() }).await
}

/// Sends a request, and returns the response as text, with names instead of file descriptors.
async fn send_request(call: &mut Call, query: MessageRequest) -> String {
    let request =
        pb::ServerReflectionRequest { host: "here".to_owned(), message_request: Some(query) };
    call.send(&request);
    let response: pb::ServerReflectionResponse = call.next().await.expect("an answer");
    assert_eq!(response.valid_host, "here");
    assert_eq!(response.original_request, Some(request));
    match response.message_response.expect("an answer") {
        MessageResponse::ListServicesResponse(list) => {
            let names = list.service.into_iter().map(|service| service.name);
            names.collect::<Vec<_>>().join(" ")
        }
        MessageResponse::AllExtensionNumbersResponse(all) => {
            format!("{} {:?}", all.base_type_name, all.extension_number)
        }
        MessageResponse::ErrorResponse(error) => {
            format!("{} {}", error.error_code, error.error_message)
        }
        MessageResponse::FileDescriptorResponse(files) => {
            let names = files.file_descriptor_proto.iter().map(|file| file_name(file));
            names.collect::<Vec<_>>().join(" ")
        }
    }
}

/// The name of a file, which is the first field of a `FileDescriptorProto`.
fn file_name(descriptor: &[u8]) -> &str {
    let [0x0a, len, rest @ ..] = descriptor else { panic!("no name") };
    std::str::from_utf8(&rest[..usize::from(*len)]).expect("a name")
}

#[tokio::test]
async fn the_server_describes_its_services() {
    let (_member, client) = start().await;
    for path in [V1, V1_ALPHA] {
        let mut call = client.open(path, &[]).await;
        assert_eq!(
            send_request(&mut call, MessageRequest::ListServices(String::new())).await,
            "etcdserverpb.Auth etcdserverpb.Cluster etcdserverpb.KV etcdserverpb.Lease \
             etcdserverpb.Maintenance etcdserverpb.Watch grpc.health.v1.Health \
             grpc.reflection.v1.ServerReflection v3electionpb.Election v3lockpb.Lock"
        );
        let symbol = |name: &str| MessageRequest::FileContainingSymbol(name.to_owned());
        let of_put = send_request(&mut call, symbol("etcdserverpb.KV.Put")).await;
        assert!(of_put.starts_with("rpc.proto ") && of_put.contains("kv.proto"), "{of_put}");
        // Files that the client already has are not sent again, except for the one that it
        // requests.
        assert_eq!(send_request(&mut call, symbol("etcdserverpb.PutRequest")).await, "rpc.proto");
        assert_eq!(send_request(&mut call, symbol("mvccpb.Event.PUT")).await, "kv.proto");
        assert_eq!(send_request(&mut call, symbol("etcdserverpb.KV.Nope")).await, "5 not found");
        assert_eq!(
            send_request(&mut call, MessageRequest::FileByFilename("kv.proto".to_owned())).await,
            "kv.proto"
        );
        assert_eq!(
            send_request(&mut call, MessageRequest::FileByFilename("nope".to_owned())).await,
            "5 not found"
        );
        let options = "google.protobuf.MethodOptions".to_owned();
        let all = MessageRequest::AllExtensionNumbersOfType(options.clone());
        assert_eq!(send_request(&mut call, all).await, "google.protobuf.MethodOptions [72295728]");
        let extension = |extension_number| {
            let containing_type = options.clone();
            let of = pb::ExtensionRequest { containing_type, extension_number };
            MessageRequest::FileContainingExtension(of)
        };
        assert_eq!(
            send_request(&mut call, extension(72_295_728)).await,
            "google/api/annotations.proto"
        );
        assert_eq!(send_request(&mut call, extension(-1)).await, "5 not found");
        call.half_close();
        let end = call.next_bytes().await;
        assert_eq!(end, Err(End { code: 0, message: String::new() }));
    }
}

#[tokio::test]
async fn an_invalid_request_ends_the_call() {
    let (_member, client) = start().await;
    let nothing = client.call(V1, &pb::ServerReflectionRequest::default()).await;
    assert_eq!(nothing.error(), "3 invalid MessageRequest: <nil>");
}

#[tokio::test]
async fn a_stream_with_too_many_unread_responses_is_ended() {
    let (member, client) = start().await;
    let mut call = client.open(V1, &[]).await;
    let query = MessageRequest::FileContainingSymbol("etcdserverpb.KV".to_owned());
    let request = pb::ServerReflectionRequest { host: String::new(), message_request: Some(query) };
    for _ in 0..10_000 {
        call.send(&request);
    }
    let other = Client::connect(member.address).await;
    let mut of_other = other.open(V1, &[]).await;
    assert!(
        send_request(&mut of_other, MessageRequest::ListServices(String::new()))
            .await
            .contains("etcdserverpb.KV")
    );
    let end = loop {
        if let Err(end) = call.next_bytes().await {
            break end;
        }
    };
    assert_eq!((end.code, end.message.as_str()), (8, "too many unread responses"));
}

#[tokio::test]
async fn reflection_is_off_unless_enabled() {
    let (_member, client) = Member::start_with_client().await;
    for (path, version) in [(V1, "v1"), (V1_ALPHA, "v1alpha")] {
        let rejected = client.call(path, &pb::ServerReflectionRequest::default()).await;
        let expected = format!("12 unknown service grpc.reflection.{version}.ServerReflection");
        assert_eq!(rejected.error(), expected);
    }
}
