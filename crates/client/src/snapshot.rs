//! Snapshots of a member's database, as a stream or saved to a file.

use std::future::poll_fn;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::task::{Context, Poll};

use api::etcdserverpb::{ResponseHeader, SnapshotRequest, SnapshotResponse};
use bytes::Bytes;
use futures_core::Stream;
use platform::{PartialFile, WriteBehind};

use crate::call::{Method, Progress};
use crate::channel::ResponseStream;
use crate::client::Client;
use crate::error::{Error, Result};
use crate::sha256::Sha256;

const SNAPSHOT: Method = Method::read("/etcdserverpb.Maintenance/Snapshot");

/// The size of the trailer, which is the SHA-256 of everything before it.
const TRAILER_BYTES: usize = 32;

/// The size of a database is a multiple of this, which indicates whether a file has a trailer.
const SECTOR_BYTES: u64 = 512;

/// A file is written in blocks of this size. That costs the kernel less than a write for each
/// chunk.
const BLOCK_BYTES: usize = 256 << 10;

impl Client {
    /// Reads the database of the member that responds, in chunks, followed by its trailer.
    ///
    /// The future can be dropped at any time.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn snapshot(&self) -> Result<Snapshot> {
        let caller = self.caller();
        let options = self.options();
        let progress = Progress::default();
        let opening = async {
            let request = SnapshotRequest {};
            let mut responses =
                caller.server_streaming(options, &progress, SNAPSHOT, request).await?;
            let first: Option<SnapshotResponse> = responses.next().await?;
            Ok((first.ok_or(Error::Unexpected("an empty snapshot stream"))?, responses))
        };
        let (first, responses) = caller.run_with_timeout(options, &progress, opening).await?;
        Ok(Snapshot {
            header: first.header.unwrap_or_default(),
            version: first.version,
            total_bytes: first.remaining_bytes.saturating_add(first.blob.len() as u64),
            first_chunk: Some(first.blob),
            responses,
        })
    }

    /// Saves the database of the member that responds. With a single endpoint it is certain which
    /// member that is.
    ///
    /// The data is first written to a new file, `PATH.tmp-RANDOM.part`, which only its owner may
    /// read. When it is complete, it is checked against its trailer, fsynced, and renamed to
    /// `path`. If the request fails, or the future is dropped before all data has arrived, the
    /// partial file is removed, and a file that existed at `path` stays. Partial files of killed
    /// processes are removed, too. Of concurrent calls with one path, the last to finish leaves its
    /// snapshot. `progress` is called after each chunk.
    ///
    /// # Errors
    /// If the request fails, the file can't be written, or the data is incomplete or corrupted.
    pub async fn snapshot_save(
        &self,
        path: impl AsRef<Path>,
        progress: impl FnMut(SnapshotProgress),
    ) -> Result<SavedSnapshot> {
        self.snapshot_download(path.as_ref(), progress).await?.keep().await
    }

    /// The part of [`Client::snapshot_save`] before the file gets its name.
    #[doc(hidden)]
    pub async fn snapshot_download(
        &self,
        path: &Path,
        mut progress: impl FnMut(SnapshotProgress),
    ) -> Result<DownloadedSnapshot> {
        let mut part = PartFile::create(path)?;
        let mut snapshot = self.snapshot().await?;
        while let Some(bytes) = snapshot.next().await? {
            part.append(&bytes)?;
            progress(SnapshotProgress {
                received_bytes: part.size,
                // The server's count does not include the trailer.
                total_bytes: snapshot.total_bytes.max(part.size),
            });
        }
        part.verify()?;
        Ok(DownloadedSnapshot { part, target: path.to_owned(), version: snapshot.version })
    }
}

/// A complete snapshot in its partial file, which is removed unless it is kept.
#[doc(hidden)]
#[derive(Debug)]
pub struct DownloadedSnapshot {
    part: PartFile,
    target: PathBuf,
    version: String,
}

impl DownloadedSnapshot {
    /// The partial file.
    #[must_use]
    pub fn path(&self) -> &Path {
        self.part.partial.path()
    }

    /// Fsyncs the file, and renames it into place.
    pub async fn keep(self) -> Result<SavedSnapshot> {
        let Self { part, target, version } = self;
        let size_bytes = part.size;
        // The fsync and the rename block, so they run on another thread.
        tokio::task::spawn_blocking(move || part.finish(&target))
            .await
            .map_err(|error| Error::Snapshot(error.to_string()))??;
        Ok(SavedSnapshot { version, size_bytes })
    }
}

/// The progress of [`Client::snapshot_save`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotProgress {
    /// The bytes that have arrived.
    pub received_bytes: u64,
    /// The expected size of the file, as far as the server has reported it.
    pub total_bytes: u64,
}

/// The result of [`Client::snapshot_save`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SavedSnapshot {
    /// The storage version of the member; empty for servers before 3.6.
    pub version: String,
    /// The size of the file, including the trailer.
    pub size_bytes: u64,
}

/// A snapshot that is being received.
#[derive(Debug)]
pub struct Snapshot {
    /// The header of the response, with the member that sends the snapshot and its revision.
    pub header: ResponseHeader,
    /// The storage version of the member; empty for servers before 3.6.
    pub version: String,
    /// The size of the database, as far as the server has reported it.
    pub total_bytes: u64,
    first_chunk: Option<Bytes>,
    responses: ResponseStream<SnapshotResponse>,
}

impl Snapshot {
    /// Returns the next chunk, or `None` after the last. The last chunk is the trailer.
    ///
    /// If the future is dropped, nothing is lost: the next call continues where it stopped.
    ///
    /// # Errors
    /// If the stream breaks. What has arrived is then not a valid snapshot.
    pub async fn next(&mut self) -> Result<Option<Bytes>> {
        poll_fn(|context| Pin::new(&mut *self).poll_next(context)).await.transpose()
    }
}

impl Stream for Snapshot {
    type Item = Result<Bytes>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if let Some(first_chunk) = self.first_chunk.take() {
            return Poll::Ready(Some(Ok(first_chunk)));
        }
        self.responses.poll_next(context).map_err(Error::from).map_ok(|response| response.blob)
    }
}

/// A file that is not complete yet. It is removed when this is dropped, unless it was finished.
#[derive(Debug)]
struct PartFile {
    partial: PartialFile,
    write_behind: WriteBehind,
    size: u64,
    hash: Sha256,
    /// The last bytes, which are neither written nor hashed yet. They include the trailer.
    tail: Vec<u8>,
}

impl PartFile {
    fn create(target: &Path) -> Result<Self> {
        // This is etcd's message. The cause is in the directory, so the random part adds nothing.
        let partial = PartialFile::create(target).map_err(|error| {
            Error::io(format!("could not open {}.part", target.display()), error)
        })?;
        let write_behind = WriteBehind::uncached();
        Ok(Self { partial, write_behind, size: 0, hash: Sha256::default(), tail: Vec::new() })
    }

    fn append(&mut self, bytes: &[u8]) -> Result<()> {
        self.size += bytes.len() as u64;
        self.tail.extend_from_slice(bytes);
        let blocks = self.tail.len().saturating_sub(TRAILER_BYTES) / BLOCK_BYTES;
        self.write_tail(blocks * BLOCK_BYTES)?;
        self.hash.update(self.tail.drain(..blocks * BLOCK_BYTES).as_slice());
        Ok(())
    }

    /// Writes the first `len` bytes of the tail.
    fn write_tail(&mut self, len: usize) -> Result<()> {
        let mut file = self.partial.file();
        let written = file.write_all(&self.tail[..len]);
        let written = written.and_then(|()| self.write_behind.appended(file, len));
        written.map_err(|error| Error::io("could not write snapshot", error))
    }

    /// Writes the rest of the file, and checks it against its trailer.
    fn verify(&mut self) -> Result<()> {
        if self.size % SECTOR_BYTES != TRAILER_BYTES as u64 {
            let text = format!("sha256 checksum not found [bytes: {}]", self.size);
            return Err(Error::Snapshot(text));
        }
        self.write_tail(self.tail.len())?;
        self.hash.update(self.tail.drain(..self.tail.len() - TRAILER_BYTES).as_slice());
        let actual = std::mem::take(&mut self.hash).finish();
        if actual != self.tail {
            let text = format!("expected sha256 {:?}, got {:?}", self.tail, actual);
            return Err(Error::Snapshot(text));
        }
        Ok(())
    }

    fn finish(self, target: &Path) -> Result<()> {
        let synced = self.partial.file().sync_all();
        synced.map_err(|error| Error::io("could not fsync snapshot", error))?;
        let from = self.partial.path().display();
        let action = format!("could not rename {from} to {}", target.display());
        self.partial.rename().map_err(|error| Error::io(action, error))
    }
}
