//! Reads a snapshot of the backend in chunks. The cursor goes back and forth between a worker
//! thread and the reactor.

use std::fmt;
use std::time::Duration;

use api::etcdserverpb as pb;
use api::{Code, Status};
use aws_lc_rs::digest::{Context, SHA256};
use bytes::Bytes;
use platform::Yielder;
use tokio::time::Instant;

/// The bytes of a snapshot that one message contains, as in etcd.
const BLOB_BYTES: usize = 32 << 10;

/// The position up to which a snapshot was read.
pub(crate) struct SnapshotCursor {
    contents: backend::Contents,
    /// The first read makes it, because that may take a while.
    image: Option<bolt::Image>,
    offset: u64,
    /// On a CPU without instructions for SHA-256, aws-lc hashes twice as fast as the crate `sha2`.
    hasher: Context,
    version: String,
    started_at: Instant,
    /// Chunks that were read but not sent.
    blobs: Vec<Blob>,
    is_done: bool,
}

/// The content of one `SnapshotResponse`.
struct Blob {
    data: Bytes,
    /// The bytes of the snapshot that follow this chunk.
    remaining_bytes: u64,
}

impl fmt::Debug for SnapshotCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotCursor").field("offset", &self.offset).finish_non_exhaustive()
    }
}

impl SnapshotCursor {
    /// Starts a snapshot of a backend with this storage version.
    pub(crate) fn new(contents: backend::Contents, version: String, now: Instant) -> Box<Self> {
        Box::new(Self {
            contents,
            image: None,
            offset: 0,
            hasher: Context::new(&SHA256),
            version,
            started_at: now,
            blobs: Vec::new(),
            is_done: false,
        })
    }

    /// Reads the next chunks, which blocks the thread.
    pub(crate) fn read(&mut self) -> Result<(), Status> {
        let image = match &mut self.image {
            Some(image) => image,
            empty => empty.insert(self.contents.image().map_err(read_failure)?),
        };
        let size = image.size();
        let yielder = Yielder::default();
        while self.blobs.len() < knobs::SNAPSHOT_READ_AHEAD_BLOBS.get() && self.offset < size {
            let mut blob = vec![0; BLOB_BYTES];
            let read = image.read_at(self.offset, &mut blob).map_err(read_failure)?;
            if read == 0 {
                break;
            }
            blob.truncate(read);
            self.hasher.update(&blob);
            yielder.yield_if_due();
            self.offset += read as u64;
            let remaining_bytes = size.saturating_sub(self.offset);
            self.blobs.push(Blob { data: blob.into(), remaining_bytes });
        }
        if self.offset >= size && self.blobs.len() < knobs::SNAPSHOT_READ_AHEAD_BLOBS.get() {
            let checksum = self.hasher.clone().finish();
            self.blobs
                .push(Blob { data: Bytes::copy_from_slice(checksum.as_ref()), remaining_bytes: 0 });
            self.is_done = true;
        }
        Ok(())
    }

    /// Removes what was read, and returns it as messages in order.
    pub(crate) fn take_messages(&mut self) -> Vec<pb::SnapshotResponse> {
        let blobs = std::mem::take(&mut self.blobs).into_iter();
        let version = &self.version;
        blobs
            .map(|Blob { data: blob, remaining_bytes }| pb::SnapshotResponse {
                header: None,
                remaining_bytes,
                blob,
                version: version.clone(),
            })
            .collect()
    }

    /// How long the whole snapshot took; `None` before its last chunk, the hash, was read.
    pub(crate) fn total_duration(&self) -> Option<Duration> {
        if self.is_done { Some(self.started_at.elapsed()) } else { None }
    }
}

fn read_failure(error: bolt::Error) -> Status {
    match error {
        bolt::Error::Corrupted(_) => {
            tracing::error!(%error, "failed to read the backend for a snapshot");
            crate::service::corruption_status()
        }
        _ => Status::new(Code::Unknown, error.to_string()),
    }
}
