//! The peer HTTP server: serves connections from other members, and routes each request to its
//! handler.

use std::convert::Infallible;
use std::future::{pending, poll_fn};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use api::http::PeerEndpoint;
use http::header::AUTHORIZATION;
use http::{Method, Request};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use jiff::Timestamp;
use parking_lot::Mutex;
use tokio::sync::watch;
use tracing::debug;

use crate::event::Caller;
use crate::io::{Connection, WriteTimeoutIo};
use crate::response::{
    HttpResult, TEXT, check_method, content, into_response, not_found, redirect, reject_page,
    with_cluster_id,
};
use crate::shared::Shared;
use crate::stream_writer::StreamRequest;
use crate::{endpoints, probe, raft_endpoints, repair_source, snapshot};

/// The idle timeout and request header timeout, unless the read or dial timeout is longer. Members
/// probe each other over persistent connections, one second before the read timeout.
const HEADER_TIMEOUT: Duration = Duration::from_secs(5);

/// Serves one connection until it ends or the transport stops. While it carries a database, it is
/// served on the thread `snapshots`. It moves back with the next request of another kind, because
/// etcd uses the same connection for Raft messages.
///
/// A request for a stream takes the connection out of hyper permanently. Unless `keep_alive` is
/// set, the connection ends after one request.
pub(crate) async fn serve(
    shared: Arc<Shared>,
    connection: Box<dyn Connection>,
    caller: Caller,
    keep_alive: bool,
) {
    let (has_snapshot, mut has_snapshot_receiver) = watch::channel(false);
    let mut serving =
        Box::pin(serve_requests(Arc::clone(&shared), connection, caller, keep_alive, has_snapshot));
    let accepted_stream = loop {
        if let Some(accepted_stream) =
            run_until(&mut serving, &mut has_snapshot_receiver, true).await
        {
            break accepted_stream;
        }
        let snapshot_task = shared.snapshot_runtime.spawn(async move {
            (
                run_until(&mut serving, &mut has_snapshot_receiver, false).await,
                serving,
                has_snapshot_receiver,
            )
        });
        match snapshot_task.await {
            Ok((Some(accepted_stream), ..)) => break accepted_stream,
            Ok((None, future, receiver)) => (serving, has_snapshot_receiver) = (future, receiver),
            Err(_) => return,
        }
    };
    if let Some((stream_request, connection)) = accepted_stream
        && let Err(err) = stream_request.serve(connection).await
    {
        debug!(error = %err, "a connection of a peer ended");
    }
}

/// Runs `serving` until `flag` has the value `expected`. Returns its result if it ends before that.
async fn run_until<T>(
    serving: impl Future<Output = T>,
    flag: &mut watch::Receiver<bool>,
    expected: bool,
) -> Option<T> {
    tokio::select! {
        biased;
        true = async { flag.wait_for(|value| *value == expected).await.is_ok() } => None,
        result = serving => Some(result),
    }
}

/// Handles requests until the connection ends, or until a request for a stream is accepted, which
/// is returned without a response.
async fn serve_requests(
    shared: Arc<Shared>,
    connection: Box<dyn Connection>,
    caller: Caller,
    keep_alive: bool,
    has_snapshot: watch::Sender<bool>,
) -> Option<(StreamRequest, WriteTimeoutIo)> {
    let io = TokioIo::new(WriteTimeoutIo::new(connection, shared.config.write_timeout));
    let mut stopped = shared.stopped.subscribe();
    let accepted_stream = Mutex::new(None);
    let service = service_fn(|request: Request<Incoming>| {
        let shared = Arc::clone(&shared);
        let caller = &caller;
        let accepted_stream = &accepted_stream;
        let path = request.uri().path();
        let is_snapshot = path.starts_with(snapshot::PATH) || path == PeerEndpoint::Database.path();
        has_snapshot.send_if_modified(|value| {
            let has_changed = *value != is_snapshot;
            *value = is_snapshot;
            has_changed
        });
        async move {
            let result = handle_request(&shared, request, caller, accepted_stream).await;
            Ok::<_, Infallible>(into_response(result))
        }
    });
    let mut serving = http1::Builder::new()
        .timer(TokioTimer::new())
        .half_close(true)
        .keep_alive(keep_alive)
        .header_read_timeout(
            HEADER_TIMEOUT.max(shared.config.read_timeout).max(shared.config.dial_timeout),
        )
        .serve_connection(io, service);
    let mut stop = pin!(until_stopped(&mut stopped));
    let mut is_stopped = false;
    let result = poll_fn(|cx| {
        if !is_stopped && stop.as_mut().poll(cx).is_ready() {
            is_stopped = true;
            Pin::new(&mut serving).graceful_shutdown();
        }
        match Pin::new(&mut serving).poll(cx) {
            Poll::Ready(result) => Poll::Ready(result.map(|()| None)),
            Poll::Pending => accepted_stream
                .lock()
                .take()
                .map_or(Poll::Pending, |stream_request| Poll::Ready(Ok(Some(stream_request)))),
        }
    });
    let result =
        result.await.inspect_err(|err| debug!(error = %err, "a connection of a peer ended"));
    let Ok(Some(stream_request)) = result else { return None };
    Some((stream_request, serving.into_parts().io.into_inner()))
}

async fn until_stopped(stopped: &mut watch::Receiver<bool>) {
    // An error means that the sender is gone, which happens only after shutdown.
    let _ = stopped.wait_for(|stopped| *stopped).await;
}

/// For an accepted stream request, this stores the request in `accepted_stream` and never returns.
async fn handle_request(
    shared: &Arc<Shared>,
    request: Request<Incoming>,
    caller: &Caller,
    accepted_stream: &Mutex<Option<StreamRequest>>,
) -> HttpResult {
    let (head, mut body) = request.into_parts();
    reject_page(&head)?;
    let method = &head.method;
    let path = head.uri.path();
    if let Some(location) = api::path::redirect(path, head.uri.query()) {
        return Ok(redirect(method, &location));
    }
    let Some(endpoint) = PeerEndpoint::find(path) else {
        let with_slash = format!("{path}/");
        return match PeerEndpoint::find(&with_slash) {
            Some(_) => Ok(redirect(method, &with_slash)),
            None => Err(not_found()),
        };
    };
    let path_suffix = path.strip_prefix(endpoint.path()).unwrap_or_default();
    match endpoint {
        PeerEndpoint::Message => {
            check_method(method, "POST")?;
            let result = raft_endpoints::message(shared, &head.headers, &mut body).await;
            Ok(with_cluster_id(shared, into_response(result)))
        }
        PeerEndpoint::Stream => {
            let stream_request = raft_endpoints::stream(shared, &head, path_suffix)?;
            *accepted_stream.lock() = Some(stream_request);
            pending().await
        }
        PeerEndpoint::ResumeSnapshot if method == Method::GET => {
            raft_endpoints::snapshot_offset(shared, &head.headers)
        }
        PeerEndpoint::Snapshot | PeerEndpoint::ResumeSnapshot => {
            check_method(method, "POST")
                .inspect_err(|_| raft_endpoints::count_unknown_snapshot(shared))?;
            let result = raft_endpoints::snapshot(shared, &head.headers, body).await;
            Ok(with_cluster_id(shared, into_response(result)))
        }
        PeerEndpoint::Probe => Ok(content(TEXT, probe::response_body(Timestamp::now()))),
        PeerEndpoint::Version => endpoints::version(shared, method).await,
        PeerEndpoint::Members => endpoints::members(shared, method, &head.headers).await,
        PeerEndpoint::Promote => {
            check_method(method, "POST")?;
            let token = head.headers.get(AUTHORIZATION);
            let result = endpoints::promote(shared, path_suffix, token, caller.clone()).await;
            Ok(with_cluster_id(shared, into_response(result)))
        }
        PeerEndpoint::HashKv => endpoints::hash_kv(shared, &head, &mut body).await,
        PeerEndpoint::History | PeerEndpoint::DefragSlot => {
            endpoints::page(shared, endpoint, method).await
        }
        PeerEndpoint::Records | PeerEndpoint::Database => {
            repair_source::serve(shared.owner.donor(), endpoint, &head, caller, &mut body).await
        }
        PeerEndpoint::DowngradeEnabled => endpoints::downgrade_enabled(shared, method).await,
        PeerEndpoint::LeaseRenew => endpoints::lease_renew(shared, &head, &mut body).await,
        PeerEndpoint::LeaseTimeToLive => {
            endpoints::lease_time_to_live(shared, &head, &mut body).await
        }
    }
}
