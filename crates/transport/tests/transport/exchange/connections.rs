//! Requests over pooled connections, to a transport and to peers that misbehave.

use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use testkit::{PATIENCE, eventually_async, in_time};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::{JoinHandle, JoinSet, spawn_blocking};
use tokio::time::advance;
use transport::{
    Call, Connections, KEEP_ALIVES_PER_REQUEST_MAX, LeasesPerRequest, PeerUrl, Socket,
};

use super::node::{Node, SLOW_LEASE, USERS_CHANGED_AT};

const OK: &[u8] = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n";

/// A little more than the interval at which pooled connections are replaced.
const REPLACEMENT_SECONDS: u64 = 11;

/// Pauses the clock, so that only [`advance`] moves it. An idle runtime would skip to its next
/// timer even while a socket is awaited, but not while a blocking task runs. That task ends when
/// the result is dropped, or after [`PATIENCE`], so that timeouts still end a test that hangs.
fn stop_clock() -> std::sync::mpsc::Sender<()> {
    tokio::time::pause();
    let (guard, dropped) = std::sync::mpsc::channel();
    spawn_blocking(move || dropped.recv_timeout(PATIENCE));
    guard
}

/// What a [`Peer`] does with a request.
#[derive(Clone, Copy)]
enum Reaction {
    Respond(&'static [u8]),
    Close,
    Ignore,
}

/// A peer port whose reactions the test decides.
struct Peer {
    url: PeerUrl,
    accepted: Arc<AtomicUsize>,
    /// Gets a message for each connection that has ended.
    ended: mpsc::UnboundedReceiver<()>,
    acceptor: JoinHandle<()>,
}

impl Peer {
    /// `react` gets the number of the request on its connection, from 0.
    async fn start(react: impl Fn(usize) -> Reaction + Copy + Send + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let url = format!("http://{}", listener.local_addr().expect("an address"));
        let accepted = Arc::new(AtomicUsize::new(0));
        let (on_end, ended) = mpsc::unbounded_channel();
        let counter = Arc::clone(&accepted);
        let acceptor = tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                counter.fetch_add(1, Ordering::Relaxed);
                let on_end = on_end.clone();
                tokio::spawn(async move {
                    serve(socket, react).await;
                    let _ = on_end.send(());
                });
            }
        });
        Self { url: PeerUrl::parse(&url).expect("a URL"), accepted, ended, acceptor }
    }

    fn call(&self) -> Call {
        Call::get(self.url.clone(), "/version", PATIENCE)
    }

    fn accepted(&self) -> usize {
        self.accepted.load(Ordering::Relaxed)
    }

    async fn wait_for_end(&mut self) {
        in_time("a closed connection", self.ended.recv()).await;
    }
}

async fn serve(socket: TcpStream, react: impl Fn(usize) -> Reaction) -> Option<()> {
    let mut socket = BufReader::new(socket);
    for number in 0.. {
        let mut length = 0;
        let mut line = String::new();
        while line != "\r\n" {
            line.clear();
            socket.read_line(&mut line).await.ok().filter(|read| *read > 0)?;
            if let Some(value) = line.strip_prefix("content-length:") {
                length = value.trim().parse().ok()?;
            }
        }
        socket.read_exact(&mut vec![0; length]).await.ok()?;
        match react(number) {
            Reaction::Respond(response) => socket.write_all(response).await.ok()?,
            Reaction::Close => break,
            Reaction::Ignore => {}
        }
    }
    None
}

/// Renews leases. Returns the result, and the position and the TTL of each response.
async fn renew(
    url: &PeerUrl,
    ids: &[i64],
) -> (Option<LeasesPerRequest>, Vec<(usize, Option<i64>)>) {
    let mut responses = Vec::new();
    let on_responses = |new: Vec<transport::Renewed>| {
        responses.extend(new.iter().map(|response| (response.position, response.ttl)));
    };
    let result =
        Connections::new(None).renew(url.clone(), ids, Vec::new(), PATIENCE, on_responses).await;
    (result.ok(), responses)
}

/// Requests TTLs. Returns the result, and the position and the number of keys of each response, by
/// position.
async fn times_to_live(
    url: &PeerUrl,
    leases: &[(i64, bool)],
) -> (Option<LeasesPerRequest>, Vec<(usize, Option<usize>)>) {
    let mut responses = Vec::new();
    let on_response = |position: usize, lease: Option<transport::LeaseTtl>, _| {
        responses.push((position, lease.map(|lease| lease.keys.len())));
    };
    let result =
        Connections::new(None).times_to_live(url.clone(), leases, PATIENCE, on_response).await;
    responses.sort_unstable();
    (result.ok(), responses)
}

#[tokio::test]
async fn a_connection_is_used_again_and_closed_when_it_is_not() {
    let _clock = stop_clock();
    let mut peer = Peer::start(|_| Reaction::Respond(OK)).await;
    let connections = Connections::new(None);
    for _ in 0..10 {
        connections.send(peer.call()).await.expect("an answer");
    }
    assert_eq!(peer.accepted(), 1);
    advance(Duration::from_secs(REPLACEMENT_SECONDS)).await;
    peer.wait_for_end().await;
    connections.send(peer.call()).await.expect("an answer");
    assert_eq!(peer.accepted(), 2);
}

#[tokio::test]
async fn a_busy_connection_is_replaced_but_only_when_a_new_one_is_open() {
    let _clock = stop_clock();
    let mut reachable = Peer::start(|_| Reaction::Respond(OK)).await;
    let unreachable = Peer::start(|_| Reaction::Respond(OK)).await;
    let connections = Connections::new(None);
    connections.send(unreachable.call()).await.expect("an answer");
    unreachable.acceptor.abort();
    connections.send(reachable.call()).await.expect("an answer");
    for _ in 0..REPLACEMENT_SECONDS {
        advance(Duration::from_secs(1)).await;
        connections.send(reachable.call()).await.expect("an answer");
        connections.send(unreachable.call()).await.expect("an answer");
    }
    reachable.wait_for_end().await;
    connections.send(unreachable.call()).await.expect("an answer");
    assert_eq!(unreachable.accepted(), 1);
}

#[tokio::test]
async fn a_pooled_connection_that_is_closed_or_unresponsive_costs_no_error() {
    let _clock = stop_clock();
    // A connection counts as unresponsive after a second and a half.
    for (failure, seconds) in [(Reaction::Close, 0), (Reaction::Ignore, 2)] {
        let react = move |number| if number == 0 { Reaction::Respond(OK) } else { failure };
        let mut peer = Peer::start(react).await;
        let connections = Connections::new(None);
        connections.send(peer.call()).await.expect("an answer");
        let (response, ()) =
            tokio::join!(connections.send(peer.call()), advance(Duration::from_secs(seconds)));
        response.expect("an answer");
        assert_eq!(peer.accepted(), 2);
        peer.wait_for_end().await;
    }
}

#[tokio::test]
async fn a_request_that_fails_on_a_new_connection_is_not_repeated() {
    let peer = Peer::start(|_| Reaction::Close).await;
    assert!(Connections::new(None).send(peer.call()).await.is_err());
    assert_eq!(peer.accepted(), 1);
}

#[tokio::test]
async fn an_unresponsive_peer_gets_few_connections_and_holds_up_no_other() {
    let unresponsive = Peer::start(|_| Reaction::Ignore).await;
    let healthy = Peer::start(|_| Reaction::Respond(OK)).await;
    let connections = Connections::new(None);
    let mut waiting = JoinSet::new();
    for _ in 0..200 {
        let connections = connections.clone();
        let call = unresponsive.call();
        waiting.spawn(async move { connections.send(call).await });
    }
    connections.send(healthy.call()).await.expect("an answer");
    let impatient = Call { timeout: Duration::from_millis(200), ..unresponsive.call() };
    let error = connections.send(impatient).await.expect_err("no answer");
    assert_eq!(error.kind(), ErrorKind::TimedOut);
    assert!(unresponsive.accepted() <= 32, "{}", unresponsive.accepted());
}

#[tokio::test]
async fn counted_connections_make_no_request_wait() {
    const REQUESTS: usize = 100;
    let unresponsive = Peer::start(|_| Reaction::Ignore).await;
    let open = Arc::new(AtomicUsize::new(0));
    let connections = Connections::new(None).counted_in(Arc::clone(&open));
    let mut waiting = JoinSet::new();
    for _ in 0..REQUESTS {
        let connections = connections.clone();
        let call = unresponsive.call();
        waiting.spawn(async move { connections.send(call).await });
    }
    eventually_async("a connection for each request", async || unresponsive.accepted() >= REQUESTS)
        .await;
    assert_eq!(open.load(Ordering::Relaxed), REQUESTS);
    waiting.shutdown().await;
    assert_eq!(open.load(Ordering::Relaxed), 0);
}

#[tokio::test]
async fn a_connection_that_is_served_once_says_so_and_ends() {
    let node = Node::start(1);
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    let mut socket = TcpStream::connect(address).await.expect("a connection");
    let accepted = listener.accept().await.expect("a connection").0;
    node.transport.serve_with(
        Socket::Tcp(accepted.into_std().expect("a socket")),
        false,
        false,
        (),
    );
    socket.write_all(b"GET /version HTTP/1.1\r\nHost: a\r\n\r\n").await.expect("a request");
    let mut response = String::new();
    in_time("the end of the connection", socket.read_to_string(&mut response))
        .await
        .expect("an answer");
    assert!(
        response.starts_with("HTTP/1.1 200 ") && response.contains("connection: close"),
        "{response}"
    );
}

#[tokio::test]
async fn one_request_queries_many_ttls() {
    let node = Node::start(1);
    let url = PeerUrl::parse(&node.urls()[0]).expect("a URL");
    // The node rejects the third.
    let leases = [(8, true), (0, true), (1, false), (8, false)];
    for count in [leases.len(), KEEP_ALIVES_PER_REQUEST_MAX] {
        let queries: Vec<_> = leases.into_iter().cycle().take(count).collect();
        let keys = [Some(Some(1)), Some(None), None, Some(Some(0))];
        let expected: Vec<_> = (0..count).filter_map(|at| Some((at, keys[at % 4]?))).collect();
        assert_eq!(times_to_live(&url, &queries).await, (Some(LeasesPerRequest::Many), expected));
    }
    let too_many = [(8, false); KEEP_ALIVES_PER_REQUEST_MAX + 1];
    assert_eq!(times_to_live(&url, &too_many).await, (None, vec![]));
}

#[tokio::test]
async fn each_ttl_tells_the_last_change_of_users_if_that_is_requested() {
    let node = Node::start(1);
    let url = PeerUrl::parse(&node.urls()[0]).expect("a URL");
    let connections = Connections::new(None);
    for (id, exists) in [(8, true), (0, false)] {
        let mut responses = Vec::new();
        let on_response = |_, lease: Option<_>, index| responses.push((lease.is_some(), index));
        let leases = [(id, false), (id, true)];
        let result = connections.times_to_live(url.clone(), &leases, PATIENCE, on_response).await;
        result.expect("a response");
        assert_eq!(responses, [(exists, Some(USERS_CHANGED_AT)); 2]);
    }

    // A member that does not request it recognizes a missing lease by a record of length 0.
    let response = node.send_raw_request(
        "POST /leases/internal HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: 4\r\n\
         X-Quorate-Times-To-Live: 1\r\n\r\n\x0a\x02\x08\0",
    );
    assert!(response.ends_with("\r\n\r\n6\r\n\0\0\0\0\0\0\r\n0\r\n\r\n"), "{response:?}");
}

#[tokio::test]
async fn the_time_to_live_from_etcd_is_about_the_last_lease_and_wrong_responses_are_errors() {
    let one = Some(LeasesPerRequest::One);
    #[rustfmt::skip]
    let cases: [(&[u8], _, &[_]); 7] = [
        (b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\n\x0a\x02\x10\x08", one, &[(1, Some(0))]),
        (b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n", one, &[(1, None)]),
        (b"HTTP/1.1 408 Timeout\r\nContent-Length: 0\r\n\r\n", None, &[]),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\n\x0a\x02\x10\x07", None, &[]),
        (b"HTTP/1.1 200 OK\r\nX-Quorate-Times-To-Live: 1\r\nContent-Length: 6\r\n\r\n\0\x02\0\0\0\0", None, &[]),
        (b"HTTP/1.1 200 OK\r\nX-Quorate-Times-To-Live: 1\r\nContent-Length: 6\r\n\r\n\0\0\xff\0\0\0", None, &[]),
        (b"HTTP/1.1 200 OK\r\nX-Quorate-Times-To-Live: 1\r\nContent-Length: 12\r\n\r\n\0\0\0\0\0\0\0\0\0\0\0\0", None, &[(0, None)]),
    ];
    for (response, result, responses) in cases {
        let peer = Peer::start(move |_| Reaction::Respond(response)).await;
        let leases = [(7, true), (8, false)];
        assert_eq!(times_to_live(&peer.url, &leases).await, (result, responses.to_vec()));
    }
}

#[tokio::test]
async fn each_keep_alive_of_a_request_has_its_own_auth_epoch() {
    let node = Node::start(1);
    let url = PeerUrl::parse(&node.urls()[0]).expect("a URL");
    let mut responses = Vec::new();
    let on_responses = |new: Vec<transport::Renewed>| {
        responses.extend(new.iter().map(|response| (response.ttl, response.has_outdated_users)));
    };
    let connections = Connections::new(None);
    connections.renew(url, &[1; 4], vec![0, 1, 2], PATIENCE, on_responses).await.expect("answers");
    assert_eq!(responses, [(Some(60), false), (None, true), (Some(60), false), (Some(60), false)]);
}

#[tokio::test]
async fn one_request_renews_many_leases() {
    let node = Node::start(1);
    let url = PeerUrl::parse(&node.urls()[0]).expect("a URL");
    let (result, responses) = renew(&url, &[1, 0, 1, i64::MIN]).await;
    assert_eq!(result, Some(LeasesPerRequest::Many));
    assert_eq!(responses, [(0, Some(60)), (1, None), (2, Some(60)), (3, None)]);
    let (_, responses) = renew(&url, &[-1; KEEP_ALIVES_PER_REQUEST_MAX]).await;
    assert_eq!(responses.len(), KEEP_ALIVES_PER_REQUEST_MAX);
    assert_eq!(renew(&url, &[1; KEEP_ALIVES_PER_REQUEST_MAX + 1]).await, (None, vec![]));
}

#[tokio::test]
async fn a_slow_keep_alive_does_not_delay_the_others_of_its_request() {
    let node = Node::start(1);
    let url = PeerUrl::parse(&node.urls()[0]).expect("a URL");
    let mut parts = Vec::new();
    // The slow ones end only after the response to the other has arrived: the last with a TTL, the
    // first with none.
    let on_responses = |responses: Vec<transport::Renewed>| {
        parts.push(
            responses.iter().map(|renewed| (renewed.position, renewed.ttl)).collect::<Vec<_>>(),
        );
        let mut slow = std::mem::take(&mut *node.owner.slow_keep_alives.lock());
        if let Some(reply) = slow.pop() {
            reply.send(Ok(5)).expect("an open request");
        }
    };
    let ids = [SLOW_LEASE, 1, SLOW_LEASE];
    Connections::new(None)
        .renew(url, &ids, Vec::new(), PATIENCE, on_responses)
        .await
        .expect("an answer");
    assert_eq!(parts, [[(1, Some(60))], [(2, Some(5))]]);
}

#[tokio::test]
async fn the_response_of_etcd_is_about_the_last_lease_and_wrong_responses_are_errors() {
    let one = Some(LeasesPerRequest::One);
    #[rustfmt::skip]
    let cases: [(&[u8], _, &[_]); 7] = [
        (b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\n\x10\x08\x18\x3c", one, &[(1, Some(60))]),
        (b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n", one, &[(1, None)]),
        (b"HTTP/1.1 408 Timeout\r\nContent-Length: 0\r\n\r\n", None, &[]),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\n\x10\x07\x18\x3c", None, &[]),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\n\x0f", None, &[]),
        (b"HTTP/1.1 200 OK\r\nX-Quorate-Renewals: 1\r\nContent-Length: 10\r\n\r\n\0\x02\0\0\0\0\0\0\0\x01", None, &[]),
        (b"HTTP/1.1 200 OK\r\nX-Quorate-Renewals: 1\r\nContent-Length: 21\r\n\r\n\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0", None, &[]),
    ];
    for (response, result, responses) in cases {
        let peer = Peer::start(move |_| Reaction::Respond(response)).await;
        assert_eq!(renew(&peer.url, &[7, 8]).await, (result, responses.to_vec()));
    }
}
