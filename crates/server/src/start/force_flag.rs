//! Finds out what `--force-new-cluster` means for this start, and asks the peers that a
//! [`Repetition`] names.

use std::pin::pin;
use std::time::Duration;

use api::http::PeerEndpoint;
use cluster::{Member, hex};
use datadir::StateFile;
use datadir::boot::ForceFlag;
use datadir::boot::repetition::{Answer, Reason, Repetition};
use datadir::survey::{Access, Refusal};
use futures_util::stream::{self, StreamExt as _};
use http::{HeaderName, HeaderValue};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};
use transport::{Call, Declined, STARTING_HEADER, Tls};

use super::data_dir::lock;
use super::failure::StartFailure;
use super::peer_access::PeerAccess;
use crate::peers::hedging::hedged_request;
use crate::peers::http_client::{PeerHttpClient, read_members};
use crate::ports::connection_limit::ConnectionLimits;
use crate::ports::peer_port::PeerPort;
use crate::shared::spawn::new_runtime;
use crate::shared::start_report::StartReport;
use crate::{Config, LaunchError};

/// The time between two queries of a silent peer. The transport dials as often.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
const WAITING: &str = "asking the other members before --force-new-cluster acts again";
const FORCING: &str = "forcing a new cluster";

/// Blocks until it is known whether the flag acts. A spent one stays so unless the data
/// `is_intact`, which is asked while the directory is locked.
pub(crate) fn read(
    config: &Config,
    tls: &Tls,
    report: &StartReport,
    is_intact: impl FnOnce() -> bool,
) -> Result<ForceFlag, StartFailure> {
    let files = config.files();
    let disk_error = |action, err| LaunchError::data_dir(action, &files.member_dir(), err);
    let flag = ForceFlag::read(&files, config.force_new_cluster);
    let mut flag = flag.map_err(|err| disk_error("read", err))?;
    if flag != ForceFlag::Spent {
        return Ok(flag);
    }
    // A second process with the same ports exits instead of waiting for the lock.
    let port = PeerPort::bind(config)?;
    let locked = match lock::wait(&files.database_path(), || Ok(files.try_lock(Access::Write)?)) {
        Err(failure @ StartFailure::Refused(Refusal::InUse(_))) => return Err(failure),
        // The start reports any other failure.
        locked => locked.ok(),
    };
    if let Some(locked) = locked.filter(|_| is_intact())
        && let Some(repetition) = Repetition::find(&locked, &config.name)
    {
        let answers = ask(&repetition, config, PeerAccess { tls, port: &port, report })?;
        flag = repetition.conclude(&files, &answers).map_err(|err| disk_error("write to", err))?;
        if flag == ForceFlag::New {
            warn!(reason = describe(repetition.reason), "--force-new-cluster acts again");
            return Ok(flag);
        }
    }
    warn!(
        path = %files.state_path(StateFile::Forced).display(),
        advice = "remove the flag. Only if the quorum is lost for good, stop all members, delete that file, and start this one; see docs/incidents/quorum.md",
        "ignoring --force-new-cluster, which acts once, and was already set at the last start"
    );
    Ok(flag)
}

/// Answers on the peer port while a forced member loads its data. A peer that has the flag, too,
/// would otherwise take it for gone, and become a second cluster.
pub(crate) fn answer_while<T>(
    is_forced: bool,
    config: &Config,
    tls: &Tls,
    port: &PeerPort,
    load: impl FnOnce() -> Result<T, StartFailure>,
) -> Result<T, StartFailure> {
    if !is_forced {
        return load();
    }
    let runtime = new_runtime()?;
    let limit = config.timeouts().short_request();
    let serve = |socket, _permit, is_secure: bool| {
        let decline = transport::decline_or_donate(socket, is_secure.then_some(tls), FORCING, None);
        let _ = runtime.block_on(async { timeout(limit, decline).await });
    };
    port.accept_while(&ConnectionLimits::from_fd_limit(config)?.peers, serve, load)?
}

fn describe(reason: Reason) -> &'static str {
    match reason {
        Reason::Renamed => "this member has another name",
        Reason::EtcdHasRun => "etcd has run on the data directory",
        Reason::PeerIsGone => "the only other voter does not answer",
    }
}

/// Collects answers until they refute the repetition, or the request timeout has passed. The peer
/// port answers meanwhile, because the other member may have the flag, too.
fn ask(
    repetition: &Repetition,
    config: &Config,
    peers: PeerAccess<'_>,
) -> Result<Vec<Answer>, LaunchError> {
    let mut answers = Vec::new();
    if repetition.peers.is_empty() {
        return Ok(answers);
    }
    info!("{WAITING}");
    peers.report.working(WAITING);
    let local_id = repetition.ids.node_id;
    let decline = |socket, tls: Option<Tls>, calls: mpsc::Sender<Answer>| async move {
        let request = transport::decline_or_donate(socket, tls.as_ref(), WAITING, None).await;
        // Raft also works if only one of two members can dial the other.
        if let Declined { ids: Some((from, to)), .. } = request
            && to == local_id
        {
            let _ = calls.try_send(Answer { from, cluster_id: None });
        }
    };
    let client = PeerHttpClient::new(peers.tls, config.request_timeout());
    peers.converse(config, decline, async |mut calls| {
        let queries = stream::iter(&repetition.peers)
            .map(|peer| answer_of(peer, local_id, config, &client))
            .buffer_unordered(repetition.peers.len());
        let calls = stream::poll_fn(|context| calls.poll_recv(context));
        let timer = pin!(sleep(config.request_timeout()));
        let mut results = stream::select(queries, calls).take_until(timer);
        while !repetition.is_refuted_by(&answers)
            && let Some(answer) = results.next().await
        {
            if repetition.peers.iter().any(|it| it.id == answer.from) && !answers.contains(&answer)
            {
                answers.push(answer);
            }
        }
    })?;
    Ok(answers)
}

/// Asks a peer until it answers.
async fn answer_of(
    peer: &Member,
    local_id: u64,
    config: &Config,
    client: &PeerHttpClient,
) -> Answer {
    // These show the peer that this member runs, even if it is busy when the peer asks in turn.
    let headers = [
        ("x-server-from", hex(local_id)),
        ("x-raft-to", hex(peer.id)),
        ("x-peerurls", config.peer_urls().join(",")),
    ];
    let headers = Vec::from_iter(headers.into_iter().filter_map(|(name, value)| {
        Some((HeaderName::from_static(name), HeaderValue::try_from(value).ok()?))
    }));
    let query = async |url| {
        let call = client.call(url, PeerEndpoint::Members).map_err(drop)?;
        match (Call { headers: headers.clone(), ..call }).with_tls(Some(&client.tls)).send().await {
            // Any other error comes from a proxy in front of the peer, or from a peer that stops.
            Ok(response)
                if response.status < 500 || response.headers.contains_key(STARTING_HEADER) =>
            {
                Ok(read_members(response).ok().map(|cluster| cluster.id()))
            }
            // An expired certificate must not make each member a cluster of its own.
            Err(error) if tls::Failure::of(&error).is_some_and(|it| it != tls::Failure::Closed) => {
                Ok(None)
            }
            _ => Err(()),
        }
    };
    loop {
        if let Ok(cluster_id) = hedged_request(&peer.peer_urls, &query).await {
            return Answer { from: peer.id, cluster_id };
        }
        sleep(RETRY_INTERVAL).await;
    }
}
