//! Handles requests to `/standby`.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use api::etcdserverpb::AlarmType;
use cluster::{Contact, Member};
use futures_util::future::join_all;
use rpc::{StandbyCall, State};
use standby::takeover::Plan;
use standby::{Announcement, FailoverRejection, Listing, MemberEntry, Report};
use tokio::sync::{mpsc, oneshot};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{Instant, sleep, timeout_at};
use tracing::{error, info, warn};

use super::{RestartToTakeOver, StandbyContext, lag};
use crate::peers::hedging::{hedged_request, is_connected, wait_while_expected};
use crate::peers::http_client::PeerHttpClient;
use crate::peers::requests::PeerRequests;
use crate::shared::fatal::exit_with_panic;

/// The maximum time that a report waits for its linearizable read, and for members that are not
/// connected. Either may never respond, and the report must still arrive within the default
/// `--command-timeout` of `etcdctl`.
const REPORT_TIMEOUT_MAX: Duration = Duration::from_secs(4);
/// The time allowed to send the response before restarting. A command that misses it retries.
const RESPONSE_GRACE_PERIOD: Duration = Duration::from_millis(200);
/// The maximum number of concurrent requests.
const CONCURRENT_REQUESTS_MAX: usize = 16;

/// Runs as long as the runtime.
pub(super) async fn serve(
    context: Arc<StandbyContext>,
    requests: Arc<PeerRequests>,
    mut calls: mpsc::Receiver<StandbyCall>,
) {
    let mut in_flight = JoinSet::new();
    while let Some(call) = calls.recv().await {
        if in_flight.len() == CONCURRENT_REQUESTS_MAX {
            in_flight.join_next().await;
        }
        in_flight.spawn(handle_request(Arc::clone(&context), Arc::clone(&requests), call));
    }
}

async fn handle_request(
    context: Arc<StandbyContext>,
    requests: Arc<PeerRequests>,
    call: StandbyCall,
) {
    match call {
        // A report would be out of date at once, and make the command retry its plan.
        StandbyCall::Report(_) if context.contact() == Contact::Busy => {}
        StandbyCall::Report(reply) => {
            let list_members =
                || requests.state.cluster().members().cloned().map(MemberEntry::from).collect();
            let members: Vec<MemberEntry> = list_members();
            let mut status = report(&context, &requests, members.clone()).await;
            // The command ranks the lists by the applied index, so a list must not be older than
            // that.
            if list_members() != members {
                status = report(&context, &requests, list_members()).await;
            }
            let _ = reply.send(status);
        }
        StandbyCall::Announce(announcement, reply) => {
            drop(reply.send(persist_announcement(context, announcement).await))
        }
        StandbyCall::Takeover(plan, reply) => {
            accept_failover(&context, &requests, plan, reply).await
        }
    }
}

/// Queries these members and the quorum, and then inspects this member.
async fn report(
    context: &StandbyContext,
    requests: &PeerRequests,
    members: Vec<MemberEntry>,
) -> Report {
    let state = &requests.state;
    let peer_client = PeerHttpClient::new(&requests.tls, context.limits.request());
    let deadline = Instant::now() + context.limits.short_request().min(REPORT_TIMEOUT_MAX);
    let query = |member| query_member(member, state, &peer_client, deadline);
    let check_quorum = async {
        let has_quorum = timeout_at(deadline, lag::read(context, requests)).await.unwrap_or(false);
        (has_quorum, if has_quorum { None } else { find_disk_fault(context).await })
    };
    let (mut responses, (has_quorum, disk_fault)) =
        tokio::join!(join_all(members.into_iter().map(query)), check_quorum);
    responses.sort_by(|(a, _), (b, _)| (&a.name, a.id).cmp(&(&b.name, b.id)));
    let (members, member_lists): (Vec<MemberEntry>, Vec<Option<Listing>>) =
        responses.into_iter().unzip();
    let is_local_corruption = |alarm: &apply::Alarm| {
        alarm.member_id == state.member_id && alarm.alarm == i32::from(AlarmType::Corrupt)
    };
    let lag = *context.standby.lag();
    let shortage = *context.standby.shortage();
    let now = context.standby.now();
    let applied = state.applied.load(Ordering::Relaxed);
    let reader = requests.reader();
    let alarms = state.alarms.read().clone();
    let failover_detector = context.failover_detector.lock();
    Report {
        id: state.member_id,
        cluster_id: state.cluster_id,
        applied,
        revision: reader.current_revision(),
        age: lag.age(now),
        revisions_behind: lag.revisions(applied, now).filter(|behind| has_quorum || *behind > 0),
        has_quorum,
        is_damaged: state.withholds_data()
            || reader.has_met_corruption()
            || alarms.iter().any(is_local_corruption),
        has_alarm: !alarms.is_empty(),
        members,
        takeover: context.failover.clone(),
        listings: member_lists.into_iter().flatten().collect(),
        successor: failover_detector.known_successor(),
        disk_fault,
        announcement: failover_detector.announcement().clone(),
        shortage,
    }
}

async fn find_disk_fault(context: &StandbyContext) -> Option<String> {
    let guard = Arc::clone(&context.disk_lock).lock_owned().await;
    let files = context.files.clone();
    let task = spawn_blocking(move || {
        let _guard = guard;
        files.check_space()
    });
    task.await.ok()?.err().map(|error| error.to_string())
}

/// Persists the announcement of a planned switchover, and then passes it to failover detection.
async fn persist_announcement(
    context: Arc<StandbyContext>,
    announcement: Announcement,
) -> Result<(), String> {
    if announcement.cluster_id != context.cluster_id {
        return Err("it is in another cluster".to_owned());
    }
    let guard = Arc::clone(&context.disk_lock).lock_owned().await;
    let task = spawn_blocking(move || {
        let _guard = guard;
        context
            .files
            .note_announcement(&announcement)
            .map_err(|error| format!("its disk has failed: {error}"))?;
        context.failover_detector.lock().on_announcement(announcement);
        info!("standby: a move to this member's site begins");
        Ok(())
    });
    task.await.unwrap_or_else(|_| Err("it is stopping".to_owned()))
}

/// A standby that has left for a failover is not connected, so such members have until `deadline`.
async fn query_member(
    member_status: MemberEntry,
    state: &State,
    peer_client: &PeerHttpClient,
    deadline: Instant,
) -> (MemberEntry, Option<Listing>) {
    let member = Member::from(member_status.clone());
    let is_expected = || Instant::now() < deadline || is_connected(state, member.id);
    let response = wait_while_expected(peer_client.version_of(&member, false), is_expected).await;
    let standby_status = match response {
        Some(Ok(response)) => response.contact,
        Some(Err(_)) | None => Contact::Silent,
    };
    let member_status = MemberEntry { contact: standby_status, ..member_status };
    if standby_status == Contact::Silent || member.id == state.member_id {
        return (member_status, None);
    }
    // Only this endpoint shows the cluster of a member without `--standby`.
    let members = hedged_request(&member.peer_urls, |url| peer_client.members(url));
    let response = wait_while_expected(members, || Instant::now() < deadline).await;
    (member_status, response.and_then(Result::ok).map(|cluster| Listing::new(member.id, &cluster)))
}

/// Exits the process, unless the plan is rejected. A plan that arrives while another is being
/// checked gets no response.
async fn accept_failover(
    context: &StandbyContext,
    requests: &PeerRequests,
    plan: Plan,
    reply: oneshot::Sender<Result<(), FailoverRejection>>,
) {
    if context.is_failing_over.swap(true, Ordering::SeqCst) {
        return;
    }
    if let Err(rejection) = prepare_failover(context, requests, &plan).await {
        context.is_failing_over.store(false, Ordering::SeqCst);
        warn!(refusal = %rejection, "standby: refused a takeover");
        let _ = reply.send(Err(rejection));
        return;
    }
    warn!(
        "new-cluster-id" = cluster::hex(plan.cluster_id),
        source = plan.source_name(),
        "kept-revision" = plan.kept_revision,
        "old-files" = %context.files.aside(&plan).display(),
        "standby: leaving the cluster for a takeover"
    );
    let files = context.files.clone();
    let id = requests.state.member_id;
    match spawn_blocking(move || files.accept(id, &plan)).await {
        Ok(Ok(())) => drop(reply.send(Ok(()))),
        Ok(Err(error)) => error!(%error, "standby: failed to record the takeover; check the disk"),
        // The member is stopping.
        Err(_) => return,
    }
    sleep(RESPONSE_GRACE_PERIOD).await;
    exit_with_panic(RestartToTakeOver)
}

/// Validates a plan, and commits all applied entries to the backend.
async fn prepare_failover(
    context: &StandbyContext,
    requests: &PeerRequests,
    plan: &Plan,
) -> Result<(), FailoverRejection> {
    let local_report =
        report(context, requests, plan.members_to_ask(&requests.state.cluster())).await;
    plan.accept(&local_report)?;
    match requests.command(apply::Command::View).await {
        Some(apply::Answer::DiskFull) => {
            Err(FailoverRejection::Disk(local_report.name(), "its disk is full".to_owned()))
        }
        Some(_) => Ok(()),
        // Apply rejects a command only while many entries wait.
        None => Err(FailoverRejection::Changed(local_report.name())),
    }
}
