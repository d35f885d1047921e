//! Performs the I/O with which [restored members agree](datadir::restore) before Raft starts.

use std::time::Duration;

use api::http::PeerEndpoint;
use cluster::{Member, hex};
use datadir::boot::{self, Start};
use datadir::restore::{Answer, Doubt, Notice, Pending, Record};
use futures_util::stream::{self, StreamExt as _};
use platform::{Clock as _, OsClock, OsDisk};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};
use transport::{RestoreCall, Tls};

use super::lock;
use crate::Config;
use crate::peers::hedging::hedged_request;
use crate::peers::http_client::{
    JOINING_MESSAGE, NO_DATA_MESSAGE, PeerHttpClient, PeerHttpError, read_members,
};
use crate::start::failure::StartFailure;
use crate::start::peer_access::PeerAccess;

/// The time between two queries of a peer. The transport dials as often.
const QUERY_INTERVAL: Duration = Duration::from_millis(100);
const WAITING: &str = "agreeing with the other restored members on the revision";

enum News {
    Answered(u64, Answer),
    Called(RestoreCall),
}

/// Blocks until a member that is restored as one of several has its revision and its cluster ID.
pub(super) fn complete_restore(
    config: &Config,
    options: &boot::Options,
    peers: PeerAccess<'_>,
    start_mode: &Start,
) -> Result<(), StartFailure> {
    let files = config.files();
    let clock = OsClock::new();
    let open = || Ok(Pending::open(&files, config.timeouts(), clock.monotonic())?);
    let Some(mut pending) = lock::wait(&files.database_path(), open)? else { return Ok(()) };
    if matches!(start_mode, Start::Forced) {
        pending.decide_alone(options.unix_time)?;
    }
    if !pending.is_decided() {
        info!(
            advice = "this member waits until a majority of the restored members runs",
            "{WAITING}"
        );
        peers.report.waiting(gate::Wait::Restore, WAITING);
        agree(&mut pending, config, peers, clock)?;
        peers.report.working("reading the data directory");
    }
    pending.doubt().into_iter().for_each(log_doubt);
    let (cluster_id, revision) = pending.complete(options)?;
    info!("cluster-id" = hex(cluster_id), revision, "completed the restore");
    Ok(())
}

fn agree(
    pending: &mut Pending<OsDisk>,
    config: &Config,
    peers: PeerAccess<'_>,
    clock: OsClock,
) -> Result<(), StartFailure> {
    let decline = |socket, tls: Option<Tls>, calls| async move {
        transport::decline_while_restoring(socket, tls.as_ref(), WAITING, calls).await;
    };
    let client = PeerHttpClient::new(peers.tls, config.request_timeout());
    let members: Vec<Member> = pending.peers().cloned().collect();
    let report = watch::Sender::new(pending.report(clock.unix_time()));
    let answers = members.iter().map(|peer| {
        let client = &client;
        let report = &report;
        Box::pin(stream::unfold(Duration::ZERO, move |mut delay| async move {
            loop {
                sleep(delay).await;
                delay = QUERY_INTERVAL;
                let report = report.borrow().clone();
                let answer = hedged_request(&peer.peer_urls, |url| ask(client, url, &report)).await;
                if let Ok(answer) = answer {
                    return Some((News::Answered(peer.id, answer), delay));
                }
            }
        }))
    });
    peers.converse(config, decline, async |mut calls| {
        let calls = stream::poll_fn(|context| calls.poll_recv(context)).map(News::Called);
        let mut news = stream::select(stream::select_all(answers), calls);
        while !pending.is_decided() {
            let next = timeout(QUERY_INTERVAL, news.next()).await.ok().flatten();
            report.send_replace(handle(pending, next, clock)?);
        }
        // A peer that has just asked gets its response, and so need not wait for this start.
        tokio::task::yield_now().await;
        Ok(())
    })?
}

/// Takes one step, and returns the new report.
fn handle(
    pending: &mut Pending<OsDisk>,
    news: Option<News>,
    clock: OsClock,
) -> Result<Vec<u8>, boot::Error> {
    let now = clock.monotonic();
    let mut reply = None;
    match news {
        Some(News::Answered(peer, answer)) => pending.record_answer(peer, answer, now),
        Some(News::Called(RestoreCall::Raft { cluster_id })) => pending.record_caller(cluster_id),
        Some(News::Called(RestoreCall::Report(bytes, sender))) => {
            if let Some(record) = Record::parse(&bytes) {
                pending.record_report(record, now);
            }
            reply = Some(sender);
        }
        None => {}
    }
    for notice in pending.step(now, clock.unix_time())? {
        log_mismatch(pending, notice);
    }
    let report = pending.report(clock.unix_time());
    if let Some(reply) = reply {
        // The peer may have gone.
        let _ = reply.send(report.clone());
    }
    Ok(report)
}

async fn ask(client: &PeerHttpClient, url: &str, report: &[u8]) -> Result<Answer, ()> {
    let call = client.call(url, PeerEndpoint::Members).map_err(drop)?.with_restore_report(report);
    let response = client.connections.send(call).await.map_err(drop)?;
    let record = response.restore_report().and_then(|bytes| Record::parse(&bytes));
    match read_members(response) {
        Ok(list) => Ok(Answer::Running(Box::new(list), record)),
        Err(PeerHttpError::Status { status: 503, body })
            if [NO_DATA_MESSAGE, JOINING_MESSAGE].contains(&body.as_str()) =>
        {
            Ok(Answer::Empty)
        }
        Err(_) => record.map(Answer::Waiting).ok_or(()),
    }
}

fn log_mismatch(pending: &Pending<OsDisk>, Notice { peer, remedy }: Notice) {
    let member = pending.peers().find(|member| member.id == peer);
    let name = member.map_or("", |member| &member.name);
    warn!(
        "local-member-id" = hex(pending.member_id()),
        "remote-peer-id" = hex(peer),
        advice = remedy.text(format_args!("the member {name}")),
        "cluster ID mismatch with a peer that was not restored like this member"
    );
}

fn log_doubt(doubt: Doubt) {
    match doubt {
        Doubt::JoinedLate => warn!(
            advice = "nothing is wrong if this member has only started late. If the others were to be restored again, they still have the data of the earlier restore: stop all members, and restore them",
            "joining a cluster that was restored from the same snapshot before this member started"
        ),
        Doubt::Provisional => warn!(
            advice = "nothing is wrong unless this snapshot was restored before. In that case, make sure that all members were restored again, with a --bump-revision beyond the earlier revisions",
            "keeping the revision that etcdutl has written, because a restored peer runs another release"
        ),
    }
}
