//! The peer port: serves connections of other members, and finds the page for each request.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use api::page::PeerPage;
use http::header::AUTHORIZATION;
use http::{Method, Request, StatusCode};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioTimer;
use jiff::Timestamp;
use tokio::sync::watch;
use tracing::debug;

use crate::event::Caller;
use crate::io::{Connection, Timed};
use crate::response::{Page, TEXT, content, error, redirect, with_cluster_id, wrong_method};
use crate::shared::Shared;
use crate::{donation, pages, probe, raft_pages, renewals, snapshot};

/// How long a connection may be idle, or take to send a request's head, unless the read timeout is longer. Members probe each
/// other a second before the read timeout, over connections that they keep.
const HEADER_TIMEOUT: Duration = Duration::from_secs(5);

/// Serves one connection until it ends or the transport stops. While it carries a database, it is served on the thread
/// `snapshots`. It returns with the next other request, because etcd uses the same connection for raft's messages.
pub(crate) async fn serve(shared: Arc<Shared>, connection: Box<dyn Connection>, caller: Caller) {
    let (has_snapshot, mut changes) = watch::channel(false);
    let mut serving =
        Box::pin(serve_requests(Arc::clone(&shared), connection, caller, has_snapshot));
    while run_until(&mut serving, &mut changes, true).await {
        let moved = shared.snapshots.spawn(async move {
            run_until(&mut serving, &mut changes, false).await.then_some((serving, changes))
        });
        let Ok(Some(back)) = moved.await else { return };
        (serving, changes) = back;
    }
}

/// Runs `serving` until `flag` has the value `wanted`. Returns false if it ends before that.
async fn run_until(
    serving: impl Future<Output = ()>,
    flag: &mut watch::Receiver<bool>,
    wanted: bool,
) -> bool {
    tokio::select! {
        biased;
        changed = flag.wait_for(|value| *value == wanted) => changed.is_ok(),
        () = serving => false,
    }
}

async fn serve_requests(
    shared: Arc<Shared>,
    connection: Box<dyn Connection>,
    caller: Caller,
    has_snapshot: watch::Sender<bool>,
) {
    let io = Timed::new(connection, shared.config.write_timeout);
    let mut stopped = shared.stopped.subscribe();
    let service = service_fn(|request: Request<Incoming>| {
        let (shared, caller) = (Arc::clone(&shared), &caller);
        let path = request.uri().path();
        let is_snapshot = path.starts_with(snapshot::PATH) || path == PeerPage::Database.path();
        has_snapshot.send_if_modified(|was| std::mem::replace(was, is_snapshot) != is_snapshot);
        async move { Ok::<_, Infallible>(answer(&shared, request, caller).await) }
    });
    let serving = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT.max(shared.config.read_timeout))
        .serve_connection(io, service);
    tokio::pin!(serving);
    let result = tokio::select! {
        result = &mut serving => result,
        () = until_stopped(&mut stopped) => {
            serving.as_mut().graceful_shutdown();
            serving.await
        }
    };
    if let Err(err) = result {
        debug!(error = %err, "a connection of a peer ended");
    }
}

async fn until_stopped(stopped: &mut watch::Receiver<bool>) {
    // An error means that the sender is gone, which happens only after the stop.
    let _ = stopped.wait_for(|stopped| *stopped).await;
}

async fn answer(shared: &Arc<Shared>, request: Request<Incoming>, caller: &Caller) -> Page {
    let (head, mut body) = request.into_parts();
    let (method, path) = (&head.method, head.uri.path());
    if let Some(location) = api::path::redirect(path, head.uri.query()) {
        return redirect(method, &location);
    }
    let Some(page) = PeerPage::find(path) else {
        let folder = format!("{path}/");
        return match PeerPage::find(&folder) {
            Some(_) => redirect(method, &folder),
            None => error(StatusCode::NOT_FOUND, "404 page not found"),
        };
    };
    let rest = path.strip_prefix(page.path()).unwrap_or_default();
    match page {
        PeerPage::Message => {
            if method != Method::POST {
                return wrong_method(Some("POST"));
            }
            with_cluster_id(shared, raft_pages::message(shared, &head.headers, &mut body).await)
        }
        PeerPage::Stream => raft_pages::stream(shared, method, &head.headers, rest),
        PeerPage::ResumeSnapshot if method == Method::GET => {
            raft_pages::snapshot_offset(shared, &head.headers)
        }
        PeerPage::Snapshot | PeerPage::ResumeSnapshot => {
            if method != Method::POST {
                raft_pages::count_unknown_snapshot(shared);
                return wrong_method(Some("POST"));
            }
            with_cluster_id(shared, raft_pages::snapshot(shared, &head.headers, body).await)
        }
        PeerPage::Probe => content(TEXT, probe::page(Timestamp::now())),
        PeerPage::Version => pages::version(shared, method).await,
        PeerPage::Members => pages::members(shared, method).await,
        PeerPage::Promote => {
            pages::promote(shared, method, rest, head.headers.get(AUTHORIZATION), caller).await
        }
        PeerPage::HashKv => pages::hash_kv(shared, method, &head.headers, &mut body).await,
        PeerPage::History => pages::history(shared, method).await,
        PeerPage::Rows | PeerPage::Database => {
            donation::serve(shared.owner.donor(), page, method, &head.headers, &mut body).await
        }
        PeerPage::DefragTurn => pages::defrag_turn(shared, method),
        PeerPage::DowngradeEnabled => pages::downgrade_enabled(shared, method).await,
        PeerPage::LeaseRenew if head.headers.contains_key(renewals::MANY) => {
            pages::lease_renew_many(shared, method, &mut body).await
        }
        PeerPage::LeaseRenew => pages::lease_renew(shared, method, &mut body).await,
        PeerPage::LeaseTimeToLive => pages::lease_time_to_live(shared, method, &mut body).await,
    }
}
