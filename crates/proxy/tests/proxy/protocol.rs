//! A member and the proxy respond identically to unusual requests, with grpc-go's codes.

use api::etcdserverpb::watch_request::RequestUnion;
use api::etcdserverpb::{LeaseKeepAliveRequest, RangeRequest, RangeResponse, WatchRequest};
use api::frame::PREFIX_BYTES;
use api::service::Rpc;
use grpc::server::{MessageReader, compress};
use http2::{Event, Field, HeaderList, Name};
use prost::Message as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::support::{Link, Result, proxy, run, start, watch_of};

const GRPC: Field<'static> = Field::indexed("content-type", b"application/grpc");
const GZIP: Field<'static> = Field::indexed("grpc-encoding", b"gzip");

/// The frame of a range request for the key `k`.
const RANGE_OF_K: &[u8] = b"\0\0\0\0\x03\x0a\x01k";

struct Connection {
    socket: TcpStream,
    http2: http2::Client,
}

#[derive(Default)]
struct Response {
    /// The HTTP status, the content type, and the values of gRPC's header fields and trailers.
    fields: Vec<String>,
    body: Vec<u8>,
}

impl Response {
    fn add_fields(&mut self, fields: &HeaderList) {
        for name in [Name::GrpcEncoding, Name::GrpcStatus, Name::GrpcMessage] {
            self.fields
                .extend(fields.get(name).map(|value| String::from_utf8_lossy(value).into_owned()));
        }
    }
}

impl Connection {
    async fn open(address: &str) -> Result<Self> {
        let socket = TcpStream::connect(address).await?;
        Ok(Self { socket, http2: http2::Client::new(&http2::Config::default()) })
    }

    /// Sends what is queued, and handles events until `handle` returns a value.
    async fn run<T>(&mut self, mut handle: impl FnMut(Event<'_, '_>) -> Option<T>) -> Result<T> {
        let mut buffer = vec![0; 16 << 10];
        let mut result = None;
        loop {
            self.socket.write_all_buf(self.http2.output()).await?;
            let count = self.socket.read(&mut buffer).await?;
            assert!(count > 0, "the connection has ended");
            let mut input = &buffer[..count];
            while let Some(event) = self.http2.receive(0, &mut input)? {
                result = result.or_else(|| handle(event));
            }
            if let Some(result) = result {
                return Ok(result);
            }
        }
    }
}

/// Makes one request on a new connection.
async fn request(
    address: &str,
    method: &str,
    rpc: Rpc,
    fields: &[Field<'_>],
    body: &[u8],
) -> Result<Response> {
    let mut connection = Connection::open(address).await?;
    let path = rpc.method().path;
    let head = http2::Request { method, scheme: "http", authority: "a", path, fields };
    let stream = connection.http2.open(&head, false).map_err(|error| format!("{error:?}"))?;
    connection.http2.send_data(stream, body, true);
    let mut response = Response::default();
    let collect = |event: Event<'_, '_>| match event {
        Event::Headers { head, end, .. } => {
            response.fields.push(head.status().to_string());
            let content_type = head.get(Name::ContentType).unwrap_or_default();
            response.fields.push(String::from_utf8_lossy(content_type).into_owned());
            response.add_fields(head);
            end.then_some(())
        }
        Event::Data { data, end, .. } => {
            response.body.extend_from_slice(data);
            end.then_some(())
        }
        Event::Trailers { trailers, .. } => {
            response.add_fields(trailers);
            Some(())
        }
        Event::Reset { .. } => Some(()),
        _ => None,
    };
    connection.run(collect).await?;
    Ok(response)
}

#[test]
fn member_and_proxy_validate_headers_identically() {
    let with = |name, value| vec![GRPC, Field::literal(name, value)];
    let typed = |value| vec![Field::literal("content-type", value)];
    #[rustfmt::skip]
    let cases: [(&str, Vec<Field<'static>>, &str); 9] = [
        ("POST", typed(b"application/grpc+proto".as_slice()), "200 application/grpc+proto 0"),
        ("POST", typed(b"application/grpcfoo"), r#"415 text/plain; charset=utf-8 3 invalid gRPC request content-type "application/grpcfoo""#),
        ("POST", typed(b"Application/GRPC"), r#"415 text/plain; charset=utf-8 3 invalid gRPC request content-type "Application/GRPC""#),
        ("PUT", vec![GRPC], r#"405 application/grpc 13 Received a HEADERS frame with :method "PUT" which should be POST"#),
        ("PUT", with("grpc-timeout", b"1x".as_slice()), r#"400 application/grpc 13 malformed grpc-timeout: transport: timeout unit is not recognized: "1x""#),
        ("POST", with("grpc-timeout", b"0n"), "200 application/grpc 4 context deadline exceeded"),
        ("POST", with("a-bin", b"a%"), r#"400 application/grpc 13 malformed binary metadata "a%25" in header "a-bin": illegal base64 data at input byte 1"#),
        ("POST", with("grpc-encoding", b"zstd"), r#"200 application/grpc 12 grpc: Decompressor is not installed for grpc-encoding "zstd""#),
        ("POST", with("grpc-encoding", b"identity"), "200 application/grpc 0"),
    ];
    run(async |setup| {
        let proxy = start("grpc-proxy", &setup.member, &[]).await?;
        for (method, fields, expected) in &cases {
            for address in [&setup.member, &proxy] {
                let response = request(address, method, Rpc::KvRange, fields, RANGE_OF_K).await?;
                assert_eq!(response.fields.join(" "), *expected, "at {address}");
            }
        }
        Ok(())
    });
}

#[test]
fn member_and_proxy_validate_bodies_identically() {
    #[rustfmt::skip]
    let cases: [(Rpc, &[u8], &str); 10] = [
        (Rpc::KvRange, b"", "2 EOF"),
        (Rpc::KvRange, b"\0\0", "2 EOF"),
        (Rpc::KvRange, b"\x07\0\0\0\x02a", "2 unexpected EOF"),
        (Rpc::KvRange, b"\x07\0\0\0\x01a", "13 grpc: received unexpected payload format 7"),
        (Rpc::KvRange, b"\x01\0\0\0\x0eno gzip at all", "13 grpc: failed to decompress the received message: gzip: invalid header"),
        (Rpc::MaintenanceSnapshot, b"", "13 cardinality violation: received no request message from non-client-streaming RPC"),
        (Rpc::MaintenanceSnapshot, b"\0\0\0\0\x02a", "13 unexpected EOF"),
        (Rpc::LeaseKeepAlive, b"\0\0", "0"),
        (Rpc::LeaseKeepAlive, b"\0\0\0\0\x02a", "13 unexpected EOF"),
        (Rpc::Watch, b"\0\0\0\0\x02a", "13 unexpected EOF"),
    ];
    run(async |setup| {
        let proxy = start("grpc-proxy", &setup.member, &[]).await?;
        for (rpc, body, expected) in cases {
            for address in [&setup.member, &proxy] {
                let response = request(address, "POST", rpc, &[GRPC, GZIP], body).await?;
                let expected = format!("200 application/grpc {expected}");
                assert_eq!(response.fields.join(" "), expected, "{rpc:?} at {address}");
            }
        }
        Ok(())
    });
}

#[test]
fn a_client_that_names_gzip_gets_compressed_responses() {
    run(async |setup| {
        let proxy = start("grpc-proxy", &setup.member, &[]).await?;
        let range = RangeRequest { key: "k".into(), ..RangeRequest::default() };
        let range = compress([range.encode_to_vec().as_slice()]).ok_or("a frame")?;
        for (address, len, is_compressed) in
            [(&setup.member, 10_000, true), (&proxy, 10_000, true), (&proxy, 1 << 20, false)]
        {
            setup.direct_client.put("k", vec![b'v'; len]).await?;
            let response = request(address, "POST", Rpc::KvRange, &[GRPC, GZIP], &range).await?;
            assert_eq!(response.fields.join(" "), "200 application/grpc gzip 0");
            assert_eq!(response.body.len() < PREFIX_BYTES + len, is_compressed);
            let mut reader = MessageReader::new(true);
            let message = reader.next(&mut response.body.as_slice(), 2 << 20);
            let message = message.map_err(|status| status.to_string())?.ok_or("a message")?;
            assert_eq!(RangeResponse::decode(message)?.kvs[0].value, vec![b'v'; len]);
        }
        Ok(())
    });
}

#[test]
fn a_client_without_calls_must_not_keep_pinging() {
    run(async |setup| {
        let proxy = start("grpc-proxy", &setup.member, &["--grpc-keepalive-min-time=0"]).await?;
        for address in [&setup.member, &proxy] {
            let mut connection = Connection::open(address).await?;
            for _ in 0..4 {
                connection.http2.ping([0; 8]);
            }
            let code = connection.run(|event| match event {
                Event::GoAway { code, .. } => Some(code),
                _ => None,
            });
            assert_eq!(code.await?, http2::ErrorCode::ENHANCE_YOUR_CALM, "at {address}");
        }
        Ok(())
    });
}

#[test]
fn only_a_read_ends_with_a_context_error_at_its_deadline() {
    const TIMED_OUT: &str = "14 etcdserver: request timed out";
    run(async |setup| {
        let link = Link::new(&setup.member, true).await?;
        let (address, client) = proxy(&link.address, &[]).await?;
        client.put("k", "connected").await?;
        link.pause_responses();
        let fields = [GRPC, Field::literal("grpc-timeout", b"20m")];
        for (rpc, expected) in [
            (Rpc::KvRange, "4 context deadline exceeded"),
            (Rpc::KvPut, TIMED_OUT),
            (Rpc::KvDeleteRange, TIMED_OUT),
            (Rpc::AuthRoleAdd, TIMED_OUT),
            (Rpc::LockUnlock, TIMED_OUT),
        ] {
            let response = request(&address, "POST", rpc, &fields, RANGE_OF_K).await?;
            assert_eq!(response.fields[2..].join(" "), expected, "{rpc:?}");
        }
        Ok(())
    });
}

/// Sends a request `count` times on a stream, and expects that the first `responses` messages have
/// a DATA frame each. They must be shorter than a frame.
async fn expect_own_frames(
    address: &str,
    rpc: Rpc,
    request: &impl prost::Message,
    count: usize,
    mut responses: usize,
) -> Result {
    let mut connection = Connection::open(address).await?;
    let path = rpc.method().path;
    let head =
        http2::Request { method: "POST", scheme: "http", authority: "a", path, fields: &[GRPC] };
    let stream = connection.http2.open(&head, false).map_err(|error| format!("{error:?}"))?;
    let mut frame = Vec::new();
    api::frame::encode_message(&mut frame, request).expect("a small message");
    connection.http2.send_data(stream, &frame.repeat(count), false);
    // A frame that spans two reads arrives in parts, and so may a message.
    let mut message = Vec::new();
    let check = |event: Event<'_, '_>| {
        let Event::Data { data, .. } = event else { return None };
        message.extend_from_slice(data);
        let len = api::frame::first_len(&message).max(PREFIX_BYTES);
        assert!(message.len() <= len, "two messages of {path} in a frame of {address}");
        if message.len() == len {
            message.clear();
            responses = responses.saturating_sub(1);
        }
        (responses == 0).then_some(())
    };
    connection.run(check).await
}

#[test]
fn member_and_proxy_send_each_message_in_a_frame_of_its_own() {
    run(async |setup| {
        let proxy = start("grpc-proxy", &setup.member, &[]).await?;
        setup.direct_client.put("short", "v").await?;
        setup.direct_client.put("long", vec![b'v'; 5000]).await?;
        for address in [&setup.member, &proxy] {
            for key in ["short", "long"] {
                let request_union = Some(RequestUnion::CreateRequest(watch_of(key, 1)));
                expect_own_frames(address, Rpc::Watch, &WatchRequest { request_union }, 50, 100)
                    .await?;
            }
            let keep_alive = LeaseKeepAliveRequest { id: 7 };
            expect_own_frames(address, Rpc::LeaseKeepAlive, &keep_alive, 100, 100).await?;
        }
        Ok(())
    });
}
