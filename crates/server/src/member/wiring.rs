//! Distributes a member's restored components to their threads, and connects the threads with
//! queues.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender};
use std::thread::JoinHandle;

use apply::Applier;
use backend::Committer;
use datadir::LogWriter;
use datadir::boot::Start;
use platform::{Layered, OsClock};
use replica::{DiskInput, Event};
use rpc::{Tracer, WatchQueue};
use wal::snap::Snapshotter;

use super::LaunchContext;
use crate::config::options;
use crate::peers::Peers;
use crate::ports::connection_limit::FdBudget;
use crate::ports::peer_port::PeerPort;
use crate::shared::Shared;
use crate::shared::audit_link::AuditLink;
use crate::standby::SharedDetector;
use crate::start::data_dir::{self, Loaded};
use crate::start::failure::StartFailure;
use crate::start::peer_access::PeerAccess;
use crate::start::restore::Restored;
use crate::storage::SystemDisk;
use crate::storage::disk_guard::DiskGuard;
use crate::storage::index_cache::ClosedDatabase;
use crate::storage::memory_lock::MemoryLock;
use crate::storage::metered_disk::{Metered, MeteredDisk};
use crate::threads::apply::Outputs;
use crate::threads::audit::AuditHandle;
use crate::threads::commit::CommitInput;
use crate::threads::peers::PeerIdentity;
use crate::threads::publisher::Publisher;
use crate::threads::reclaim::Reclaimer;
use crate::threads::{self, Reporters, Threads};
use crate::{LaunchError, standby};

type MemberDisk = MeteredDisk<Layered<SystemDisk, DiskGuard>, OsClock>;

/// The components that startup passes to the threads.
pub(super) struct Components {
    pub(super) restored: Restored<MemberDisk>,
    pub(super) disks: Disks,
    /// The consensus queue.
    pub(super) events: tokio::sync::mpsc::Receiver<Event>,
    /// The queue of the apply thread.
    pub(super) inputs: Receiver<apply::Input>,
    pub(super) reporters: Reporters,
}

/// What startup has prepared for self-healing and standbys.
pub(super) struct Features<'a> {
    pub(super) start_mode: &'a Start,
    pub(super) standby: Option<standby::Tasks>,
    pub(super) failover_detector: Arc<SharedDetector>,
}

impl Components {
    /// Starts the stages behind the client I/O threads, from the last to the first. Also returns
    /// the queue of the thread `watch`.
    fn start_stages(
        self,
        shared: &Shared<'_>,
        publisher: Publisher,
        peers: Peers,
        audit: AuditHandle,
    ) -> Result<(Threads, Arc<dyn WatchQueue>), LaunchError> {
        let Self { restored, disks, events, inputs, reporters } = self;
        let Restored { applier, hub, replica, committer, writer, wal_dir, .. } = restored;
        let (to_watch, watchers, watch) = threads::watch::start(shared, hub)?;
        let disk_guard = disks.guard.clone();
        disk_guard.configure(&applier);
        let Writers { to_commit, commit, to_disk, disk } =
            disks.start_writers(shared, &applier, committer, writer, wal_dir.clone())?;
        let (to_snapshots, snapshot_files) =
            threads::snapshot_files::start(shared, to_disk.clone())?;
        let scrub = threads::scrub::start(shared, &peers.requests)?;
        let outputs =
            Outputs { commit: to_commit, peers: peers.clone(), disk_guard: disk_guard.clone() };
        let apply = threads::apply::start(shared, inputs, applier, publisher, outputs, watchers)?;
        let consensus = threads::consensus::start(
            shared,
            events,
            replica,
            to_disk,
            to_snapshots,
            wal_dir,
            &peers,
        )
        // Apply holds a sender of its own queue, so it does not end by itself.
        .inspect_err(|_| drop(shared.apply.send(apply::Input::Stop)))?;
        let threads = Threads {
            inboxes: Arc::clone(&shared.inboxes),
            client_io: Vec::new(),
            consensus,
            snapshot_files,
            disk,
            disk_guard,
            to_apply: shared.apply.clone(),
            apply,
            commit,
            watch,
            scrub,
            transport: peers.transport,
            requests: peers.requests,
            audit,
            reporters,
            files: shared.config.files(),
        };
        Ok((threads, Arc::new(to_watch)))
    }
}

impl LaunchContext<'_> {
    /// Starts the threads.
    pub(super) fn start_threads(
        &self,
        shared: &Shared<'_>,
        components: Components,
        features: Features<'_>,
        tracer: Option<Tracer>,
        descriptors: Arc<FdBudget>,
    ) -> Result<Threads, LaunchError> {
        let applier = &components.restored.applier;
        let readers = (applier.reader(), applier.leases());
        let publisher = Publisher::new(shared, applier);
        let (auditor, audit_link) = threads::audit::prepare(shared, applier.cluster());
        let peers = self.start_peers(shared, &components, &features, audit_link)?;
        let forwarder = threads::peers::start_forwarder(shared, &peers, descriptors);
        if let Some(tasks) = features.standby {
            let commit_index = components.restored.replica.logged_commit();
            let guard = components.disks.guard.clone();
            tasks.start(shared, &peers.requests, commit_index, guard, peers.transport.handle());
        }
        let audit = threads::audit::start(shared, auditor, &peers.requests, features.start_mode)?;
        let files = self.config.files();
        let recorded = self.force_flag.record(&files);
        recorded.map_err(|err| LaunchError::data_dir("write to", &files.member_dir(), err))?;
        let (threads, to_watch) = components.start_stages(shared, publisher, peers, audit)?;
        let access_log = threads.reporters.access_log_queue();
        match threads::client_io::start(shared, to_watch, forwarder, readers, tracer, access_log) {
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
        if !self.config.extra.standby() {
            return None;
        }
        let failover_detector = Arc::clone(failover_detector);
        Some(standby::Tasks::new(&self.config, cluster_id, failover, failover_detector))
    }

    fn start_peers(
        &self,
        shared: &Shared<'_>,
        Components { restored, reporters, .. }: &Components,
        features: &Features<'_>,
        audit: AuditLink,
    ) -> Result<Peers, LaunchError> {
        let Restored { applier, peers: known_peers, origin, .. } = restored;
        let identity = PeerIdentity {
            version_pin: self.version_pin,
            standby: features.standby.as_ref().map(|tasks| Arc::clone(&tasks.context)),
            failover_detector: Arc::clone(&features.failover_detector),
            origin: *origin,
        };
        // The fsyncs of a received snapshot must not count as WAL fsyncs.
        let snap_dir = self.config.files().snap_dir();
        let unmetered = Snapshotter::new(SystemDisk::default(), &snap_dir);
        let tls = &self.security.peers;
        let access_log = reporters.access_log_queue();
        threads::peers::start(
            shared,
            tls,
            applier,
            unmetered,
            known_peers,
            access_log,
            (identity, audit),
        )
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
        port: &PeerPort,
    ) -> Result<(Self, Loaded<MemberDisk>), StartFailure> {
        let LaunchContext { config, security, options, start_report: report, .. } = context;
        let max_wals = config.max_wals as usize;
        let guard = DiskGuard::new(config.files(), max_wals, config.request_timeout(), clock);
        let guarded_disk = || Layered::new(SystemDisk::default(), guard.clone());
        let wal = MeteredDisk::new(guarded_disk(), Metered::new(clock));
        let backend = MeteredDisk::new(guarded_disk(), Metered::new(clock));
        let options = options::boot(config, options);
        let peers = PeerAccess { tls: &security.peers, port, report };
        let loaded = data_dir::load(&wal, &backend, config, &options, peers, start_mode)?;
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
