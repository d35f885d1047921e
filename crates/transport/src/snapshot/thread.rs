//! The `snapshots` thread, which transfers databases so that they cause no head-of-line blocking
//! for Raft messages.

use std::io;
use std::thread::JoinHandle;

use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use tracing::warn;

/// The maximum number of threads that read and write databases, one for each transfer.
const DISK_THREADS_MAX: usize = 64;

/// The runtime of the transfers. Its threads have the usual priority, because the receiver's
/// clients wait for a transfer, and all writes do if the quorum needs the receiver.
pub(crate) struct SnapshotThread {
    handle: Handle,
    /// The thread ends when this is dropped.
    shutdown_sender: oneshot::Sender<()>,
    thread: JoinHandle<()>,
}

impl SnapshotThread {
    pub(crate) fn start() -> io::Result<Self> {
        let runtime = Builder::new_current_thread()
            .enable_all()
            .max_blocking_threads(DISK_THREADS_MAX)
            .thread_name("snapshot-disk")
            .build()?;
        let handle = runtime.handle().clone();
        let (shutdown_sender, stopped) = oneshot::channel();
        let thread = std::thread::Builder::new().name("snapshots".to_owned()).spawn(move || {
            let _ = runtime.block_on(stopped);
            // Does not wait for threads that read or write databases, because they may be waiting
            // for a disk.
            runtime.shutdown_background();
        })?;
        Ok(Self { handle, shutdown_sender, thread })
    }

    pub(crate) const fn handle(&self) -> &Handle {
        &self.handle
    }

    /// Ends all transfers, and waits for the thread.
    pub(crate) fn stop(self) {
        drop(self.shutdown_sender);
        if self.thread.join().is_err() {
            warn!("the thread of the snapshots has panicked");
        }
    }
}
