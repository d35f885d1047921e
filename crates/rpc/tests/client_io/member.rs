//! A single-member cluster with a counter instead of a Raft log: proposals are applied at once, in
//! order.

use std::io::{ErrorKind, Read as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use api::error::Error;
use apply::{Applier, Input, Output};
use backend::{Backend, Committer};
use cluster::Cluster;
use mvcc::watch::Hub;
use platform::{Clock as _, MemDisk, OsClock};
use raft::{ConfChange, ConfChangeType, ConfState, Entry, EntryType};
use replica::{Event, Proposal};
use rpc::{
    ConnectionPermit, ForwardedRequest, Inbox, LeaderAnswer, LeaderRequest, Limits, Link,
    LoginOptions, Metrics, Port, Reactor, ReactorMessage, RequestIds, Socket, State, WatchInput,
};
use rustix::net::{AddressFamily, SocketFlags, SocketType};
use testkit::{PATIENCE, eventually, eventually_async, in_time};
use tokio::runtime::Handle;

use crate::client::Client;

/// A running member. It stops when it is dropped.
pub(crate) struct Member {
    pub(crate) address: SocketAddr,
    pub(crate) state: Arc<State>,
    pub(crate) mock: Arc<MockBackend>,
    pub(crate) metrics: Arc<Metrics>,
    connections: ConnectionPermit,
    inbox: Arc<Inbox>,
    reactor: Option<JoinHandle<()>>,
    /// The runtime of the reactor, if the test controls its clock.
    runtime: Option<Handle>,
    link: Link,
    other_reactors: Vec<Arc<Inbox>>,
}

/// The member's state, and whether it is paused.
pub(crate) struct MockBackend {
    inner: Mutex<Inner>,
    resumed: Condvar,
}

struct Inner {
    state: Arc<State>,
    /// The requests to the leader if that is another member, and its response.
    leader_requests: Vec<LeaderRequest>,
    reversed_responses: usize,
    leader_response: Result<LeaderAnswer, Error>,
    transfers: Vec<u64>,
    applier: Applier,
    hub: Hub,
    committer: Committer<MemDisk>,
    clock: OsClock,
    index: u64,
    last_change_of_users: u64,
    /// Whether the leader neither tells nor checks whether users and roles are current.
    is_led_by_etcd: bool,
    is_paused: bool,
    /// Whether consensus has received something while it was paused.
    has_paused_event: bool,
    lag: Lag,
    /// What a lagging member has not published yet.
    unpublished_users: Option<auth::Reader>,
    unpublished_tokens: Vec<auth::TokenChange>,
    /// Whether the deferred work of applied entries is suspended.
    is_idle: bool,
    rejection: Option<Error>,
    /// How many of the next proposals a leader loses.
    proposals_to_lose: usize,
    /// The number of the next proposal to delay, and the delayed ones.
    number_to_delay: Option<usize>,
    delayed: Vec<Proposal>,
    /// How long each request is said to have taken in apply.
    apply_time: Duration,
    /// The number of requests that consensus has received, whatever their result.
    proposed: usize,
    reads: usize,
    /// The sizes of the batches in which proposals arrived.
    batches: Vec<usize>,
}

/// See [`MockBackend::lag`].
#[derive(Clone, Copy, PartialEq, Eq)]
enum Lag {
    None,
    FromNextProposal,
    UntilNextRead,
}

/// The capacity of each of the member's queues.
const QUEUE_MAX: usize = 1024;
/// The capacity of the queue to the leader.
pub(crate) const LEADER_REQUESTS_MAX: usize = 1 << 14;
/// A timeout that no test reaches.
pub(crate) const NEVER: Duration = Duration::from_secs(3600);

/// The default limits, except that no request times out on a slow machine, and that the member does
/// not wait for its clients when it is dropped.
pub(crate) fn limits() -> Limits {
    Limits { disk_timeout: NEVER, drain_timeout: Duration::ZERO, ..Limits::default() }
}

/// How the clock of a reactor starts.
#[derive(Clone, Copy)]
enum ReactorClock {
    Running,
    Stopped,
}

impl Member {
    pub(crate) fn start() -> Self {
        Self::with_limits(limits())
    }

    /// Starts a member, and connects a client.
    pub(crate) async fn start_with_client() -> (Self, Client) {
        Self::with_client(limits()).await
    }

    pub(crate) async fn with_client(limits: Limits) -> (Self, Client) {
        let member = Self::with_limits(limits);
        let client = Client::connect(member.address).await;
        (member, client)
    }

    pub(crate) fn with_limits(limits: Limits) -> Self {
        Self::with_auth(limits, &LoginOptions { bcrypt_cost: 4, ..LoginOptions::default() })
    }

    pub(crate) fn with_auth(limits: Limits, options: &LoginOptions) -> Self {
        let mut state = State::new(7, 1, "3.7.5");
        state.login = options.read(&tls::Options::default()).expect("good options");
        Self::with_state(limits, state, ReactorClock::Running)
    }

    /// Starts a member for whose reactor no time passes, except through [`Member::advance_clock`]
    /// or after [`Member::start_clock`].
    pub(crate) fn with_stopped_clock(limits: Limits) -> Self {
        Self::with_state(limits, State::new(7, 1, "3.7.5"), ReactorClock::Stopped)
    }

    /// Starts a member whose large ranges share this many bytes.
    pub(crate) fn with_range_memory(bytes: usize) -> Self {
        let mut state = State::new(7, 1, "3.7.5");
        state.range_memory = Some(rpc::RangeMemory::new(bytes));
        Self::with_state(limits(), state, ReactorClock::Running)
    }

    fn with_state(limits: Limits, state: State, clock: ReactorClock) -> Self {
        // The tests that run at once have more connections than the usual limit allows.
        platform::raise_descriptor_limit();
        let state = Arc::new(state);
        let mock = Arc::new(MockBackend::new(Arc::clone(&state)));
        state.leader.store(1, std::sync::atomic::Ordering::Relaxed);
        state.term.store(2, std::sync::atomic::Ordering::Relaxed);
        *state.cluster_version.write() = Some("3.7.0".to_owned());
        *state.storage_version.write() = Some("3.7.0".to_owned());
        let inbox = Arc::new(Inbox::new());
        let (consensus, events) = tokio::sync::mpsc::channel(QUEUE_MAX);
        let (apply, commands) = sync_channel(QUEUE_MAX);
        let (watch, watches) = sync_channel(QUEUE_MAX);
        let (leader, requests) = tokio::sync::mpsc::channel(LEADER_REQUESTS_MAX);
        let metrics = Arc::new(Metrics::new());
        let leases = mock.lock().applier.leases();
        let link = Link {
            consensus,
            consensus_task: rpc::SharedTask::default(),
            apply,
            watch: Arc::new(watch),
            leader,
            reader: mock.lock().applier.reader(),
            leases,
            state: Arc::clone(&state),
            limits: Arc::new(limits),
            metrics: Arc::clone(&metrics),
            tracer: None,
            activity: Arc::new(rpc::Activity::new(None)),
        };
        spawn(&mock, &inbox, move |mock, inbox| mock.consensus(events, &inbox));
        spawn(&mock, &inbox, move |mock, inbox| mock.commands(&commands, &inbox));
        spawn(&mock, &inbox, move |mock, inbox| mock.watches(&watches, &inbox));
        spawn(&mock, &inbox, move |mock, inbox| mock.serve_leader_requests(requests, &inbox));
        let connections = ConnectionPermit::default();
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("an address");
        let accepted = Arc::clone(&inbox);
        let permit = connections.clone();
        std::thread::spawn(move || {
            // This loop ends with the test's process. Connections that it accepts may go to a
            // reactor that has ended.
            while let Ok((stream, _)) = listener.accept() {
                let _ = stream.set_nodelay(true);
                accepted.push(ReactorMessage::Socket(
                    Socket::Tcp(stream),
                    permit.clone(),
                    Port::Client,
                ));
            }
        });
        let ids = RequestIds::new(1, 0);
        let reactor = Reactor::new(link.clone(), ids, Arc::clone(&inbox));
        let (reactor, runtime) = match clock {
            ReactorClock::Running => {
                (std::thread::spawn(move || reactor.run().expect("a runtime")), None)
            }
            ReactorClock::Stopped => {
                let (thread, runtime) = run_with_stopped_clock(reactor);
                (thread, Some(runtime))
            }
        };
        Self {
            address,
            state,
            mock,
            metrics,
            connections,
            inbox,
            reactor: Some(reactor),
            runtime,
            link,
            other_reactors: Vec::new(),
        }
    }

    pub(crate) async fn advance_clock(&self, duration: Duration) {
        self.on_runtime(tokio::time::advance(duration)).await;
    }

    /// Lets the stopped clock run in real time.
    pub(crate) async fn start_clock(&self) {
        self.on_runtime(async { tokio::time::resume() }).await;
    }

    async fn on_runtime(&self, change: impl Future<Output = ()> + Send + 'static) {
        let task = self.runtime.as_ref().expect("a stopped clock").spawn(change);
        in_time("the reactor to change its clock", task).await.expect("no panic");
    }

    /// Waits for the proposal that [`MockBackend::delay`] keeps out of the log, and returns it.
    pub(crate) async fn take_delayed(&self) -> Proposal {
        eventually_async("a proposal", async || !self.mock.lock().delayed.is_empty()).await;
        self.mock.lock().delayed.remove(0)
    }

    /// Applies an entry now.
    pub(crate) fn commit(&self, proposal: Proposal) {
        self.mock.lock().propose(vec![proposal], &self.inbox);
    }

    /// Serves all further reads from this store.
    pub(crate) fn read_from(&self, store: mvcc::Reader) {
        self.inbox.push(ReactorMessage::Restored(store));
    }

    /// Starts another reactor, and connects a client to it. That reactor gets no replies, so it
    /// serves only serializable reads.
    pub(crate) async fn connect_to_new_reactor(&mut self) -> Client {
        let inbox = Arc::new(Inbox::new());
        self.other_reactors.push(Arc::clone(&inbox));
        let number = u8::try_from(self.other_reactors.len()).expect("few reactors");
        let ids = RequestIds::new(1, number);
        let reactor = Reactor::new(self.link.clone(), ids, Arc::clone(&inbox));
        std::thread::spawn(move || reactor.run().expect("a runtime"));
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("an address");
        let permit = self.connections.clone();
        std::thread::spawn(move || {
            let (stream, _) = listener.accept().expect("a client");
            let _ = stream.set_nodelay(true);
            inbox.push(ReactorMessage::Socket(Socket::Tcp(stream), permit, Port::Client));
        });
        Client::connect(address).await
    }

    /// The number of open connections.
    pub(crate) fn connections(&self) -> usize {
        // The loop that accepts connections holds one permit itself.
        self.connections.others() - 1
    }

    /// Opens a connection on which each read returns what one write has written, if it fits
    /// in the buffer. Write again only after a response: the member treats the socket as a
    /// stream, and does not read again after a short read.
    pub(crate) fn connect_seqpacket(&self) -> UnixStream {
        let pair = rustix::net::socketpair(
            AddressFamily::UNIX,
            SocketType::SEQPACKET,
            SocketFlags::CLOEXEC,
            None,
        );
        let (local, remote) = pair.expect("descriptors");
        let socket = Socket::Unix(remote.into());
        self.inbox.push(ReactorMessage::Socket(socket, self.connections.clone(), Port::Client));
        let local = UnixStream::from(local);
        local.set_read_timeout(Some(PATIENCE)).expect("a timeout");
        local.set_write_timeout(Some(PATIENCE)).expect("a timeout");
        local
    }

    /// Opens a Unix socket, whose buffers are small.
    pub(crate) fn connect_unix(&self) -> tokio::net::UnixStream {
        let (local, remote) = socket_pair();
        self.inbox.push(ReactorMessage::Socket(remote, self.connections.clone(), Port::Client));
        local
    }

    /// Opens a connection with TLS for HTTP/2.
    pub(crate) async fn connect_with_tls(&self) -> tls::Stream<tokio::net::UnixStream> {
        let certified_key =
            rcgen::generate_simple_self_signed(["a".to_owned()]).expect("a certificate");
        let name = format!("front-door-{}-{}.pem", std::process::id(), self.address.port());
        let file = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
        std::fs::write(
            &file,
            certified_key.cert.pem() + &certified_key.signing_key.serialize_pem(),
        )
        .expect("written");
        let mut options = tls::Options::default();
        options.cert = Some(file.clone());
        options.key = Some(file.clone());
        let acceptor = tls::Acceptor::new(&options, &["h2"]).expect("valid options");
        let (local, remote) = socket_pair();
        let first = rpc::Handshake { acceptor, is_optional: false };
        self.inbox.push(ReactorMessage::SecureSocket(
            remote,
            self.connections.clone(),
            Port::Client,
            first,
        ));
        let mut options = tls::Options::default();
        options.insecure_skip_verify = true;
        let connector = tls::Connector::new(&options, &["h2"]).expect("valid options");
        let stream = in_time("TLS", connector.connect("a", local)).await.expect("a handshake");
        std::fs::remove_file(file).expect("removed");
        stream
    }

    pub(crate) fn connect(&self) -> TcpStream {
        let socket = TcpStream::connect(self.address).expect("the member listens");
        socket.set_read_timeout(Some(PATIENCE)).expect("a timeout");
        socket.set_write_timeout(Some(PATIENCE)).expect("a timeout");
        socket
    }

    /// Adds a member that has been connected for this many seconds, or is not connected.
    pub(crate) fn add(&self, member: &cluster::Member, connected: Option<u64>) {
        self.mock.add(member, &self.inbox);
        let since = connected.and_then(|ago| Instant::now().checked_sub(Duration::from_secs(ago)));
        if let Some(since) = since {
            self.state.active_since.write().insert(member.id, since);
        }
    }

    /// Asks the reactor to end, and does not wait for it.
    pub(crate) fn start_shutdown(&self) {
        for inbox in self.other_reactors.iter().chain([&self.inbox]) {
            inbox.push(ReactorMessage::Shutdown);
        }
    }

    /// Ends the reactor, and waits for it.
    pub(crate) async fn join(mut self) {
        self.start_shutdown();
        let reactor = self.reactor.take().expect("running");
        eventually_async("the reactor to end", async || reactor.is_finished()).await;
        reactor.join().expect("the reactor did not panic");
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.mock.resume();
        self.start_shutdown();
        if let Some(reactor) = self.reactor.take()
            && !std::thread::panicking()
        {
            eventually("the reactor to end", || reactor.is_finished());
            reactor.join().expect("the reactor did not panic");
        }
    }
}

fn run_with_stopped_clock(reactor: Reactor) -> (JoinHandle<()>, Handle) {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_all().start_paused(true).build().expect("a runtime");
    // An idle runtime would advance its paused clock, but not while it has a blocking task.
    let (running, ended) = sync_channel::<()>(0);
    runtime.spawn_blocking(move || ended.recv());
    let handle = runtime.handle().clone();
    let thread = std::thread::spawn(move || {
        runtime.block_on(reactor.serve());
        drop(running);
        runtime.shutdown_background();
    });
    (thread, handle)
}

/// Reads until the member closes or resets the connection.
pub(crate) fn read_until_closed(mut socket: TcpStream) -> Vec<u8> {
    let mut bytes = Vec::new();
    let is_open = socket.read_to_end(&mut bytes).is_err_and(|e| e.kind() == ErrorKind::WouldBlock);
    assert!(!is_open, "waited in vain for the member to close the connection");
    bytes
}

fn socket_pair() -> (tokio::net::UnixStream, Socket) {
    let (local, remote) = tokio::net::UnixStream::pair().expect("descriptors");
    (local, Socket::Unix(remote.into_std().expect("a socket")))
}

fn spawn(
    mock: &Arc<MockBackend>,
    inbox: &Arc<Inbox>,
    run: impl FnOnce(Arc<MockBackend>, Arc<Inbox>) + Send + 'static,
) {
    let mock = Arc::clone(mock);
    let inbox = Arc::clone(inbox);
    std::thread::spawn(move || run(mock, inbox));
}

impl MockBackend {
    fn new(state: Arc<State>) -> Self {
        let disk = MemDisk::new();
        let (backend, committer) =
            Backend::open(disk, Path::new("db"), backend::Options::default()).expect("backend");
        let mut cluster = Cluster::restore(&backend).expect("cluster");
        cluster.set_ids(1, 7);
        let options = apply::Options {
            snapshot_count: 1_000_000,
            settings: apply::Settings {
                compaction_sleep_interval: Duration::from_millis(1),
                ..apply::Settings::default()
            },
            first_request_id: 15 << 44,
            defers_long_ranges: true,
            ..apply::Options::default()
        };
        let voters = ConfState::from_voters(vec![1]);
        let (applier, hub) =
            Applier::restore(backend, options, cluster, voters, 0, Duration::ZERO).expect("state");
        let mut inner = Inner {
            state,
            leader_requests: Vec::new(),
            leader_response: Err(Error::NoLeader),
            reversed_responses: 1,
            transfers: Vec::new(),
            applier,
            hub,
            committer,
            clock: OsClock::new(),
            index: 0,
            last_change_of_users: 1,
            is_led_by_etcd: false,
            is_paused: false,
            has_paused_event: false,
            lag: Lag::None,
            unpublished_users: None,
            unpublished_tokens: Vec::new(),
            is_idle: false,
            rejection: None,
            proposals_to_lose: 0,
            number_to_delay: None,
            delayed: Vec::new(),
            apply_time: Duration::ZERO,
            proposed: 0,
            reads: 0,
            batches: Vec::new(),
        };
        // Here `State` has the member's name and the cluster's version, so the proposals of both
        // are dropped.
        inner.applier.handle(
            Input::LeaderChanged { term: 2, leader: 1 },
            Duration::ZERO,
            &mut Output::default(),
        );
        Self { inner: Mutex::new(inner), resumed: Condvar::new() }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Stops all responses of consensus until [`MockBackend::resume`].
    pub(crate) fn pause(&self) {
        self.lock().is_paused = true;
    }

    pub(crate) fn resume(&self) {
        self.lock().is_paused = false;
        self.resumed.notify_all();
    }

    pub(crate) fn has_paused_event(&self) -> bool {
        self.lock().has_paused_event
    }

    /// Hides the users and tokens of the next proposal from the RPC layer until that asks for a
    /// read index, as if another member had served it.
    pub(crate) fn lag(&self) {
        self.lock().lag = Lag::FromNextProposal;
    }

    pub(crate) fn set_led_by_etcd(&self, is_led_by_etcd: bool) {
        self.lock().is_led_by_etcd = is_led_by_etcd;
    }

    /// Delays the work of compactions that were applied.
    pub(crate) fn set_idle(&self, is_idle: bool) {
        self.lock().is_idle = is_idle;
    }

    /// Makes consensus reject everything with this error; `None` ends that.
    pub(crate) fn reject(&self, error: Option<Error>) {
        self.lock().rejection = error;
    }

    /// Makes consensus report this many of the next proposals as lost.
    pub(crate) fn lose(&self, proposals: usize) {
        self.lock().proposals_to_lose = proposals;
    }

    /// Keeps one proposal out of the log, after this many others.
    pub(crate) fn delay(&self, after: usize) {
        let mut inner = self.lock();
        let number = inner.proposed + after;
        inner.number_to_delay = Some(number);
    }

    pub(crate) fn set_apply_time(&self, apply_time: Duration) {
        self.lock().apply_time = apply_time;
    }

    /// The number of proposals, and of read indexes, that consensus was asked for.
    pub(crate) fn request_counts(&self) -> (usize, usize) {
        let inner = self.lock();
        (inner.proposed, inner.reads)
    }

    /// The number of open watch streams.
    pub(crate) fn watch_streams(&self) -> usize {
        self.lock().hub.stats().streams
    }

    pub(crate) fn batches(&self) -> Vec<usize> {
        self.lock().batches.clone()
    }

    fn consensus(&self, mut events: tokio::sync::mpsc::Receiver<Event>, inbox: &Inbox) {
        while let Some(event) = events.blocking_recv() {
            let mut inner = self.lock();
            inner.has_paused_event |= inner.is_paused;
            let mut inner = self
                .resumed
                .wait_while(inner, |inner| inner.is_paused)
                .unwrap_or_else(PoisonError::into_inner);
            let rejection = inner.rejection;
            match (event, rejection) {
                (Event::Propose(mut proposals), None) => {
                    let mut numbers = inner.proposed..;
                    inner.proposed += proposals.len();
                    inner.batches.push(proposals.len());
                    let Inner { number_to_delay, delayed, .. } = &mut *inner;
                    delayed
                        .extend(proposals.extract_if(.., |_| numbers.next() == *number_to_delay));
                    if inner.proposals_to_lose > 0 {
                        let lost = proposals.drain(..inner.proposals_to_lose.min(proposals.len()));
                        inner.proposals_to_lose -= lost.len();
                        inbox
                            .push(ReactorMessage::Lost(lost.map(|proposal| proposal.id).collect()));
                    }
                    let changed_at = inner.users_changed_at();
                    let is_outdated = |proposal: &mut Proposal| {
                        proposal.checked_at != 0
                            && changed_at.is_none_or(|index| index > proposal.checked_at)
                    };
                    let outdated = proposals.extract_if(.., is_outdated).map(|it| it.id);
                    let outdated = Vec::from_iter(outdated);
                    if !outdated.is_empty() {
                        inbox.push(ReactorMessage::Refused(outdated, Error::AuthOldRevision));
                    }
                    inner.propose(proposals, inbox);
                }
                (Event::Propose(proposals), Some(error)) => {
                    inner.proposed += proposals.len();
                    let ids = proposals.iter().map(|proposal| proposal.id).collect();
                    inbox.push(ReactorMessage::Refused(ids, error));
                }
                (Event::Read { id }, rejection) => {
                    inner.reads += 1;
                    if inner.lag == Lag::UntilNextRead {
                        inner.lag = Lag::None;
                        inner.publish_users();
                    }
                    let result = rejection.map_or(Ok(()), Err);
                    inbox.push(ReactorMessage::ReadReady { id, result });
                }
                (Event::ProposeConfChange(proposal), None) => inner.change(&proposal.change, inbox),
                (Event::ProposeConfChange(proposal), Some(error)) => {
                    inbox.push(ReactorMessage::Refused(vec![proposal.change.id], error));
                }
                (Event::TransferLeader(target), None) => inner.transfers.push(target),
                (other, _) => panic!("unexpected {other:?}"),
            }
        }
    }

    /// Adds an initial member.
    pub(crate) fn add(&self, member: &cluster::Member, inbox: &Inbox) {
        let change_type = if member.is_learner {
            ConfChangeType::AddLearnerNode
        } else {
            ConfChangeType::AddNode
        };
        let context = member.to_json().into();
        let change = ConfChange { change_type, node_id: member.id, context, id: 0 };
        self.lock().change(&change, inbox);
    }

    /// Gives apply a quota of its own.
    pub(crate) fn set_quota(&self, bytes: u64) {
        let settings = apply::Settings { quota: Some(bytes), ..apply::Settings::default() };
        let input = Input::Reconfigure(settings);
        self.lock().applier.handle(input, Duration::ZERO, &mut Output::default());
    }

    /// Sets the one rule of the quotas by prefix.
    pub(crate) fn set_prefix_quota(&self, rule: &str) {
        let prefix_quotas = mvcc::quota::Rules::parse(&[rule]).expect("a rule");
        let settings = apply::Settings { prefix_quotas, ..apply::Settings::default() };
        let mut inner = self.lock();
        let now = inner.clock.monotonic();
        inner.applier.handle(Input::Reconfigure(settings), now, &mut Output::default());
    }

    /// Sets the response of the leader if that is another member.
    pub(crate) fn set_leader_response(&self, response: Result<LeaderAnswer, Error>) {
        self.lock().leader_response = response;
    }

    /// Makes the leader wait for this many requests, and respond to the last one first.
    pub(crate) fn reverse_responses(&self, count: usize) {
        self.lock().reversed_responses = count;
    }

    /// Takes the requests that the leader has received since the last call.
    pub(crate) fn leader_requests(&self) -> Vec<LeaderRequest> {
        std::mem::take(&mut self.lock().leader_requests)
    }

    /// The members to which consensus was asked to transfer leadership.
    pub(crate) fn transfers(&self) -> Vec<u64> {
        self.lock().transfers.clone()
    }

    fn serve_leader_requests(
        &self,
        mut requests: tokio::sync::mpsc::Receiver<ForwardedRequest>,
        inbox: &Inbox,
    ) {
        let mut delayed_responses = Vec::new();
        while let Some(ForwardedRequest { token, request, .. }) = requests.blocking_recv() {
            let mut inner = self.lock();
            inner.leader_requests.push(request);
            delayed_responses
                .push(ReactorMessage::Leader { token, result: inner.respond_as_leader(request) });
            if delayed_responses.len() >= inner.reversed_responses {
                delayed_responses.drain(..).rev().for_each(|response| inbox.push(response));
            }
        }
    }

    fn commands(&self, commands: &Receiver<Input>, inbox: &Inbox) {
        while let Ok(command) = commands.recv() {
            self.lock().apply(command, inbox);
        }
    }

    fn watches(&self, watches: &Receiver<WatchInput>, inbox: &Inbox) {
        loop {
            match watches.recv_timeout(Duration::from_millis(10)) {
                Ok(WatchInput::Commands(commands)) => self.lock().watch(commands, inbox),
                Ok(WatchInput::Events(_) | WatchInput::Restored(_)) => {
                    panic!("the front door sends no events")
                }
                Err(RecvTimeoutError::Timeout) => self.lock().tick(inbox),
                Ok(WatchInput::WatchedKeys { from, key_bytes_max, answer: response }) => {
                    let _ = response.send(self.lock().hub.watched_keys(from, key_bytes_max));
                }
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }
}

impl Inner {
    /// While this member leads, its leases have lived for less than a second.
    fn respond_as_leader(&self, request: LeaderRequest) -> Result<LeaderAnswer, Error> {
        let leases = self.applier.leases();
        let table = leases.table();
        match request {
            LeaderRequest::LeaseRenewIfCurrent { auth_epoch, .. }
                if auth_epoch < self.applier.auth().epoch() =>
            {
                Ok(LeaderAnswer::OutdatedUsers)
            }
            LeaderRequest::LeaseRenew(id) | LeaderRequest::LeaseRenewIfCurrent { id, .. }
                if self.state.is_leader() =>
            {
                Ok(LeaderAnswer::Renewed(table.get(id).map(|lease| lease.ttl)))
            }
            LeaderRequest::LeaseTimeToLive { id, keys } if self.state.is_leader() => {
                let keys = table.keys(id).filter(|_| keys).map(|key| key.to_vec().into()).collect();
                let ttl = |ttl| apply::LeaseTtl { ttl: ttl - 1, granted_ttl: ttl, keys };
                let lease = table.get(id).map(|lease| lease.ttl).map(ttl);
                Ok(LeaderAnswer::LeaseTtl { lease, users_changed_at: self.users_changed_at() })
            }
            _ => self.leader_response.clone(),
        }
    }

    fn users_changed_at(&self) -> Option<u64> {
        (!self.is_led_by_etcd).then_some(self.last_change_of_users)
    }

    fn propose(&mut self, proposals: Vec<Proposal>, inbox: &Inbox) {
        if self.lag == Lag::FromNextProposal {
            self.lag = Lag::UntilNextRead;
        }
        let entries: Vec<_> = proposals
            .into_iter()
            .map(|proposal| {
                self.index += 1;
                Entry {
                    term: 2,
                    index: self.index,
                    entry_type: EntryType::Normal,
                    data: proposal.data,
                }
            })
            .collect();
        if let Some(change) = entries.iter().rfind(|entry| apply::may_change_users(entry)) {
            self.last_change_of_users = change.index;
        }
        self.apply(Input::Entries(entries), inbox);
    }

    fn change(&mut self, change: &ConfChange, inbox: &Inbox) {
        self.index += 1;
        let entry = Entry {
            term: 2,
            index: self.index,
            entry_type: EntryType::ConfChange,
            data: change.encode_to_vec().into(),
        };
        self.apply(Input::Entries(vec![entry]), inbox);
    }

    fn apply(&mut self, input: Input, inbox: &Inbox) {
        let mut out = Output::default();
        self.applier.handle(input, self.clock.monotonic(), &mut out);
        self.settle(out, inbox);
    }

    fn tick(&mut self, inbox: &Inbox) {
        if self.is_idle {
            return;
        }
        let mut out = Output::default();
        self.applier.tick(self.clock.monotonic(), &mut out);
        self.settle(out, inbox);
        self.watch(Vec::new(), inbox);
    }

    fn publish_users(&mut self) {
        if !self.unpublished_tokens.is_empty() {
            self.state.change_tokens(std::mem::take(&mut self.unpublished_tokens));
        }
        if let Some(users) = self.unpublished_users.take() {
            self.hub.set_users(&users);
            self.state.set_auth(users);
        }
        let applied = self.applier.applied_index();
        self.state.applied.store(applied, std::sync::atomic::Ordering::Release);
        self.state.committed.store(applied, std::sync::atomic::Ordering::Release);
    }

    fn settle(&mut self, mut out: Output, inbox: &Inbox) {
        let has_new_version = self.state.cluster().version() != self.applier.cluster().version();
        if has_new_version || !out.membership.is_empty() {
            *self.state.cluster.write() = Arc::new(self.applier.cluster().clone());
        }
        let now = self.clock.monotonic();
        // Batches are written when something waits until they are in the file.
        while out.commit.is_some() || out.defragment {
            if let Some(batch) = out.commit.take() {
                let done = self.committer.commit(batch).expect("memory");
                self.applier.handle(Input::Committed(done), now, &mut out);
            }
            if std::mem::take(&mut out.defragment) {
                let done = self.committer.defrag().map_err(|error| error.to_string());
                self.applier.handle(Input::Defragmented(done), now, &mut out);
            }
        }
        self.unpublished_users = out.auth.take().or(self.unpublished_users.take());
        self.unpublished_tokens.append(&mut out.tokens);
        if self.lag != Lag::UntilNextRead {
            self.publish_users();
        }
        let backend = self.applier.backend();
        for (reported, bytes) in [
            (&self.state.db_size, backend.size()),
            (&self.state.db_size_in_use, backend.size_in_use()),
        ] {
            reported.store(bytes.cast_signed(), std::sync::atomic::Ordering::Relaxed);
        }
        let mut responses = Vec::new();
        for batch in out.events.drain(..) {
            self.hub.notify(&batch, &mut responses);
        }
        deliver(responses, inbox);
        for reply in out.unfinished {
            inbox.push(ReactorMessage::Unfinished(Box::new(reply)));
        }
        if !out.replies.is_empty() {
            out.replies.iter_mut().for_each(|reply| reply.took = self.apply_time);
            inbox.push(ReactorMessage::Replies(out.replies));
        }
        for (token, response) in out.answers {
            inbox.push(ReactorMessage::Answer { token, answer: response });
        }
    }

    fn watch(&mut self, commands: Vec<mvcc::watch::Command>, inbox: &Inbox) {
        let now = self.clock.monotonic();
        let mut responses = Vec::new();
        for command in commands {
            self.hub.command(command, &mut responses);
        }
        while self.hub.has_work() {
            self.hub.sync(now, &mut responses).expect("memory");
        }
        self.hub.tick(now, &mut responses);
        deliver(responses, inbox);
    }
}

fn deliver(responses: Vec<mvcc::watch::Response>, inbox: &Inbox) {
    if !responses.is_empty() {
        inbox.push(ReactorMessage::Watch(responses));
    }
}
