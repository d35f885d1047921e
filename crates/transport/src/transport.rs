//! [`Transport`]: the handle that the server holds.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::RwLock;
use raft::{Message, SnapshotStatus};
use tokio::runtime::{Builder, Handle};
use tokio::sync::{mpsc, watch};
use tracing::{debug, info, warn};
use wal::snap::Snapshotter;

use crate::accept::{Socket, open_socket};
use crate::config::Config;
use crate::event::{Caller, Event, Owner};
use crate::handler;
use crate::hex;
use crate::io::Connection;
use crate::link;
use crate::metrics::Metrics;
use crate::mismatch::MismatchLogLimiter;
use crate::mtu_probe;
use crate::peer::Peer;
use crate::probe;
use crate::schedule::AlignedSchedule;
use crate::shared::{Members, Shared};
use crate::snapshot::resume::LatestTransfer;
use crate::snapshot::send::{self, OutgoingSnapshot};
use crate::snapshot::thread::SnapshotThread;
use crate::snapshot::{SnapshotDb, SnapshotDir};
use crate::stream_reader::pause::Resume;
use crate::url::PeerUrl;

/// How long connections have to send what is queued when the transport stops.
const STOP_TIMEOUT: Duration = Duration::from_millis(200);
/// The maximum number of threads for work that blocks, like looking up host names.
const BLOCKING_THREADS: usize = 64;

/// Exchanges messages and snapshots with the other members, on a thread of its own. Stops when it
/// is dropped.
#[derive(Debug)]
pub struct Transport {
    shared: Arc<Shared>,
    /// Every connection that is served holds a clone, so that shutdown can wait for them.
    connection_guard: Option<mpsc::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Transport {
    /// Starts the thread. Databases that are received go into the directory of `snapshotter`.
    ///
    /// # Errors
    /// If the runtime or its thread can't be started.
    pub fn start<D: platform::Disk>(
        config: Config,
        owner: Arc<dyn Owner>,
        snapshotter: Snapshotter<D>,
        metrics: Metrics,
    ) -> io::Result<Self> {
        let origin = Instant::now().into();
        let runtime = Builder::new_current_thread()
            .enable_all()
            .max_blocking_threads(BLOCKING_THREADS)
            .thread_name("peer-disk")
            .build()?;
        let snapshots = SnapshotThread::start()?;
        let shared = Arc::new(Shared {
            heartbeat_schedule: AlignedSchedule::new(origin, config.read_timeout / 3),
            probe_schedule: AlignedSchedule::new(origin, probe::period(&config)),
            config,
            owner,
            snapshot_store: Arc::new(SnapshotDir::new(snapshotter)),
            metrics,
            handle: runtime.handle().clone(),
            snapshot_runtime: snapshots.handle().clone(),
            latest_transfer: LatestTransfer::default(),
            members: RwLock::new(Members::default()),
            mismatch_log_limiter: MismatchLogLimiter::default(),
            stopped: watch::Sender::new(false),
        });
        let (connection_guard, mut connections_closed) = mpsc::channel(1);
        let mut stopped = shared.stopped.subscribe();
        let thread = std::thread::Builder::new().name("peers".to_owned()).spawn(move || {
            runtime.block_on(async {
                // The sender lives as long as the transport.
                let _ = stopped.wait_for(|stopped| *stopped).await;
                let _ = tokio::time::timeout(STOP_TIMEOUT, connections_closed.recv()).await;
            });
            // A connection on that thread may still use the timers of this one.
            snapshots.stop();
            // Does not wait for threads that block, because they may be waiting for a disk.
            runtime.shutdown_background();
        })?;
        Ok(Self { shared, connection_guard: Some(connection_guard), thread: Some(thread) })
    }

    /// Sends messages, each to its receiver. Never blocks: a message that does not fit into its
    /// queue is dropped, and the peer is reported as unreachable.
    ///
    /// Any thread may call this. It writes the messages for each stream with one system call, and
    /// leaves large amounts to the thread `peers`. It may call [`Owner::introduction`] and
    /// [`Owner::event`], so the caller must hold no lock that they take.
    pub fn send(&self, messages: impl IntoIterator<Item = Message>) {
        let members = self.shared.members.read();
        for message in messages {
            if message.to == 0 {
                continue;
            }
            if let Some(peer) = members.peers.get(&message.to) {
                peer.send(message);
            } else if let Some(remote) = members.remotes.get(&message.to) {
                remote.send(&self.shared, message);
            } else {
                debug!(
                    "type" = message.msg_type.name(),
                    "unknown-target-peer-id" = hex(message.to),
                    "ignored message send request; unknown remote peer target"
                );
            }
        }
        members.peers.values().for_each(|peer| peer.flush());
    }

    /// Continues to read the append stream from a member, if [`Owner::pauses_appends`] has paused
    /// it.
    pub fn resume_appends(&self, from: u64) {
        if let Some(peer) = self.shared.peer(from) {
            peer.append_pause.end(Resume::SameStream);
        }
    }

    /// Like [`Transport::resume_appends`], but on a new stream. The appends that wait in the old
    /// one, or in the sender's queue for it, are lost.
    pub fn discard_appends(&self, from: u64) {
        if let Some(peer) = self.shared.peer(from) {
            peer.append_pause.end(Resume::NewStream);
        }
    }

    /// Sends a snapshot with its database. [`Event::Snapshot`] reports the result.
    /// `message` is the `MsgSnap`. After a broken connection the transfer continues where it
    /// stopped, if the receiver supports that.
    pub fn send_snapshot(&self, message: Message, db: impl SnapshotDb) {
        let snapshot = OutgoingSnapshot::new(message, Box::new(db));
        let to = snapshot.message.to;
        let Some(peer) = self.shared.peer(to) else {
            self.shared.report(Event::Snapshot { to, status: SnapshotStatus::Failure });
            return;
        };
        let task = self.shared.snapshot_runtime.spawn(send::send(Arc::clone(&peer), snapshot));
        peer.register_task(task.abort_handle());
        let shared = Arc::clone(&self.shared);
        self.shared.handle.spawn(async move {
            // The task is aborted if the peer is removed. The owner needs a result then too,
            // because it retains its Raft log while a snapshot is in flight.
            let status = task.await.unwrap_or(SnapshotStatus::Failure);
            shared.report(Event::Snapshot { to, status });
        });
    }

    /// Serves a connection that was accepted on the peer port. `guard` is dropped when the
    /// connection ends.
    pub fn serve(&self, socket: Socket, guard: impl Send + 'static) {
        self.serve_with(socket, false, true, guard);
    }

    /// Like [`Transport::serve`]. With `is_secure`, the other side speaks TLS. Without
    /// `keep_alive`, the connection is closed after one request or stream. That is for a port that
    /// is short of file descriptors, because other members keep their idle connections open.
    pub fn serve_with(
        &self,
        socket: Socket,
        is_secure: bool,
        keep_alive: bool,
        guard: impl Send + 'static,
    ) {
        let connection_guard = self.connection_guard.clone();
        let shared = Arc::clone(&self.shared);
        self.shared.handle.spawn(async move {
            if let Some((connection, caller)) =
                open_socket(shared.config.tls.as_ref(), socket, is_secure).await
            {
                let connection = link::attach(shared.config.tls.as_ref(), connection);
                handler::serve(shared, connection, caller, keep_alive).await;
            }
            drop((connection_guard, guard));
        });
    }

    /// Like [`Transport::serve`], for a connection that the caller has already prepared, for
    /// example with TLS.
    pub fn serve_connection(&self, connection: Box<dyn Connection>) {
        let connection_guard = self.connection_guard.clone();
        let serving = handler::serve(Arc::clone(&self.shared), connection, Caller::default(), true);
        self.shared.handle.spawn(async move {
            serving.await;
            drop(connection_guard);
        });
    }

    /// Adds a member of the cluster. A member that is already there is left as it is.
    ///
    /// # Errors
    /// If `urls` is empty or has an invalid URL.
    pub fn add_peer(&self, id: u64, urls: &[String]) -> Result<(), cluster::InitialError> {
        let parsed = PeerUrl::parse_all(urls)?;
        let mut members = self.shared.members.write();
        if members.is_stopped || members.peers.contains_key(&id) || id == self.shared.config.id {
            return Ok(());
        }
        members.remotes.remove(&id);
        members.peers.insert(id, Peer::start(&self.shared, id, parsed));
        info!(
            "local-member-id" = hex(self.shared.config.id),
            "remote-peer-id" = hex(id),
            "remote-peer-urls" = urls.join(","),
            "added remote peer"
        );
        Ok(())
    }

    /// Removes a member permanently: from now on, its messages are rejected.
    pub fn remove_peer(&self, id: u64) {
        let mut members = self.shared.members.write();
        members.removed.insert(id);
        members.remotes.remove(&id);
        let peer = members.peers.remove(&id);
        drop(members);
        let local = hex(self.shared.config.id);
        match peer {
            Some(peer) => {
                self.shared.retire(&peer);
                info!(
                    "local-member-id" = local,
                    "removed-remote-peer-id" = hex(id),
                    "removed remote peer"
                );
            }
            // Replaying the WAL at startup can cause this.
            None => warn!(
                "local-member-id" = local,
                "removed-remote-peer-id" = hex(id),
                "skipped removing already removed peer"
            ),
        }
    }

    /// Replaces all members, as after a snapshot. Members that remain keep their connections.
    ///
    /// # Errors
    /// If the URLs of a member are invalid; then nothing is changed.
    pub fn replace_peers(
        &self,
        peers: &[(u64, Vec<String>)],
        removed: impl IntoIterator<Item = u64>,
    ) -> Result<(), cluster::InitialError> {
        for (_, urls) in peers {
            PeerUrl::parse_all(urls)?;
        }
        let ids: BTreeSet<u64> = peers.iter().map(|(id, _)| *id).collect();
        let mut members = self.shared.members.write();
        for id in removed {
            members.removed.insert(id);
            members.remotes.remove(&id);
        }
        let removed_peers: Vec<u64> =
            members.peers.keys().filter(|id| !ids.contains(id)).copied().collect();
        let removed_peers: Vec<_> =
            removed_peers.iter().filter_map(|id| members.peers.remove(id)).collect();
        drop(members);
        removed_peers.iter().for_each(|peer| self.shared.retire(peer));
        for (id, urls) in peers {
            self.add_peer(*id, urls)?;
            self.update_peer(*id, urls)?;
        }
        Ok(())
    }

    /// Changes the URLs of a member. Streams that are open stay open.
    ///
    /// # Errors
    /// If `urls` is empty or has an invalid URL.
    pub fn update_peer(&self, id: u64, urls: &[String]) -> Result<(), cluster::InitialError> {
        let parsed = PeerUrl::parse_all(urls)?;
        let Some(peer) = self.shared.peer(id) else { return Ok(()) };
        if peer.url_picker.all() == parsed {
            return Ok(());
        }
        peer.update(parsed);
        info!(
            "local-member-id" = hex(self.shared.config.id),
            "updated-remote-peer-id" = hex(id),
            "updated-remote-peer-urls" = urls.join(","),
            "updated remote peer"
        );
        Ok(())
    }

    /// Since when a member has been reachable; `None` if it is unreachable.
    #[must_use]
    pub fn active_since(&self, id: u64) -> Option<Instant> {
        self.shared.peer(id)?.status.active_since()
    }

    /// The number of reachable peers.
    #[must_use]
    pub fn active_peers(&self) -> usize {
        let members = self.shared.members.read();
        members.peers.values().filter(|peer| peer.status.is_active()).count()
    }

    /// How many of the two streams to a member are open.
    #[must_use]
    pub fn open_streams(&self, id: u64) -> usize {
        self.shared.peer(id).map_or(0, |peer| peer.open_streams())
    }

    /// Tests whether a message that is larger than a packet reaches a member, on a connection of
    /// its own. The result is false if the member accepts the connection but the message does not
    /// get through for seconds, as with an MTU black hole. Must be awaited within a tokio runtime.
    ///
    /// # Errors
    /// If the member is unknown, cannot be connected to, or rejects the message.
    pub fn probe_mtu(&self, id: u64) -> impl Future<Output = io::Result<bool>> + Send + use<> {
        let peer = self.shared.peer(id);
        async move {
            let peer = peer.ok_or(io::ErrorKind::NotFound)?;
            mtu_probe::send(&peer).await
        }
    }

    /// The runtime of the thread `peers`, for other tasks that talk to members.
    #[must_use]
    pub fn handle(&self) -> &Handle {
        &self.shared.handle
    }

    /// Closes all connections and ends the thread. Messages that were sent before have 200 ms to be
    /// flushed.
    pub fn stop(&mut self) {
        let mut members = self.shared.members.write();
        members.is_stopped = true;
        members.remotes.clear();
        let peers = std::mem::take(&mut members.peers);
        drop(members);
        peers.values().for_each(|peer| peer.stop());
        self.connection_guard = None;
        self.shared.stopped.send_replace(true);
        let Some(thread) = self.thread.take() else { return };
        // The last handle may be dropped by a task on this very thread, which can't wait for
        // itself.
        if thread.thread().id() != std::thread::current().id() && thread.join().is_err() {
            warn!("the thread of the peers has panicked");
        }
    }
}

impl Drop for Transport {
    fn drop(&mut self) {
        if self.thread.is_some() {
            self.stop();
        }
    }
}
