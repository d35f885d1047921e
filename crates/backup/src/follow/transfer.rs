//! Finds a member with a good snapshot, and uploads that as the parts of a base.
//!
//! A transfer is suspended between sessions. It must therefore not list the store, since a
//! suspended listing could hold the lock on a directory index.

use std::cell::Cell;
use std::fs::File;
use std::io::{Read, Seek};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, sleep};
use tracing::warn;

use super::members::{self, Member};
use super::snapshot_check::{self, SnapshotCheck};
use super::status::Failure;
use super::{Backoff, Context, is_fatal, snapshot};
use crate::format::{PART_BYTES, RecordedHash};
use crate::name::ObjectName;
use crate::progress::Progress;
use crate::{BaseSnapshot, Result, TimelineId};

/// The maximum retry backoff.
pub(super) const BACKOFF_MAX: Duration = Duration::from_secs(600);

pub(super) struct SnapshotTransfer<'a> {
    pub(super) context: Context<'a>,
    pub(super) id: TimelineId,
    /// Whether the timeline has no base.
    pub(super) is_first_snapshot: bool,
    pub(super) recorded_bytes: u64,
    /// The highest revision at which the present snapshot is known to belong to the timeline. Each
    /// new session lowers it.
    pub(super) revision_max: Rc<Cell<i64>>,
}

struct FetchedSnapshot {
    file: File,
    base_snapshot: BaseSnapshot,
    fetch_duration: Duration,
}

#[derive(Clone)]
pub(super) struct UploadedSnapshot {
    pub(super) base_snapshot: BaseSnapshot,
    /// How long a member took to send the snapshot.
    pub(super) fetch_duration: Duration,
}

impl SnapshotTransfer<'_> {
    pub(super) async fn run(self) -> Result<UploadedSnapshot> {
        let writer = self.context.writer;
        let FetchedSnapshot { file, base_snapshot, fetch_duration } =
            Box::pin(self.fetch_from_any()).await?;
        let base_snapshot = BaseSnapshot {
            recorded_bytes: self.recorded_bytes,
            ..writer.store.encryption().prepare_metadata(base_snapshot)
        };
        self.upload(&file, &base_snapshot).await?;
        Ok(UploadedSnapshot { base_snapshot, fetch_duration })
    }

    /// Tries each member until one sends a snapshot that the others confirm. Also returns how long
    /// that one took.
    ///
    /// After the first round, a snapshot that cannot be compared is accepted. One with a hash
    /// mismatch is accepted only for a timeline without a base: otherwise the earlier base and the
    /// segments restore every point, and are more likely to be right.
    async fn fetch_from_any(&self) -> Result<FetchedSnapshot> {
        let Context { options, status, writer, .. } = self.context;
        let mut backoff = Backoff::up_to(BACKOFF_MAX);
        let mut accepts_unknown = false;
        let mut had_only_ties = false;
        loop {
            let Ok(mut members) = members::probe_endpoints(options, self.id.cluster).await else {
                // The probes report an outage.
                sleep(options.flush_interval).await;
                continue;
            };
            members::discover(options, &mut members).await;
            let mut has_majority = false;
            let mut has_tie = false;
            for member in members {
                let started_at = Instant::now();
                let endpoint = &member.endpoint.name;
                let (file, mut base_snapshot, check) = match self.fetch_from(&member).await {
                    Ok(fetched) => fetched,
                    Err(error) if is_fatal(&error) => return Err(error),
                    Err(error) => {
                        status.count(Failure::BaseSnapshot);
                        warn!(endpoint, %error, "cannot take a base; trying again");
                        continue;
                    }
                };
                match check {
                    SnapshotCheck::Confirmed(hash) => {
                        base_snapshot.hash = Some(RecordedHash::pack(writer.store, hash).await?)
                    }
                    SnapshotCheck::Unknown if accepts_unknown => {
                        warn!(
                            endpoint,
                            "storing a base that could not be compared with other members"
                        );
                    }
                    SnapshotCheck::Unknown => {
                        accepts_unknown = true;
                        continue;
                    }
                    SnapshotCheck::Mismatch { hashes, is_tie } => {
                        status.count(Failure::HashMismatch);
                        base_snapshot.has_hash_mismatch =
                            is_tie && had_only_ties && self.is_first_snapshot;
                        has_tie |= is_tie;
                        has_majority |= !is_tie;
                        let message = match base_snapshot.has_hash_mismatch {
                            true => {
                                "storing a base that members contradict, since the timeline has no other"
                            }
                            false => {
                                "not storing a snapshot that members contradict; revisions are still recorded"
                            }
                        };
                        warn!(endpoint, hashes, "{message}. Replace the member that is damaged");
                        if !base_snapshot.has_hash_mismatch {
                            continue;
                        }
                    }
                }
                return Ok(FetchedSnapshot {
                    file,
                    base_snapshot,
                    fetch_duration: started_at.elapsed(),
                });
            }
            had_only_ties = has_tie && !has_majority;
            backoff.wait().await;
        }
    }

    async fn fetch_from(&self, member: &Member) -> Result<(File, BaseSnapshot, SnapshotCheck)> {
        let options = self.context.options;
        self.revision_max.set(i64::MAX);
        let (file, base_snapshot) =
            snapshot::fetch(&member.client, self.id.cluster, &options.work_dir).await?;
        let check = snapshot_check::check(
            options,
            self.id.cluster,
            &file,
            base_snapshot.restore_point.revision,
        )
        .await?;
        Ok((file, base_snapshot, check))
    }

    async fn upload(&self, mut file: &File, base_snapshot: &BaseSnapshot) -> Result {
        let mut progress = Progress::new("storing a base", base_snapshot.bytes);
        file.rewind()?;
        for index in 0..base_snapshot.parts() {
            if base_snapshot.restore_point.revision > self.revision_max.get() {
                // The caller abandons this base.
                break;
            }
            let mut part = Vec::with_capacity(PART_BYTES as usize);
            let length = file.take(PART_BYTES).read_to_end(&mut part)?;
            self.context
                .writer
                .put(
                    &self.id.path(ObjectName::Part(base_snapshot.restore_point, index)),
                    &Bytes::from(part),
                )
                .await?;
            progress.advance(length);
        }
        Ok(())
    }
}
