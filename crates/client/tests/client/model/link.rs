//! A gRPC proxy between one client and a cluster, which delays, drops and fails calls.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use api::service::{Kind, Rpc, lookup};
use bytes::Bytes;
use client::Client;
use fastrand::Rng;
use h2::client::SendRequest;
use h2::server::SendResponse;
use h2::{RecvStream, SendStream};
use http::{HeaderMap, Request, Response};
use server::TestCluster;
use testkit::etcd::embedded::Endpoints as _;
use tokio::net::TcpStream;
use tokio::sync::{Notify, watch};

use crate::listener::Listener;
use crate::support::{connect_fast, patient_config};

const GRPC_HEADER_BYTES: usize = 5;

/// What happens to a unary call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    None,
    DelayRequest,
    DelayResponse,
    /// The call has no effect, and fails with an error that the client takes for permanent.
    Refuse,
    /// The call has no effect, but its error leaves that open.
    FailBefore,
    /// The call takes effect, and then fails with the same error.
    FailAfter,
    /// The call fails with the same error, and takes effect after later calls.
    FailLate,
    /// The connection breaks, and the call has no effect.
    CutBefore,
    /// The call takes effect, and then the connection breaks.
    CutAfter,
    /// The call takes effect, and then fails for lack of space, as in etcd at its quota.
    ExceedQuota,
}

impl Fault {
    pub(crate) const FAILURES: [Self; 6] = [
        Self::Refuse,
        Self::FailBefore,
        Self::FailAfter,
        Self::FailLate,
        Self::CutBefore,
        Self::CutAfter,
    ];
}

/// The link of one client. It sends each call to a random member. A request that it has received
/// takes its course even if the client cancels the call.
pub(crate) struct Link {
    listener: Listener,
    shared: Arc<Shared>,
}

struct Shared {
    members: Vec<SendRequest<Bytes>>,
    plan: Mutex<Plan>,
    traffic: watch::Sender<Traffic>,
}

/// Decides on the faults.
struct Plan {
    rng: Rng,
    /// The percentage of calls that fail. Twice as many are delayed.
    failure_percent: u32,
    injected: VecDeque<(Rpc, Fault)>,
}

#[derive(Default)]
struct Traffic {
    /// The number of unary calls so far.
    calls: u64,
    /// The number of those that the link has not finished.
    in_flight: usize,
    has_watched: bool,
    /// The last message from the client, with its gRPC header.
    last_request: Bytes,
    /// Late requests wait no longer.
    is_flushing: bool,
}

impl Link {
    /// Makes a link that has no faults yet.
    pub(crate) async fn new(cluster: &TestCluster, seed: u64) -> Self {
        let mut members = Vec::new();
        for index in 0..cluster.endpoints().len() {
            let socket = TcpStream::connect(cluster.address(index)).await.expect("a member");
            socket.set_nodelay(true).expect("a socket");
            let (sender, connection) = h2::client::handshake(socket).await.expect("HTTP/2");
            tokio::spawn(connection);
            members.push(sender);
        }
        let plan =
            Plan { rng: Rng::with_seed(seed), failure_percent: 0, injected: VecDeque::new() };
        let traffic = watch::Sender::default();
        let shared = Arc::new(Shared { members, plan: Mutex::new(plan), traffic });
        Self { listener: Listener::start(&shared, serve).await, shared }
    }

    /// Makes a client that uses this link.
    pub(crate) async fn client(&self) -> Client {
        connect_fast(patient_config(vec![self.listener.endpoint.clone()])).await
    }

    /// From now on, this percentage of the unary calls fails, and twice as many are delayed. The
    /// responses on streams are delayed as often, and streams break.
    pub(crate) fn disturb(&self, failure_percent: u32) {
        self.shared.plan().failure_percent = failure_percent;
    }

    /// Plans the faults of the next calls of this method. A late request waits for [`Link::heal`].
    pub(crate) fn inject(&self, rpc: Rpc, faults: impl IntoIterator<Item = Fault>) {
        self.shared.plan().injected.extend(faults.into_iter().map(|fault| (rpc, fault)));
    }

    /// Waits until the client has begun its first watch.
    pub(crate) async fn first_watch(&self) {
        self.shared.wait_for(|traffic| traffic.has_watched).await;
    }

    /// Makes [`Link::first_watch`] wait for the next watch stream. A client opens one whenever it
    /// begins to watch after a time without watchers.
    pub(crate) fn forget_watches(&self) {
        self.shared.traffic.send_modify(|traffic| traffic.has_watched = false);
    }

    /// Returns the last request, for checks of what only etcd would serve wrongly.
    pub(crate) fn last_request<M: prost::Message + Default>(&self) -> M {
        M::decode(self.shared.traffic.borrow().last_request.slice(GRPC_HEADER_BYTES..))
            .expect("a request")
    }

    /// Ends all faults, and waits until the requests that were sent so far have taken effect.
    pub(crate) async fn heal(&self) {
        self.disturb(0);
        self.shared.plan().injected.clear();
        self.shared.traffic.send_modify(|traffic| traffic.is_flushing = true);
        self.shared.wait_for(|traffic| traffic.in_flight == 0).await;
        self.shared.traffic.send_modify(|traffic| traffic.is_flushing = false);
    }
}

impl Plan {
    fn random_fault(&mut self) -> Fault {
        match self.rng.u32(..100).checked_div(self.failure_percent) {
            Some(0) => Fault::FAILURES[self.rng.usize(..Fault::FAILURES.len())],
            Some(1) => Fault::DelayRequest,
            Some(2) => Fault::DelayResponse,
            _ => Fault::None,
        }
    }

    /// Returns the fault of a call, and how many calls overtake it if it is late.
    fn next_fault(&mut self, rpc: Rpc) -> (Fault, u64) {
        let position = self.injected.iter().position(|(planned, _)| *planned == rpc);
        match position.and_then(|position| self.injected.remove(position)) {
            Some((_, fault)) => (fault, u64::MAX),
            None => (self.random_fault(), self.rng.u64(1..12)),
        }
    }
}

impl Shared {
    fn plan(&self) -> MutexGuard<'_, Plan> {
        self.plan.lock().expect("a plan")
    }

    async fn wait_for(&self, condition: impl Fn(&Traffic) -> bool) {
        self.traffic.subscribe().wait_for(condition).await.expect("a sender");
    }

    fn record_request(&self, data: &Bytes) {
        if !data.is_empty() {
            self.traffic.send_modify(|traffic| traffic.last_request = data.clone());
        }
    }

    async fn delay(&self) {
        let delay = Duration::from_millis(self.plan().rng.u64(1..10));
        tokio::time::sleep(delay).await;
    }

    async fn member(&self) -> Result<SendRequest<Bytes>, h2::Error> {
        let index = self.plan().rng.usize(..self.members.len());
        self.members[index].clone().ready().await
    }
}

async fn serve(socket: TcpStream, shared: Arc<Shared>) {
    socket.set_nodelay(true).expect("a socket");
    let Ok(mut connection) = h2::server::handshake(socket).await else { return };
    let cut = Arc::new(Notify::new());
    loop {
        let (request, respond) = tokio::select! {
            accepted = connection.accept() => match accepted {
                Some(Ok(call)) => call,
                _ => return,
            },
            () = cut.notified() => return,
        };
        let rpc = lookup(request.uri().path().as_bytes()).expect("a method");
        let shared = Arc::clone(&shared);
        if rpc.method().kind != Kind::Unary {
            shared.traffic.send_modify(|traffic| traffic.has_watched |= rpc == Rpc::Watch);
            tokio::spawn(async move { relay_stream(&shared, request, respond).await });
            continue;
        }
        shared.traffic.send_modify(|traffic| {
            traffic.calls += 1;
            traffic.in_flight += 1;
        });
        let cut = Arc::clone(&cut);
        tokio::spawn(async move {
            // This fails if the client has cancelled the call.
            let _ = relay_unary(&shared, &cut, rpc, request, respond).await;
            shared.traffic.send_modify(|traffic| traffic.in_flight -= 1);
        });
    }
}

async fn relay_unary(
    shared: &Shared,
    cut: &Notify,
    rpc: Rpc,
    request: Request<RecvStream>,
    mut respond: SendResponse<Bytes>,
) -> Result<(), h2::Error> {
    let (fault, overtakers) = shared.plan().next_fault(rpc);
    let (head, mut body) = request.into_parts();
    let message = read_to_end(&mut body).await?;
    shared.record_request(&message);
    match fault {
        Fault::Refuse => return fail(&mut respond, api::Error::Corrupt),
        Fault::FailBefore => return fail(&mut respond, api::Error::Timeout),
        Fault::CutBefore => {
            cut.notify_one();
            return Ok(());
        }
        Fault::FailLate => {
            let due = shared.traffic.borrow().calls.saturating_add(overtakers);
            fail(&mut respond, api::Error::Timeout)?;
            shared.wait_for(|traffic| traffic.calls >= due || traffic.is_flushing).await;
        }
        Fault::DelayRequest => shared.delay().await,
        Fault::None
        | Fault::DelayResponse
        | Fault::FailAfter
        | Fault::CutAfter
        | Fault::ExceedQuota => {}
    }
    let request = Request::from_parts(head, ());
    let (response, mut upstream) = shared.member().await?.send_request(request, false)?;
    upstream.send_data(message, true)?;
    let (head, mut body) = response.await?.into_parts();
    let message = read_to_end(&mut body).await?;
    let trailers = body.trailers().await?;
    match fault {
        Fault::FailLate => return Ok(()),
        Fault::FailAfter => return fail(&mut respond, api::Error::Timeout),
        Fault::ExceedQuota => return fail(&mut respond, api::Error::NoSpace),
        Fault::CutAfter => {
            cut.notify_one();
            return Ok(());
        }
        Fault::DelayResponse => shared.delay().await,
        _ => {}
    }
    let mut downstream =
        respond.send_response(Response::from_parts(head, ()), trailers.is_none())?;
    let Some(trailers) = trailers else { return Ok(()) };
    downstream.send_data(message, false)?;
    downstream.send_trailers(trailers)
}

async fn relay_stream(
    shared: &Shared,
    request: Request<RecvStream>,
    mut respond: SendResponse<Bytes>,
) -> Result<(), h2::Error> {
    let (head, mut requests) = request.into_parts();
    let request = Request::from_parts(head, ());
    let (response, mut upstream) = shared.member().await?.send_request(request, false)?;
    let up = async {
        while let Some(data) = read(&mut requests).await? {
            shared.record_request(&data);
            upstream.send_data(data, false)?;
        }
        upstream.send_data(Bytes::new(), true)?;
        poll_fn(|context| upstream.poll_reset(context)).await.map(drop)
    };
    let down = async {
        let (head, responses) = response.await?.into_parts();
        let has_ended = responses.is_end_stream();
        let downstream = respond.send_response(Response::from_parts(head, ()), has_ended)?;
        relay_responses(shared, responses, downstream).await
    };
    tokio::select! {
        result = up => result,
        result = down => result,
    }
}

async fn relay_responses(
    shared: &Shared,
    mut responses: RecvStream,
    mut downstream: SendStream<Bytes>,
) -> Result<(), h2::Error> {
    while let Some(data) = read(&mut responses).await? {
        let fault = shared.plan().random_fault();
        match fault {
            Fault::CutBefore | Fault::CutAfter => {
                downstream.send_reset(h2::Reason::INTERNAL_ERROR);
                return Ok(());
            }
            Fault::None => {}
            _ => shared.delay().await,
        }
        downstream.send_data(data, false)?;
    }
    responses.trailers().await?.map_or(Ok(()), |trailers| downstream.send_trailers(trailers))
}

async fn read(body: &mut RecvStream) -> Result<Option<Bytes>, h2::Error> {
    let Some(data) = body.data().await.transpose()? else { return Ok(None) };
    body.flow_control().release_capacity(data.len())?;
    Ok(Some(data))
}

async fn read_to_end(body: &mut RecvStream) -> Result<Bytes, h2::Error> {
    let mut message = Vec::new();
    while let Some(data) = read(body).await? {
        message.extend_from_slice(&data);
    }
    Ok(message.into())
}

fn fail(respond: &mut SendResponse<Bytes>, error: api::Error) -> Result<(), h2::Error> {
    let mut headers = HeaderMap::new();
    headers.insert("content-type", "application/grpc".parse().expect("a value"));
    headers.insert("grpc-status", (error.code() as u32).into());
    headers.insert("grpc-message", error.message().parse().expect("a value"));
    let mut response = Response::new(());
    *response.headers_mut() = headers;
    respond.send_response(response, true).map(drop)
}
