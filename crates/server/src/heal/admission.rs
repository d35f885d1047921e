//! Runs the [`Admission`] of a member that has no usable data. The ports for clients stay closed meanwhile.

use std::thread;
use std::time::{Duration, Instant};

use cluster::{Cluster, InitialCluster, Member, hex};
use gotext::std_duration;
use platform::{Disk, OsDisk};
use replica::heal::{Admission, Applicant, Files, Start, Step};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};
use transport::Tls;

use super::survey::{EMPTY, Survey};
use super::{disk_error, short_wait};
use crate::connection_limit::ConnectionLimits;
use crate::listen::Stopper;
use crate::log::List;
use crate::peer_port::PeerPort;
use crate::threads::{join, new_runtime};
use crate::{Config, StartError, discovery, resolve};

/// The pause between two rounds of questions.
const ROUND_PAUSE: Duration = Duration::from_millis(200);
/// The time after which the same line is logged again.
const REMINDER_INTERVAL: Duration = Duration::from_secs(10);

/// Returns how the member starts. Blocks for as long as a start is not safe.
pub(super) fn admit(
    config: &Config,
    tls: &Tls,
    files: &Files<OsDisk>,
) -> Result<Start, StartError> {
    let failed = |err| disk_error(files, &err);
    if let Some(start) = Admission::resume(files).map_err(failed)? {
        return Ok(start);
    }
    // If the port is taken, the member may be running, and must not be replaced.
    let port = PeerPort::bind(config)?;
    let has_journal = OsDisk.exists(&files.journal_path()).map_err(failed)?;
    let mut admission =
        Admission::new(files.clone(), applicant(config, has_journal)?).map_err(failed)?;
    let text = if admission.is_empty_founder() { EMPTY } else { "this member waits to join" };
    let runtime = new_runtime()?;
    let stopper = Stopper::new().map_err(|err| StartError::Listen(err.to_string()))?;
    let (handle, port_tls) = (runtime.handle().clone(), tls.clone());
    let limit = ConnectionLimits::by_descriptors()?.peers;
    let (called, mut callers) = mpsc::channel(1);
    let acceptor = port.accept(limit, &stopper, move |socket, permit, is_secure| {
        let (tls, called) = (is_secure.then(|| port_tls.clone()), called.clone());
        handle.spawn(async move {
            if let Some(urls) = transport::decline(socket, tls.as_ref(), text).await {
                // One caller is enough, because it names the other members.
                let _ = called.try_send(urls);
            }
            drop(permit);
        });
    })?;
    let survey = Survey { tls: tls.clone(), timeout: config.request_timeout() };
    let work = move || {
        runtime.block_on(async {
            // If there are other members, they dial this one ten times a second.
            if admission.urls().is_empty()
                && let Ok(Some(urls)) = timeout(short_wait(config), callers.recv()).await
            {
                admission.add_caller(urls);
            }
            run(admission, &survey, files).await
        })
    };
    // The caller's thread may belong to another runtime, within which this one must not block.
    let start = thread::scope(|scope| scope.spawn(work).join());
    stopper.stop();
    join(acceptor);
    start.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

fn applicant(config: &Config, has_journal: bool) -> Result<Applicant, StartError> {
    let mut peer_urls: Vec<_> =
        config.advertise_peer_urls.iter().map(ToString::to_string).collect();
    let mut others: Vec<Member> = Vec::new();
    // The journal names the members, and a discovery service may be gone long since.
    if !has_journal || config.discovery.is_none() {
        let (initial, token) = discovery::initial_cluster(config)?;
        if !has_journal {
            initial.verify_join(&config.name)?;
        }
        for member in Cluster::bootstrap(&initial, token)?.members() {
            if member.name != config.name {
                others.push(member.clone());
            } else if is_advertised(config, &initial, &peer_urls) {
                peer_urls.extend(member.peer_urls.iter().cloned());
            }
        }
    }
    Ok(Applicant {
        name: config.name.clone(),
        peer_urls,
        is_founder: !config.initial_cluster_existing,
        others,
        max_learners: config.max_learners,
    })
}

/// Whether the URLs of this member in the initial cluster are the advertised ones, perhaps with names for addresses.
fn is_advertised(config: &Config, initial: &InitialCluster, urls: &[String]) -> bool {
    let names = resolve::look_up(initial.names_to_resolve(&config.name, urls));
    initial.verify_bootstrap(&config.name, urls, false, &names).is_ok()
}

async fn run(
    mut admission: Admission<OsDisk>,
    survey: &Survey,
    files: &Files<OsDisk>,
) -> Result<Start, StartError> {
    let pause = admission.pause();
    if !pause.is_zero() {
        let message = "self-heal: pausing before another replacement; check this member's disk and the leader's";
        warn!(pause = std_duration(pause), "{message}");
        sleep(pause).await;
    }
    let mut last_line = LastLine::default();
    loop {
        let (answers, failures) = survey.ask_all(admission.urls()).await;
        match admission.step(&answers).map_err(|err| disk_error(files, &err))? {
            Step::Start(start) => {
                if let Start::Successor(cluster) = &start {
                    let id = hex(cluster.local_id());
                    info!("local-member-id" = id, "self-heal: returning as a learner");
                }
                return Ok(start);
            }
            Step::Propose { url, cluster_id, purpose, message } => {
                let error = survey.propose(&url, cluster_id, &message).await.err();
                if last_line.is_due(&purpose) {
                    info!(through = url, error, "self-heal: proposed to {purpose}");
                }
            }
            Step::Wait(obstacle) => {
                let reason = obstacle.to_string();
                if last_line.is_due(&reason) {
                    warn!(reason, unanswered = ?List::new(&failures), "self-heal: waiting");
                }
            }
            Step::Refuse(refusal) => return Err(StartError::Join(format!("self-heal: {refusal}"))),
        }
        sleep(ROUND_PAUSE).await;
    }
}

/// The line that was logged last, and when.
#[derive(Default)]
struct LastLine(Option<(String, Instant)>);

impl LastLine {
    fn is_due(&mut self, line: &str) -> bool {
        let last = self.0.as_ref();
        let is_due = last.is_none_or(|(last, at)| last != line || at.elapsed() > REMINDER_INTERVAL);
        if is_due {
            self.0 = Some((line.to_owned(), Instant::now()));
        }
        is_due
    }
}
