//! Runs startup recovery ([`StartupRecovery`]) for a member without usable data. The client ports
//! stay closed, unless it has to wait: then a [`Lobby`] says why.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster::{Cluster, InitialCluster, Member, hex};
use daemon::log::List;
use datadir::boot::{ForceFlag, Start};
use datadir::survey::{Access, Locked, Refusal};
use datadir::{DataDir, StateFile};
use gate::Wait;
use heal::{Blocker, HealFiles, Join, Precheck, Round, StartupConfig, StartupRecovery, Step};
use platform::{Clock, Disk, File, OsClock, OsDisk, Throttle, fs};
use tokio::runtime::Runtime;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};
use transport::{Declined, Donor};

use super::donor::DataSnapshot;
use super::peer_query::{HEALING_MESSAGE, HashTarget, QueryResults};
use super::{disk_error, log_repaired_pages};
use crate::config::security::Security;
use crate::peers::http_client::{JOINING_MESSAGE, NO_DATA_MESSAGE, PeerHttpClient};
use crate::ports::connection_limit::ConnectionLimits;
use crate::ports::lobby::Lobby;
use crate::ports::open_lobby;
use crate::ports::peer_port::PeerPort;
use crate::ports::probe_port::ProbePort;
use crate::shared::spawn::new_runtime;
use crate::shared::start_report::StartReport;
use crate::start::data_dir::lock;
use crate::start::failure::StartFailure;
use crate::start::{discovery, old_peers, resolve};
use crate::{Config, LaunchError};

/// The delay between two rounds of peer queries.
const ROUND_DELAY: Duration = Duration::from_millis(200);
/// The delay is at least this multiple of the time that peers spent hashing in the last round.
const DELAY_PER_HASH_TIME: u32 = 4;
/// How many incoming peer requests are queued until a round ends. Each peer sends many per second.
const INCOMING_REQUESTS_MAX: usize = 256;
/// The time after which the same line is logged again.
const LOG_REPEAT_INTERVAL: Duration = Duration::from_secs(10);

/// The headers of a request that a peer has sent during recovery.
struct IncomingRequest {
    /// The sender's member ID.
    from: u64,
    /// The ID by which the sender knows this member.
    to: u64,
    /// The sender's peer URLs.
    peer_urls: Vec<String>,
}

/// Returns how the member starts. Blocks until it is safe to start.
pub(super) fn admit(
    config: &Config,
    security: &Security,
    files: &DataDir<OsDisk>,
    report: &StartReport,
    force_flag: ForceFlag,
) -> Result<Start, StartFailure> {
    let tls = &security.peers;
    report.working("self-heal: checking the data directory");
    let to_launch_error = |err| disk_error(files, err);
    let try_lock = || Ok(files.try_lock(Access::Write)?);
    let locked = try_lock().or_else(|_| {
        // As without self-healing, a second process with the same ports exits instead of waiting.
        drop(PeerPort::bind(config)?);
        lock::wait(&files.database_path(), try_lock)
    })?;
    if let Some(newer) = locked.newer_version() {
        return Err(Refusal::Newer(newer).into());
    }
    let resumed_mode = StartupRecovery::resume(&locked, force_flag).map_err(to_launch_error)?;
    if force_flag == ForceFlag::New && !matches!(resumed_mode, Some(Start::Forced)) {
        warn!(
            advice = "to force a new cluster from this data all the same, start once without --self-heal",
            "self-heal: ignoring --force-new-cluster, because this member has no sound data"
        );
    }
    let request_timeout = config.timeouts().short_request();
    match resumed_mode {
        Some(Start::Ordinary) if !precheck(PeerHttpClient::new(tls, request_timeout), files)? => {}
        Some(start_mode) => return Ok(start_mode),
        None => {}
    }
    // If the port is taken, the member may be running, and must not be replaced.
    let port = PeerPort::bind(config)?;
    let _probes = if config.extra.join() { Some(ProbePort::open(config)?) } else { None };
    let has_journal =
        OsDisk.exists(&files.state_path(StateFile::Journal)).map_err(to_launch_error)?;
    let mut recovery = StartupRecovery::new(&locked, local_member_info(config, has_journal)?)
        .map_err(to_launch_error)?;
    if config.extra.join() {
        recovery = recovery.with_join(join_options(config));
    }
    let cluster_id = recovery.cluster_id();
    let unavailable_message = match cluster_id {
        0 if recovery.is_empty_founder() => NO_DATA_MESSAGE,
        0 => JOINING_MESSAGE,
        _ => HEALING_MESSAGE,
    };
    let runtime = new_runtime()?;
    let handle = runtime.handle().clone();
    let connection_limit = ConnectionLimits::from_fd_limit(config)?.peers;
    let (incoming_tx, mut incoming) = mpsc::channel(INCOMING_REQUESTS_MAX);
    let donor = recovery
        .records()
        .map(|reader| Arc::new(DataSnapshot { cluster_id, reader }) as Arc<dyn Donor>);
    let decline = move |socket, permit, is_secure: bool| {
        let tls = is_secure.then(|| tls.clone());
        let incoming_tx = incoming_tx.clone();
        let donor = donor.clone();
        handle.spawn(async move {
            let request =
                transport::decline_or_donate(socket, tls.as_ref(), unavailable_message, donor)
                    .await;
            if let Declined { ids: Some((from, to)), peer_urls, .. } = request {
                let peer_urls = peer_urls.unwrap_or_default();
                let _ = incoming_tx.try_send(IncomingRequest { from, to, peer_urls });
            }
            drop(permit);
        });
    };
    let peer_client = PeerHttpClient::new(tls, request_timeout);
    let run_recovery = move || {
        // If there are other members, they dial this one ten times a second.
        if !recovery.knows_others()
            && let Ok(Some(request)) =
                runtime.block_on(async { timeout(request_timeout, incoming.recv()).await })
        {
            recovery.on_call(request.from, request.to, request.peer_urls);
        }
        RecoveryLoop {
            words: config.words(),
            recovery,
            peer_client,
            files,
            locked,
            report,
            runtime,
            started_at: Instant::now(),
        }
        .run(incoming, || open_lobby(config, security, report).ok())
    };
    port.accept_while(&connection_limit, decline, run_recovery)?
}

/// Returns whether a member with intact data may join the members that run at the URLs of its
/// cluster.
fn precheck(peer_client: PeerHttpClient, files: &DataDir<OsDisk>) -> Result<bool, LaunchError> {
    let to_launch_error = |err| disk_error(files, err);
    let precheck_state = Precheck::new(files).map_err(to_launch_error)?;
    let reports = new_runtime()?.block_on(peer_client.fetch_reports(&precheck_state));
    precheck_state.finish(&reports).map_err(to_launch_error)
}

fn local_member_info(config: &Config, has_journal: bool) -> Result<StartupConfig, LaunchError> {
    let mut peer_urls = config.peer_urls();
    let mut other_members: Vec<Member> = Vec::new();
    // The journal lists the members, and the discovery service may no longer exist.
    if !has_journal || config.discovery.is_none() {
        let (initial, token) = discovery::initial_cluster(config)?;
        if !has_journal {
            initial.verify_join(&config.name)?;
        }
        for member in Cluster::bootstrap(&initial, token)?.members() {
            if member.name != config.name {
                other_members.push(member.clone());
            } else if is_advertised(config, &initial, &peer_urls) {
                peer_urls.extend(member.peer_urls.iter().cloned());
            }
        }
    }
    Ok(StartupConfig {
        name: config.name.clone(),
        peer_urls,
        is_founder: !config.initial_cluster_existing,
        is_standby: config.extra.standby(),
        others: other_members,
        max_learners: config.max_learners,
        patience: 2 * config.timeouts().short_request(),
    })
}

fn join_options(config: &Config) -> Join {
    let initial = InitialCluster::parse(&config.initial_cluster);
    let is_in_initial_cluster =
        initial.is_ok_and(|initial| initial.verify_join(&config.name).is_ok());
    let token = &config.initial_cluster_token;
    let has_custom_token =
        config.discovery.is_none() && *token != Config::default().initial_cluster_token;
    Join {
        incarnation: config.extra.join_incarnation(),
        is_wanted: is_in_initial_cluster || config.discovery.is_some(),
        seed: OsClock::new().unix_time().as_nanos() as u64,
        token: if has_custom_token { Some(token.clone()) } else { None },
    }
}

/// Whether the URLs of this member in the initial cluster are the advertised ones, perhaps with
/// names for addresses.
fn is_advertised(config: &Config, initial: &InitialCluster, urls: &[String]) -> bool {
    let names = resolve::look_up(initial.names_to_resolve(&config.name, urls));
    initial.verify_bootstrap(&config.name, urls, &names).is_ok()
}

/// The peer queries of startup recovery. The peer port is served only while they block on the
/// runtime.
struct RecoveryLoop<'a> {
    recovery: StartupRecovery<OsDisk>,
    peer_client: PeerHttpClient,
    words: shell::MemberWords,
    files: &'a DataDir<OsDisk>,
    locked: Locked<OsDisk>,
    report: &'a StartReport,
    runtime: Runtime,
    started_at: Instant,
}

impl RecoveryLoop<'_> {
    /// `open_lobby` fails if a client port is taken, which the start reports.
    fn run(
        mut self,
        mut incoming: mpsc::Receiver<IncomingRequest>,
        open_lobby: impl Fn() -> Option<Lobby>,
    ) -> Result<Start, StartFailure> {
        let mut lobby = None;
        let files = self.files;
        let report = self.report;
        let to_launch_error = |err| disk_error(files, err);
        let database_bytes = fs::metadata(files.database_path()).map_or(0, |file| file.len());
        let mut log_throttle = Throttle::new(LOG_REPEAT_INTERVAL);
        loop {
            self.repair_pages().map_err(to_launch_error)?;
            let Self { recovery, peer_client, runtime, started_at, locked, .. } = &mut self;
            let hash_target = recovery
                .revision_to_compare()
                .map(|revision| HashTarget { revision, database_bytes });
            let QueryResults { mut responses, failures, reachable_urls, hash_duration } =
                runtime.block_on(peer_client.query_all(recovery.urls(), hash_target));
            if recovery.needs_releases(&responses) {
                runtime.block_on(peer_client.query_releases(reachable_urls, &mut responses));
            }
            responses.elapsed = started_at.elapsed();
            while let Ok(request) = incoming.try_recv() {
                recovery.on_call(request.from, request.to, request.peer_urls);
            }
            lock::wait(&files.database_path(), || Ok(locked.renew_wal()?))?;
            let mut step = recovery.step(&responses).map_err(to_launch_error)?;
            if let Step::Copy(url) = &step {
                step = self.copy_database(url).map_err(to_launch_error)?;
            }
            match step {
                Step::Start(start_mode) => {
                    log_start_mode(&start_mode);
                    return Ok(start_mode);
                }
                Step::Propose { url, cluster_id, purpose, message } => {
                    report.working(&format!("self-heal: proposing to {purpose}"));
                    let proposing = self.peer_client.propose(&url, cluster_id, &message);
                    let error =
                        self.runtime.block_on(proposing).err().map(|cause| cause.to_string());
                    if log_throttle.is_due_for(purpose.clone(), Instant::now()) {
                        info!(through = url, error, "self-heal: proposed to {purpose}");
                    }
                }
                Step::Copy(_) => unreachable!("a copy leads to another step"),
                Step::Wait(blocker) => {
                    let reason = blocker.describe(&self.words);
                    match blocker {
                        // A restart would reset the backoff.
                        Blocker::Pause => report.working(&format!("self-heal: {reason}")),
                        _ => report.waiting(wait_of(blocker), &format!("self-heal: {reason}")),
                    }
                    // A closed port is the quickest way to send clients to another member.
                    if responses.elapsed >= self.peer_client.timeout {
                        lobby.get_or_insert_with(&open_lobby);
                    }
                    // The first requests from peers may take a moment to arrive.
                    let is_in_grace_period =
                        matches!(blocker, Blocker::NotCalled | Blocker::Unasked)
                            && responses.elapsed < self.peer_client.timeout;
                    if !is_in_grace_period
                        && log_throttle.is_due_for(reason.clone(), Instant::now())
                    {
                        let corrupted_range = self
                            .recovery
                            .corrupted_pages()
                            .first()
                            .map(mvcc::describe_corrupted_page);
                        warn!(reason, damaged = corrupted_range, unanswered = ?List::new(&failures), "self-heal: waiting");
                        // A cluster of etcd 3.4 never gives a new member the answers that it needs.
                        if self.recovery.cluster_id() == 0 {
                            let urls = Vec::from_iter(self.recovery.urls());
                            let client = &self.peer_client;
                            self.runtime.block_on(old_peers::check_cluster_at(&urls, client))?;
                        }
                    }
                }
                Step::Refuse(rejection) => {
                    let rejection = rejection.describe(&self.words);
                    return Err(LaunchError::Join(format!("self-heal: {rejection}")).into());
                }
            }
            self.runtime.block_on(async {
                sleep(ROUND_DELAY.max(DELAY_PER_HASH_TIME * hash_duration)).await
            });
        }
    }

    fn repair_pages(&mut self) -> io::Result<()> {
        let Self { recovery, peer_client, runtime, .. } = self;
        let cluster_id = recovery.cluster_id();
        let query = |url: &str, request| {
            runtime.block_on(peer_client.fetch_records(url, cluster_id, request))
        };
        recovery.repair(query).map(|repaired| log_repaired_pages(&repaired))
    }

    /// Fetches a member's database. The others hash its revision meanwhile, so that a compaction
    /// rarely intervenes.
    fn copy_database(&mut self, url: &str) -> io::Result<Step> {
        self.report.working("self-heal: copying the database of another member");
        let fetch = async {
            let download =
                self.peer_client.download_database(url, self.recovery.cluster_id()).await;
            if download.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied)
            {
                self.recovery.note_refused_copy();
            }
            let download = download?;
            let revision = download.revision;
            let bytes = download.bytes;
            let file = HealFiles(self.files.clone()).receive_copy(bytes)?;
            info!(from = url, bytes, "self-heal: copying the database of another member");
            let mut throttle = Throttle::starting_at(Instant::now(), LOG_REPEAT_INTERVAL);
            let write = download.finish(|chunk, offset| {
                if throttle.is_due(Instant::now()) {
                    info!("copied-bytes" = offset, bytes, "self-heal: still copying the database");
                }
                file.write_all_at(chunk, offset)
            });
            let in_flight = self.peer_client.query_all(
                self.recovery.urls(),
                Some(HashTarget { revision, database_bytes: bytes }),
            );
            let (write_result, results) = tokio::join!(write, in_flight);
            write_result.and_then(|()| file.sync_all()).map(|()| results.responses)
        };
        let responses = self.runtime.block_on(fetch).unwrap_or_else(|error| {
            warn!(from = url, %error, "self-heal: failed to copy the database");
            Round::default()
        });
        // Installing the copy opens the WAL.
        self.locked.release_wal();
        let step =
            self.recovery.take_copy(&Round { elapsed: self.started_at.elapsed(), ..responses })?;
        if matches!(step, Step::Start(_)) {
            info!("self-heal: a majority confirms the copy, and it has replaced the database");
        }
        Ok(step)
    }
}

fn wait_of(blocker: Blocker) -> Wait {
    match blocker {
        Blocker::OtherHistory
        | Blocker::MajorityInDoubt
        | Blocker::Unproven
        | Blocker::Restored => Wait::KeepsData,
        Blocker::Unanswered | Blocker::NoQuorum | Blocker::NoQuorumToJoin => Wait::Quorum,
        _ => Wait::Healing,
    }
}

fn log_start_mode(start_mode: &Start) {
    match start_mode {
        Start::Replacement(cluster) => {
            let description = if cluster.is_local_learner() {
                "returning as a learner"
            } else {
                "starting without data, to take that of a running member"
            };
            info!("local-member-id" = hex(cluster.local_id()), "self-heal: {description}");
        }
        Start::Corrupted(reason) => {
            warn!(
                reason,
                "self-heal: this member gets no new data now, and starts on its own data"
            );
        }
        Start::Ordinary | Start::Forced | Start::Founder | Start::First(_) => {}
    }
}
