//! Distributes a member's restored components to their threads, and connects the threads with
//! queues.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread::JoinHandle;

use apply::Applier;
use backend::Committer;
use platform::{Layered, OsClock};
use replica::boot::Start;
use replica::{Event, LogWriter};
use rpc::Tracer;
use tracing::warn;
use wal::snap::Snapshotter;

use super::LaunchContext;
use crate::config::options;
use crate::peers::Peers;
use crate::ports::connection_limit::FdBudget;
use crate::shared::Shared;
use crate::standby::{SharedDetector, Startup};
use crate::start::data_dir::{self, Loaded};
use crate::start::restore::Restored;
use crate::storage::SystemDisk;
use crate::storage::disk_guard::DiskGuard;
use crate::storage::index_cache::ClosedDatabase;
use crate::storage::memory_lock::MemoryLock;
use crate::storage::metered_disk::{Metered, MeteredDisk};
use crate::threads::apply::Outputs;
use crate::threads::commit::CommitInput;
use crate::threads::disk::DiskInput;
use crate::threads::peers::PeerIdentity;
use crate::threads::publisher::Publisher;
use crate::threads::reclaim::Reclaimer;
use crate::threads::{self, Reporters, Threads};
use crate::{LaunchError, heal, standby};

type MemberDisk = MeteredDisk<Layered<SystemDisk, DiskGuard>, OsClock>;

/// The components that startup passes to the threads.
pub(super) struct Components {
    pub(super) restored: Restored<MemberDisk>,
    pub(super) disks: Disks,
    /// The consensus queue.
    pub(super) events: tokio::sync::mpsc::Receiver<Event>,
    /// The queue of the apply thread.
    pub(super) inputs: Receiver<apply::Input>,
    pub(super) tracer: Option<Tracer>,
    pub(super) reporters: Reporters,
    pub(super) standby: Option<standby::Tasks>,
    pub(super) failover_detector: Arc<SharedDetector>,
    pub(super) descriptors: Arc<FdBudget>,
}

impl LaunchContext<'_> {
    /// Starts the threads. `ready` is notified when the member may serve.
    pub(super) fn start_threads(
        &self,
        shared: &Shared<'_>,
        components: Components,
        start_mode: &Start,
        ready: &Sender<bool>,
    ) -> Result<Threads, LaunchError> {
        let Components {
            restored,
            disks,
            events,
            inputs,
            tracer,
            reporters,
            standby,
            failover_detector,
            descriptors,
        } = components;
        let Restored {
            applier,
            hub,
            replica,
            committer,
            mut writer,
            wal_dir,
            forced: forced_cluster,
            peers,
            origin,
        } = restored;
        let self_heal = self.config.self_heal;
        let readers = (applier.reader(), applier.leases());
        // The readiness notification is gated by self-healing, and then by standby startup.
        let (published_tx, published_rx) = mpsc::channel();
        let (to_standby_startup, admit_rx) = mpsc::channel();
        let admit_tx = if standby.is_some() { to_standby_startup } else { ready.clone() };
        let mut publisher =
            Publisher::new(shared, if self_heal { published_tx } else { admit_tx.clone() });
        publisher.publish_all(&applier);
        if standby.is_some() {
            // A standby may never have a leader, so the attributes published by an earlier run make
            // it ready.
            publisher.report_ready(&applier);
        }

        let standby_context = standby.as_ref().map(|tasks| Arc::clone(&tasks.context));
        let identity = PeerIdentity {
            version_pin: self.version_pin,
            standby: standby_context,
            failover_detector,
            origin,
        };
        let peers = self.start_peers(shared, &applier, &peers, &reporters, identity)?;
        let forwarder = threads::peers::start_forwarder(shared, &peers, descriptors);
        if let Some(tasks) = standby {
            let commit_index = replica.logged_commit();
            let startup = Startup { commit_index, published: admit_rx, ready: ready.clone() };
            tasks.start(
                shared,
                &peers.requests,
                startup,
                disks.guard.clone(),
                peers.transport.handle(),
            );
        }
        let start_monitor = |heal_record| {
            heal::monitor::start(
                shared,
                &peers.requests,
                heal_record,
                start_mode,
                published_rx,
                admit_tx,
            )
        };
        let monitor = shared.self_heal.as_ref().map(start_monitor).transpose()?;
        let monitor_queue = monitor.as_ref().map(|monitor| monitor.queue.clone());
        // A dry run does not delay snapshots.
        let snapshot_gate = if self_heal { monitor_queue.clone() } else { None };
        if let Some(forced_cluster) = forced_cluster {
            // From here on, startup cannot be rejected.
            for path in forced_cluster.write(&mut writer.log, &writer.snapshotter)? {
                warn!(
                    path = %path.display(),
                    advice = "it may have later writes of the former cluster. To get them, restore this file as a snapshot without a hash check. Otherwise delete it",
                    "set aside a snapshot that this member had received, but not installed"
                );
            }
        }
        let (to_watch, watchers, watch) = threads::watch::start(shared, hub)?;
        let disk_guard = disks.guard.clone();
        disk_guard.configure(&applier);
        let Writers { to_commit, commit, to_disk, disk } =
            disks.start_writers(shared, &applier, committer, writer, wal_dir.clone())?;
        let scrub = threads::scrub::start(shared, &peers.requests)?;
        let (to_scans, scans) = threads::scans::start(shared)?;
        let outputs = Outputs {
            commit: to_commit,
            scans: to_scans,
            peers: peers.clone(),
            monitor: monitor_queue,
            disk_guard: disk_guard.clone(),
        };
        let apply = threads::apply::start(shared, inputs, applier, publisher, outputs, watchers)?;
        let consensus = threads::consensus::start(
            shared,
            events,
            replica,
            to_disk,
            wal_dir,
            &peers,
            snapshot_gate,
        )
        // Apply holds a sender of its own queue, so it does not end by itself.
        .inspect_err(|_| drop(shared.apply.send(apply::Input::Stop)))?;
        let access_log = reporters.access_log_queue();
        let client_io =
            threads::client_io::start(shared, to_watch, forwarder, readers, tracer, access_log);
        let threads = Threads {
            inboxes: Arc::clone(&shared.inboxes),
            client_io: Vec::new(),
            consensus,
            disk,
            disk_guard,
            to_apply: shared.apply.clone(),
            apply,
            commit,
            scans,
            watch,
            scrub,
            transport: peers.transport,
            requests: peers.requests,
            monitor,
            reporters,
            files: self.config.files(),
        };
        match client_io {
            Ok(client_io) => Ok(Threads { client_io, ..threads }),
            Err(error) => {
                threads.stop();
                Err(error)
            }
        }
    }

    /// Creates the tasks of a standby. A member that has followed a failover and has no data yet
    /// learns its peers from the plan.
    pub(super) fn prepare_standby(
        &self,
        loaded: &mut Loaded<MemberDisk>,
        failover_detector: &Arc<SharedDetector>,
    ) -> Option<standby::Tasks> {
        let cluster_id = loaded.cluster.id();
        let failover = self.last_failover.clone().filter(|plan| plan.cluster_id == cluster_id);
        if let Some(plan) = &failover
            && loaded.cluster.members().len() == 0
            && loaded.peers.is_empty()
        {
            let others = plan.members.iter().filter(|member| member.id != loaded.member_id);
            loaded.peers = others.map(|member| (member.id, member.peer_urls.clone())).collect();
        }
        let extra_settings = &self.options.extra_settings;
        if !extra_settings.standby() {
            return None;
        }
        let failover_detector = Arc::clone(failover_detector);
        Some(standby::Tasks::new(
            &self.config,
            extra_settings,
            cluster_id,
            failover,
            failover_detector,
        ))
    }

    fn start_peers(
        &self,
        shared: &Shared<'_>,
        applier: &Applier,
        known_peers: &[(u64, Vec<String>)],
        reporters: &Reporters,
        identity: PeerIdentity,
    ) -> Result<Peers, LaunchError> {
        // The fsyncs of a received snapshot must not count as WAL fsyncs.
        let snap_dir = self.config.files().snap_dir();
        let unmetered = Snapshotter::new(SystemDisk::default(), &snap_dir);
        let tls = &self.security.peers;
        let access_log = reporters.access_log_queue();
        threads::peers::start(shared, tls, applier, unmetered, known_peers, access_log, identity)
    }
}

/// The disks of the WAL and the database. Two threads measure their writes, so each has its own.
pub(super) struct Disks {
    wal: MemberDisk,
    backend: MemberDisk,
    guard: DiskGuard,
    memory_lock: Option<MemoryLock>,
    reclaimer: Reclaimer,
}

/// The threads that write the database and the WAL, and their queues.
struct Writers {
    to_commit: Sender<CommitInput>,
    commit: JoinHandle<ClosedDatabase>,
    to_disk: Sender<DiskInput>,
    disk: JoinHandle<()>,
}

impl Disks {
    /// Opens the data directory, or creates it.
    pub(super) fn open(
        context: &LaunchContext<'_>,
        clock: OsClock,
        start_mode: &Start,
    ) -> Result<(Self, Loaded<MemberDisk>), LaunchError> {
        let LaunchContext { config, security, options, .. } = context;
        let max_wals = config.max_wals as usize;
        let guard = DiskGuard::new(config.files(), max_wals, config.request_timeout(), clock);
        let guarded_disk = || Layered::new(SystemDisk::default(), guard.clone());
        let wal = MeteredDisk::new(guarded_disk(), Metered::new(clock));
        let backend = MeteredDisk::new(guarded_disk(), Metered::new(clock));
        // A standby that has lost its directory may have left this cluster in a failover.
        let reject_rejoin = options.extra_settings.standby();
        let options = options::boot(config, options);
        let tls = &security.peers;
        let loaded =
            data_dir::load(&wal, &backend, config, &options, reject_rejoin, tls, start_mode)?;
        let memory_lock =
            if config.memory_mlock { Some(MemoryLock::new(&loaded.storage)) } else { None };
        let reclaimer = threads::reclaim::start(clock)?;
        Ok((Self { wal, backend, guard, memory_lock, reclaimer }, loaded))
    }

    fn start_writers(
        self,
        shared: &Shared<'_>,
        applier: &Applier,
        committer: Committer<MemberDisk>,
        writer: LogWriter<MemberDisk>,
        wal_dir: PathBuf,
    ) -> Result<Writers, LaunchError> {
        let Self { wal, backend, guard, memory_lock, reclaimer } = self;
        let (to_commit, commit) = threads::commit::start(
            shared,
            &backend,
            committer,
            applier.backend().options().clone(),
            writer.snapshotter.clone(),
            memory_lock,
            &reclaimer,
        )?;
        let (to_disk, disk) =
            threads::disk::start(shared, wal, writer, wal_dir, &reclaimer, guard)?;
        Ok(Writers { to_commit, commit, to_disk, disk })
    }
}
