//! Tests of the sending side of streams, mostly over a connection that the test controls.

use std::io::{self, Read, Write};
use std::net::TcpListener;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::mpsc::channel;
use std::task::{Context, Poll, Waker};
use std::thread::{self, ThreadId};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use raft::{Message, MessageType};
use testkit::authority::{Authority, HERE, params};
use testkit::{PATIENCE, Port, Scratch, eventually};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use transport::codec::{MessageDecoder, is_link_heartbeat};
use transport::{Config, Event, STREAM_MESSAGES_MAX, Tls};

use super::node::{Node, VALID_HEADERS, join, listen, message};

/// A connection from member 2 that takes only as many bytes as the test allows.
#[derive(Clone, Default)]
struct Pipe(Arc<Mutex<PipeState>>);

#[derive(Default)]
struct PipeState {
    request: Vec<u8>,
    is_closed: bool,
    capacity: usize,
    writes: Vec<(ThreadId, Vec<u8>)>,
    is_shut_down: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

impl AsyncRead for Pipe {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut state = self.0.lock();
        if state.request.is_empty() && !state.is_closed {
            state.reader = Some(cx.waker().clone());
            return Poll::Pending;
        }
        buffer.put_slice(&std::mem::take(&mut state.request));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Pipe {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let mut state = self.0.lock();
        if state.is_shut_down {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        let len = bytes.len().min(state.capacity);
        if len == 0 {
            state.writer = Some(cx.waker().clone());
            return Poll::Pending;
        }
        state.capacity -= len;
        state.writes.push((thread::current().id(), bytes[..len].to_vec()));
        Poll::Ready(Ok(len))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.lock().is_shut_down = true;
        Poll::Ready(Ok(()))
    }
}

impl Pipe {
    /// Requests the stream `message` of the node. Returns the connection, and the response headers.
    fn open_with(node: &Node, version: &str) -> (Self, String) {
        Self::request(Self::default(), node, version)
    }

    fn request(pipe: Self, node: &Node, version: &str) -> (Self, String) {
        let request =
            format!("GET /raft/stream/message/2 {version}\r\n{VALID_HEADERS}X-Raft-To: 1\r\n\r\n");
        pipe.0.lock().request = request.into_bytes();
        pipe.allow(usize::MAX);
        node.transport.serve_connection(Box::new(pipe.clone()));
        eventually("a head", || (!pipe.0.lock().writes.is_empty()).then_some(()));
        let (_, head) = pipe.0.lock().writes.remove(0);
        settle(node);
        (pipe, String::from_utf8(head).expect("text"))
    }

    fn open(node: &Node) -> Self {
        Self::open_with(node, "HTTP/1.1").0
    }

    fn allow(&self, capacity: usize) {
        let mut state = self.0.lock();
        state.capacity = capacity;
        state.writer.take().into_iter().for_each(Waker::wake);
    }

    /// Closes the peer's sending half.
    fn half_close(&self) {
        let mut state = self.0.lock();
        state.is_closed = true;
        state.reader.take().into_iter().for_each(Waker::wake);
    }

    fn close(&self) {
        self.0.lock().is_shut_down = true;
        self.half_close();
    }

    /// The sizes of the writes that this thread has made.
    fn own_writes(&self) -> Vec<usize> {
        let state = self.0.lock();
        let own = state.writes.iter().filter(|(writer, _)| *writer == thread::current().id());
        own.map(|(_, bytes)| bytes.len()).collect()
    }

    fn body(&self) -> Vec<u8> {
        self.0.lock().writes.iter().map(|(_, bytes)| bytes.as_slice()).collect::<Vec<_>>().concat()
    }

    /// The messages in all complete chunks.
    fn messages(&self) -> Vec<Message> {
        let body = self.body();
        let mut decoder = MessageDecoder::stream();
        let mut rest = body.as_slice();
        while let Some(end) = rest.windows(2).position(|pair| pair == b"\r\n") {
            let size = str::from_utf8(&rest[..end]).expect("text");
            let size = usize::from_str_radix(size, 16).expect("a size");
            let Some((chunk, after)) = rest[end + 2..].split_at_checked(size + 2) else { break };
            decoder.push(chunk.strip_suffix(b"\r\n").expect("the end of a chunk"));
            rest = after;
        }
        std::iter::from_fn(|| decoder.next_message().expect("a message")).collect()
    }

    fn wait_messages(&self, count: usize) -> Vec<Message> {
        eventually("all messages", || Some(self.messages()).filter(|found| found.len() >= count))
    }

    fn wait_shutdown(&self) {
        eventually("the end", || self.0.lock().is_shut_down.then_some(()));
    }
}

/// Waits until the tasks that are ready on the node's thread have run.
fn settle(node: &Node) {
    let (sender, done) = channel();
    node.transport.handle().spawn(async move { sender.send(()) });
    done.recv_timeout(PATIENCE).expect("a turn");
}

/// Member 1 without timeouts or link heartbeats, and the port of its peer, which never responds.
fn sender(change: impl FnOnce(&mut Config)) -> (Node, TcpListener) {
    let node = Node::start_changed(1, change);
    let (unresponsive, url) = listen();
    node.transport.add_peer(2, &[url]).expect("a URL");
    (node, unresponsive)
}

/// Numbered messages for member 2, each with `len` bytes of context.
fn numbered(count: usize, len: usize) -> Vec<Message> {
    let context = Bytes::from(vec![7; len]);
    let vote = Message { context, ..message(MessageType::Vote, 1, 2) };
    (1..=count as u64).map(|index| Message { index, ..vote.clone() }).collect()
}

#[test]
fn the_calling_thread_writes_all_its_messages_at_once() {
    let (node, _unresponsive) = sender(|_| {});
    for count in [10, 100] {
        let pipe = Pipe::open(&node);
        let sent = numbered(count, 10);
        node.transport.send(sent.clone());
        assert_eq!(pipe.own_writes().len(), 1);
        assert_eq!(pipe.messages(), sent);
    }
}

#[test]
fn the_calling_thread_leaves_large_amounts_to_the_transport() {
    let (node, _unresponsive) = sender(|_| {});
    for (count, len) in [(200, 1000), (2000, 1000), (1, 200_000), (1, 2_000_000)] {
        let pipe = Pipe::open(&node);
        let sent = numbered(count, len);
        node.transport.send(sent.clone());
        assert!(pipe.wait_messages(count) == sent);
        assert!(pipe.own_writes().iter().sum::<usize>() < 70_000);
    }
}

#[test]
fn a_write_that_ends_at_any_byte_is_continued() {
    let (node, _unresponsive) = sender(|_| {});
    let sent = numbered(2, 3);
    for capacity in 0..120 {
        let pipe = Pipe::open(&node);
        pipe.allow(capacity);
        sent.iter().for_each(|message| node.transport.send([message.clone()]));
        settle(&node);
        pipe.allow(usize::MAX);
        assert_eq!(pipe.wait_messages(2), sent);
    }
}

#[test]
fn messages_of_several_threads_keep_their_order() {
    let (node, _unresponsive) = sender(|_| {});
    let pipe = Pipe::open(&node);
    let transport = &node.transport;
    thread::scope(|scope| {
        for term in 0..4 {
            let sent = numbered(500, 10).into_iter().map(move |vote| Message { term, ..vote });
            scope.spawn(move || sent.for_each(|message| transport.send([message])));
        }
    });
    let found = pipe.wait_messages(2000);
    for term in 0..4 {
        let own = found.iter().filter(|message| message.term == term);
        assert!(own.map(|message| message.index).eq(1..=500));
    }
}

#[test]
fn a_stalled_reader_gets_a_full_queue_and_no_more() {
    let (node, _unresponsive) = sender(|_| {});
    let pipe = Pipe::open(&node);
    let sent = numbered(STREAM_MESSAGES_MAX + 2, 0);
    pipe.allow(0);
    // The first message leaves the queue, and waits for the connection.
    sent.iter().for_each(|message| node.transport.send([message.clone()]));
    assert!(matches!(node.events.try_recv(), Ok(Event::Unreachable(2))));
    assert!(node.events.try_recv().is_err());
    node.transport.remove_peer(2);
    pipe.allow(usize::MAX);
    pipe.wait_shutdown();
    assert!(pipe.messages() == sent[..=STREAM_MESSAGES_MAX]);
    assert!(pipe.body().ends_with(b"\r\n0\r\n\r\n"));
}

#[test]
fn a_stream_is_lost_when_it_stalls_fails_or_is_closed() {
    let (node, _unresponsive) = sender(|config| config.write_timeout = Duration::from_millis(50));
    let faults: [fn(&Node, &Pipe); 3] = [
        |node, pipe| {
            pipe.allow(5);
            node.transport.send(numbered(1, 0));
        },
        |node, pipe| {
            pipe.0.lock().is_shut_down = true;
            node.transport.send(numbered(1, 0));
        },
        |_, pipe| pipe.close(),
    ];
    for (fault, count) in faults.into_iter().zip(1..) {
        fault(&node, &Pipe::open(&node));
        assert_eq!(node.wait_unreachable(), 2);
        settle(&node);
        assert_eq!((node.transport.open_streams(2), node.transport.active_peers()), (0, 0));
        assert_eq!(node.metrics.peer_sent_failures_total.with_label_values(&["2"]).get(), count);
    }
}

#[test]
fn a_half_closed_stream_goes_on_until_a_write_fails() {
    let (node, _unresponsive) = sender(|_| {});
    for is_with_request in [true, false] {
        let pipe = Pipe::default();
        pipe.0.lock().is_closed = is_with_request;
        let (pipe, _) = Pipe::request(pipe, &node, "HTTP/1.1");
        pipe.half_close();
        assert!(pipe.wait_messages(3).iter().all(is_link_heartbeat));
        let sent = numbered(1, 0);
        node.transport.send(sent.clone());
        eventually("the message", || pipe.messages().contains(&sent[0]).then_some(()));
        assert!(node.events.try_recv().is_err());
        pipe.0.lock().is_shut_down = true;
        node.transport.send(sent);
        assert_eq!(node.wait_unreachable(), 2);
        assert_eq!(node.transport.open_streams(2), 0);
    }
}

/// The port is that of a proxy, which serves both streams once and then ends.
#[test]
fn a_peer_with_a_closed_port_is_gone_only_when_it_leaves_its_own_streams() {
    let node = Node::start(1);
    let port = Port::reserve();
    let proxy = TcpListener::bind(port.address()).expect("a reserved port");
    node.transport.add_peer(2, &[format!("http://{}", port.address())]).expect("a URL");
    let pipe = Pipe::open(&node);
    proxy.set_nonblocking(true).expect("a listener");
    let mut streams = Vec::new();
    while streams.len() < 2 {
        let (mut connection, _) = eventually("a request for a stream", || proxy.accept().ok());
        connection.set_nonblocking(false).expect("a connection");
        connection.set_read_timeout(Some(PATIENCE)).expect("a timeout");
        let mut head = [0; 2048];
        let len = connection.read(&mut head).expect("a request");
        if head[..len].starts_with(b"GET /raft/stream/") {
            let response = b"HTTP/1.1 200 OK\r\nX-Server-Version: 3.7.5\r\n\r\n";
            connection.write_all(response).expect("an answer");
            streams.push(connection);
        }
    }
    drop(proxy);
    drop(streams);
    // The streams end in an orderly way, so only a connection that fails makes the peer inactive.
    eventually("a refusal", || (node.transport.active_peers() == 0).then_some(()));
    settle(&node);
    assert!(!node.events.try_iter().any(|event| matches!(event, Event::Gone(_))));
    pipe.close();
    node.wait("the end of its peer", |event| matches!(event, Event::Gone(2)).then_some(()));
}

#[test]
fn a_new_request_ends_the_old_stream_without_its_queue() {
    let (node, _unresponsive) = sender(|_| {});
    let old = Pipe::open(&node);
    let sent = numbered(3, 0);
    old.allow(0);
    sent[..2].iter().for_each(|message| node.transport.send([message.clone()]));
    let new = Pipe::open(&node);
    node.transport.send([sent[2].clone()]);
    old.allow(usize::MAX);
    assert_eq!(node.wait_unreachable(), 2);
    assert_eq!(old.messages(), sent[..1]);
    assert_eq!(new.messages(), sent[2..]);
    assert_eq!(node.transport.open_streams(2), 1);
}

#[test]
fn a_proxy_that_speaks_http_1_0_gets_no_chunks() {
    let (node, _unresponsive) = sender(|_| {});
    let (_, head) = Pipe::open_with(&node, "HTTP/1.1");
    assert!(head.starts_with("HTTP/1.1 200 OK\r\n") && head.ends_with("\r\n\r\n"), "{head}");
    for field in ["transfer-encoding: chunked", "x-server-version: 3.7.5", "cluster-id: c1", " GMT"]
    {
        assert!(head.contains(&format!("{field}\r\n")), "{head}");
    }
    let (pipe, head) = Pipe::open_with(&node, "HTTP/1.0");
    assert!(head.starts_with("HTTP/1.0 200 OK\r\n") && !head.contains("chunked"), "{head}");
    let sent = numbered(1, 0);
    let mut expected = Vec::new();
    transport::codec::MessageEncoder::encode(&sent[0], &mut expected);
    node.transport.send(sent);
    node.transport.remove_peer(2);
    pipe.wait_shutdown();
    assert_eq!(pipe.body(), expected);
}

#[test]
fn an_idle_stream_carries_link_heartbeats() {
    let (node, _unresponsive) = sender(|config| config.read_timeout = Duration::from_millis(300));
    assert!(Pipe::open(&node).wait_messages(3).iter().all(is_link_heartbeat));
}

#[test]
fn more_than_a_socket_takes_arrives_over_tls() {
    let dir = Scratch::new("streams");
    let authority = Authority::new("peers");
    let (cert, key) = authority.sign(&params("member", HERE));
    let mut options = tls::Options::default();
    [options.cert, options.key, options.trusted_ca] =
        [("cert", cert), ("key", key), ("ca", authority.pem)].map(|(name, text)| {
            std::fs::write(dir.join(name), text).expect("a file");
            Some(dir.join(name))
        });
    let tls = Tls::new(&options).expect("valid files");
    let [one, two] =
        [1, 2].map(|id| Node::start_changed(id, |config| config.tls = Some(tls.clone())));
    join(&one, &two);
    // The receiver reads nothing until all is sent.
    let (resume, paused) = channel::<()>();
    two.transport.handle().spawn(async move { paused.recv() });
    let sent = numbered(400, 50_000);
    sent.iter().for_each(|message| one.transport.send([message.clone()]));
    drop(resume);
    assert!(sent.iter().all(|message| two.wait_message() == *message));
}
