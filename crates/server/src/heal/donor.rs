//! Serves records, or the whole database, to corrupted members.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::runtime::Handle;
use transport::{Donor, SnapshotDb};

use crate::peers::requests::PeerRequests;

/// How long a donor waits for its latest writes to be committed to the backend. After that it
/// serves the database file as it is.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(1);

/// A point-in-time view of a member's data.
pub(crate) struct DataSnapshot {
    pub(crate) cluster_id: u64,
    pub(crate) reader: backend::Reader,
}

impl Donor for DataSnapshot {
    fn cluster_id(&self) -> u64 {
        self.cluster_id
    }

    fn has_authentication(&self) -> bool {
        // The record may be on a corrupted page.
        cluster::is_auth_enabled(&self.reader).unwrap_or(true)
    }

    fn records(&self, request: &[u8]) -> Bytes {
        self.reader.records_for(request)
    }

    fn database(&self) -> Option<(Box<dyn SnapshotDb>, i64)> {
        let file = self.reader.snapshot();
        let revision = heal::revision_to_compare(&file)?;
        Some((Box::new(DatabaseImage(file.image())), revision))
    }
}

/// The data of a running member. A corrupted peer may need records that are still buffered here, so
/// these are committed first.
pub(crate) struct RunningMember(pub(crate) Arc<PeerRequests>);

impl RunningMember {
    /// Must be called on the runtime's blocking thread pool.
    fn committed_snapshot(&self) -> DataSnapshot {
        let requests = Arc::clone(&self.0);
        let committing = async move {
            let view = requests.command(apply::Command::View);
            drop(tokio::time::timeout(COMMIT_TIMEOUT, view).await);
        };
        // Spawned as a task, so that runtime shutdown cancels the wait.
        let runtime = Handle::current();
        let _ = runtime.block_on(runtime.spawn(committing));
        DataSnapshot { cluster_id: self.cluster_id(), reader: self.0.reader().backend().clone() }
    }
}

impl Donor for RunningMember {
    fn cluster_id(&self) -> u64 {
        self.0.state.cluster_id
    }

    fn has_authentication(&self) -> bool {
        self.0.state.auth.read().is_enabled()
    }

    fn records(&self, request: &[u8]) -> Bytes {
        self.committed_snapshot().records(request)
    }

    fn database(&self) -> Option<(Box<dyn SnapshotDb>, i64)> {
        self.committed_snapshot().database()
    }
}

struct DatabaseImage(bolt::Image);

impl SnapshotDb for DatabaseImage {
    fn size(&self) -> u64 {
        self.0.size()
    }

    fn read_at(&mut self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.0.read_at(offset, buf).map_err(io::Error::other)
    }
}
