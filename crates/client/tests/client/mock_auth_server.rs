//! A server with a single user, for tests of authentication: it issues tokens, rejects calls, and
//! counts both. Its other responses are as simple as possible.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use api::etcdserverpb::watch_request::RequestUnion;
use api::etcdserverpb::{
    AuthenticateRequest, AuthenticateResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
    ResponseHeader, WatchRequest, WatchResponse,
};
use api::mvccpb::{Event as KeyEvent, KeyValue};
use api::{Error, frame};
use bytes::{Buf, Bytes};
use http2::{Event, Field, Server, StreamId};
use prost::Message;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::watch;

use crate::listener::Listener;

/// The server. Its port and all connections are closed when it is dropped.
pub(crate) struct MockAuthServer {
    listener: Listener,
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    state: Mutex<State>,
    /// The current revision, up to which watchers get events.
    revision: watch::Sender<i64>,
}

/// The state of the server.
#[derive(Debug)]
pub(crate) struct State {
    /// Whether authentication is on.
    pub(crate) is_auth_enabled: bool,
    pub(crate) password: &'static str,
    /// The error for calls with an old token.
    pub(crate) rejection: Error,
    /// The number of authentication attempts.
    pub(crate) auth_attempts: usize,
    /// How many of the next authentication attempts get no response.
    pub(crate) attempts_to_ignore: usize,
    /// How long an authentication attempt takes.
    pub(crate) auth_time: Duration,
    /// The number of rejected RPCs.
    pub(crate) rejected: usize,
    /// The number of the token that is valid.
    token: usize,
}

impl State {
    /// Invalidates all existing tokens.
    pub(crate) fn expire(&mut self) {
        self.token += 1;
    }

    fn check(&mut self, token: Option<&str>) -> Result<(), Error> {
        let result = match token {
            _ if !self.is_auth_enabled => Ok(()),
            None => Err(Error::UserEmpty),
            Some(token) if token == format!("token.{}", self.token) => Ok(()),
            Some(_) => Err(self.rejection),
        };
        self.rejected += usize::from(result.is_err());
        result
    }

    fn authenticate(&mut self, request: &AuthenticateRequest) -> Result<String, Error> {
        self.auth_attempts += 1;
        if !self.is_auth_enabled {
            return Err(Error::AuthNotEnabled);
        }
        if request.name != "ann" || request.password != self.password {
            return Err(Error::AuthFailed);
        }
        self.token += 1;
        Ok(format!("token.{}", self.token))
    }
}

impl MockAuthServer {
    pub(crate) async fn new() -> Self {
        let state = State {
            is_auth_enabled: true,
            password: "secret",
            rejection: Error::InvalidAuthToken,
            auth_attempts: 0,
            attempts_to_ignore: 0,
            auth_time: Duration::ZERO,
            rejected: 0,
            token: 0,
        };
        let shared = Arc::new(Shared { state: Mutex::new(state), revision: watch::Sender::new(1) });
        Self { listener: Listener::start(&shared, serve).await, shared }
    }

    /// Another member of the same cluster.
    pub(crate) async fn other_member(&self) -> Self {
        let shared = Arc::clone(&self.shared);
        Self { listener: Listener::start(&shared, serve).await, shared }
    }

    pub(crate) fn endpoint(&self) -> String {
        self.listener.endpoint.clone()
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.shared.state.lock().expect("a state")
    }

    /// Simulates a change, so that each watcher gets an event.
    pub(crate) fn change(&self) {
        self.shared.revision.send_modify(|revision| *revision += 1);
    }

    /// Ends all connections.
    pub(crate) fn cut(&self) {
        self.listener.cut();
    }
}

/// A call in progress.
#[derive(Debug, Default)]
struct Call {
    path: String,
    token: Option<String>,
    body: Vec<u8>,
    has_started: bool,
    /// The last revision that a watcher has received; `None` for other calls.
    seen: Option<i64>,
}

/// One connection.
struct Connection {
    http2: Server,
    calls: HashMap<StreamId, Call>,
    /// How long the next output is held back.
    output_delay: Duration,
    shared: Arc<Shared>,
}

async fn serve(mut socket: TcpStream, shared: Arc<Shared>) {
    let mut changes = shared.revision.subscribe();
    let http2 = Server::new(&http2::Config::default());
    let mut connection =
        Connection { http2, calls: HashMap::new(), output_delay: Duration::ZERO, shared };
    let mut buffer = vec![0; 64 << 10];
    loop {
        if !connection.output_delay.is_zero() {
            tokio::time::sleep(std::mem::take(&mut connection.output_delay)).await;
        }
        let output = connection.http2.output();
        let bytes = output.copy_to_bytes(output.remaining());
        if socket.write_all(&bytes).await.is_err() {
            return;
        }
        tokio::select! {
            read = socket.read(&mut buffer) => match read {
                Ok(count @ 1..) => connection.receive(&buffer[..count]),
                _ => return,
            },
            _ = changes.changed() => connection.notify_watchers(),
        }
    }
}

impl Connection {
    fn receive(&mut self, mut input: &[u8]) {
        let mut ready = Vec::new();
        while let Some(event) =
            self.http2.receive(0, &mut input).expect("the client keeps the rules")
        {
            match event {
                Event::Headers { stream, head, .. } => {
                    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
                    let path = text(head.path());
                    let token = head.find("token").map(text);
                    self.calls.insert(stream, Call { path, token, ..Call::default() });
                }
                Event::Data { stream, data, .. } => {
                    let call = self.calls.get_mut(&stream).expect("a call");
                    call.body.extend(data);
                    ready.push(stream);
                }
                Event::Reset { stream, .. } => drop(self.calls.remove(&stream)),
                _ => {}
            }
        }
        for stream in ready {
            while let Some(message) = self.next_message(stream) {
                self.respond(stream, message);
            }
        }
    }

    fn next_message(&mut self, stream: StreamId) -> Option<Bytes> {
        let body = &mut self.calls.get_mut(&stream)?.body;
        let length = u32::from_be_bytes(body.get(1..5)?.try_into().expect("four bytes")) as usize;
        (body.len() >= 5 + length).then(|| body.drain(..5 + length).skip(5).collect())
    }

    fn respond(&mut self, stream: StreamId, message: Bytes) {
        let shared = Arc::clone(&self.shared);
        let call = &self.calls[&stream];
        let mut state = shared.state.lock().expect("a state");
        let header =
            Some(ResponseHeader { revision: *shared.revision.borrow(), ..Default::default() });
        let method = call.path.rsplit('/').next().expect("a method").to_owned();
        let token = call.token.clone();
        match method.as_str() {
            "Authenticate" if state.attempts_to_ignore > 0 => state.attempts_to_ignore -= 1,
            "Authenticate" => {
                self.output_delay = state.auth_time;
                let request = AuthenticateRequest::decode(message).expect("a request");
                match state.authenticate(&request) {
                    Ok(token) => self.end(stream, &AuthenticateResponse { header, token }),
                    Err(error) => self.reject(stream, error),
                }
            }
            "Watch" => {
                let request = WatchRequest::decode(message).expect("a request");
                let Some(RequestUnion::CreateRequest(request)) = request.request_union else {
                    return;
                };
                let rejection = state.check(token.as_deref()).err();
                let reason = rejection.map(|error| {
                    format!("rpc error: code = {} desc = {}", error.code(), error.message())
                });
                let response = WatchResponse {
                    header,
                    watch_id: rejection.map_or(0, |_| -1),
                    created: true,
                    canceled: rejection.is_some(),
                    cancel_reason: reason.unwrap_or_default(),
                    ..WatchResponse::default()
                };
                self.send_message(stream, &response);
                if rejection.is_none() {
                    let call = self.calls.get_mut(&stream).expect("a call");
                    call.seen = Some(match request.start_revision {
                        0 => *shared.revision.borrow(),
                        start => start - 1,
                    });
                    self.notify_watchers();
                }
            }
            "LeaseKeepAlive" => {
                let request = LeaseKeepAliveRequest::decode(message).expect("a request");
                match state.check(token.as_deref()) {
                    Ok(()) => {
                        let reply = LeaseKeepAliveResponse { header, id: request.id, ttl: 60 };
                        self.send_message(stream, &reply);
                    }
                    Err(error) => self.reject(stream, error),
                }
            }
            _ => match state.check(token.as_deref()) {
                // All other responses also have the header as their first field, so this one can
                // replace them.
                Ok(()) => self.end(stream, &AuthenticateResponse { header, token: String::new() }),
                Err(error) => self.reject(stream, error),
            },
        }
    }

    fn notify_watchers(&mut self) {
        let revision = *self.shared.revision.borrow();
        let mut events = Vec::new();
        for (&stream, call) in &mut self.calls {
            let Some(sent_revision) = &mut call.seen else { continue };
            for mod_revision in *sent_revision + 1..=revision {
                let kv = Some(KeyValue { key: "k".into(), mod_revision, ..KeyValue::default() });
                events.push((stream, KeyEvent { kv, ..KeyEvent::default() }));
            }
            *sent_revision = revision;
        }
        for (stream, event) in events {
            let header = Some(ResponseHeader { revision, ..ResponseHeader::default() });
            self.send_message(
                stream,
                &WatchResponse { header, events: vec![event], ..Default::default() },
            );
        }
    }

    /// Sends a message. The response headers are sent before the first one.
    fn send_message(&mut self, stream: StreamId, message: &impl Message) {
        let call = self.calls.get_mut(&stream).expect("a call");
        if !std::mem::replace(&mut call.has_started, true) {
            let kind = [Field::indexed("content-type", b"application/grpc")];
            self.http2.send_headers(stream, 200, &kind, false);
        }
        let mut framed = Vec::new();
        frame::encode_bytes(&mut framed, &message.encode_to_vec()).expect("it is short");
        self.http2.send_data(stream, &framed, false);
    }

    fn end(&mut self, stream: StreamId, message: &impl Message) {
        self.send_message(stream, message);
        self.http2.send_trailers(stream, &[Field::indexed("grpc-status", b"0")]);
        self.calls.remove(&stream);
    }

    fn reject(&mut self, stream: StreamId, error: Error) {
        let code = (error.code() as u32).to_string();
        let text = error.message();
        let status = [
            Field::literal("grpc-status", code.as_bytes()),
            Field::literal("grpc-message", text.as_bytes()),
        ];
        let call = self.calls.remove(&stream).expect("a call");
        if call.has_started {
            self.http2.send_trailers(stream, &status);
        } else {
            let kind = Field::indexed("content-type", b"application/grpc");
            self.http2.send_headers(stream, 200, &[kind, status[0], status[1]], true);
        }
    }
}
