//! Restores the keys under one prefix into a running cluster.
//!
//! The keys at the recovery point are held as [`keys_at`] returns them. The cluster's keys are read
//! with pagination, and each difference is handled as it is found, so no plan is kept in memory.

mod compare;
mod live;
mod write;

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use api::mvccpb::KeyValue;
use bytes::Bytes;
use client::{Client, Config};
use tracing::{info, warn};

use crate::progress::Progress;
use crate::{Error, KeyFilter, Result, Store, Target, keys_at};
use compare::{Differences, PreviewStatus, RemainingDifferences};
use live::Cluster;
use write::Writer;

/// How many conflicts an error names.
const CONFLICTS_LISTED_MAX: usize = 10;
const PREVIEW_AGAIN: &str =
    "Make a new preview, without --apply and --previewed-revision; it shows what is left to do";

/// What to restore, and where.
#[derive(Debug)]
pub struct PrefixOptions<'a> {
    /// The connection to the cluster.
    pub client: Config,
    /// Only keys that begin with these bytes are read and written.
    pub prefix: &'a [u8],
    /// The directory for the copy of a base.
    pub work_dir: &'a Path,
    /// Whether to keep keys that did not exist at the recovery point.
    pub keep_new_keys: bool,
    /// Whether keys whose lease no longer exists are put without one, instead of being skipped.
    pub drop_ended_leases: bool,
    /// Whether the cluster ID may differ from the backup's.
    pub allow_other_cluster: bool,
}

/// What a restore does with a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Creates a key that is missing.
    Put,
    /// Replaces the value or the lease.
    Change,
    /// Deletes a key that did not exist at the point.
    Delete,
    /// Leaves the key as it is, since its lease no longer exists.
    Skip,
}

/// A key that differs between the cluster and the point.
#[derive(Clone, Debug)]
pub struct Difference {
    /// What the restore does.
    pub action: Action,
    /// The key.
    pub key: Bytes,
    /// The key in the cluster.
    pub live: Option<KeyValue>,
    /// The key at the point, with the lease that it gets.
    pub desired: Option<KeyValue>,
}

impl Difference {
    /// The revision of the live key's last change; 0 if the key is absent.
    fn mod_revision(&self) -> i64 {
        self.live.as_ref().map_or(0, |kv| kv.mod_revision)
    }
}

/// The number of keys for each [`Action`].
#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    /// Keys that are created.
    pub put: u64,
    /// Keys that get another value or lease.
    pub changed: u64,
    /// Keys that are deleted.
    pub deleted: u64,
    /// Keys whose lease no longer exists.
    pub skipped: u64,
}

impl Counts {
    fn add(&mut self, action: Action) {
        *match action {
            Action::Put => &mut self.put,
            Action::Change => &mut self.changed,
            Action::Delete => &mut self.deleted,
            Action::Skip => &mut self.skipped,
        } += 1;
    }

    /// The number of keys that are written.
    #[must_use]
    pub fn writes(&self) -> u64 {
        self.put + self.changed + self.deleted
    }
}

/// The keys at a recovery point, and the cluster to restore them into.
#[derive(Debug)]
pub struct PrefixRestore<'a> {
    options: &'a PrefixOptions<'a>,
    cluster: Cluster,
    desired: BTreeMap<Bytes, KeyValue>,
    /// The flags that identify the recovery point. A relative time such as `10m ago` would resolve
    /// differently in the next run.
    point: String,
}

impl<'a> PrefixRestore<'a> {
    /// Connects to the cluster, checks its ID, and reads the keys of the point.
    pub async fn prepare(
        store: &Store,
        target: &Target<'_>,
        options: &'a PrefixOptions<'a>,
    ) -> Result<Self> {
        let cluster = Cluster::connect(options, target.timeline.id.cluster).await?;
        let filter = KeyFilter::Prefix(options.prefix);
        let desired = keys_at(store, target, filter, options.work_dir).await?;
        if desired.is_empty() {
            let revision = target.revision;
            warn!(revision, "the point has no key with this prefix; check the prefix and --at");
        }
        let point = format!("--timeline {} --at {}", target.timeline.id.number, target.revision);
        Ok(Self { options, cluster, desired, point })
    }

    /// Reports each difference, and changes nothing. Returns the revision of the cluster that was
    /// compared.
    pub async fn preview(
        &self,
        mut report: impl FnMut(&Difference) -> io::Result<()>,
    ) -> Result<(i64, Counts)> {
        let revision = self.cluster.revision().await?;
        let mut differences = Differences::new(self, revision);
        let mut counts = Counts::default();
        while let Some(difference) = differences.next().await? {
            counts.add(difference.action);
            report(&difference).map_err(output_error)?;
        }
        Ok((revision, counts))
    }

    /// Makes the changes of the preview at the revision `previewed`, except those that are already
    /// made. Without a preview it deletes nothing. Reports each key after it was written.
    ///
    /// # Errors
    /// If one of the keys was changed by another client, or the cluster fails. The message says how
    /// much was written.
    pub async fn apply(
        &self,
        previewed: Option<i64>,
        mut report: impl FnMut(&Difference) -> io::Result<()>,
    ) -> Result<Counts> {
        let current = self.cluster.revision().await?;
        let remaining_differences =
            || RemainingDifferences::new(self, previewed.unwrap_or(current), current);
        let planned = check(remaining_differences()).await?;
        if previewed.is_none() && planned.deleted > 0 {
            return Err(Error::Rejected(format!(
                "the restore would delete {} keys that did not exist at the point. Nothing was written. Run it \
                 without --apply, and pass the flags that this preview prints; or add --keep-new-keys",
                planned.deleted
            )));
        }
        let total = planned.writes();
        info!(keys = total, "restoring the prefix");
        let mut progress = Progress::new("writing keys", total);
        let mut counts = Counts::default();
        let on_written = |difference: &Difference| {
            counts.add(difference.action);
            progress.advance(usize::from(difference.action != Action::Skip));
            report(difference).map_err(output_error)
        };
        let Err(error) =
            Writer::new(&self.cluster, on_written).write_all(remaining_differences()).await
        else {
            return Ok(counts);
        };
        let text = format!(
            "the restore stopped after {} of {total} keys ({} put, {} changed, {} deleted): {error}.\n\
             To keep the same point, pass {}",
            counts.writes(),
            counts.put,
            counts.changed,
            counts.deleted,
            self.point
        );
        Err(match error {
            Error::NoSpace(_) => Error::NoSpace(text),
            _ => Error::Rejected(text),
        })
    }

    /// The connection to the cluster.
    #[must_use]
    pub fn client(&self) -> &Client {
        &self.cluster.client
    }
}

/// Counts what is left to do, and looks for conflicts before anything is written.
async fn check(mut remaining_differences: RemainingDifferences<'_>) -> Result<Counts> {
    let mut counts = Counts::default();
    let mut conflicting_keys = Vec::new();
    let mut conflicts = 0_u64;
    let mut unplanned = 0_u64;
    while let Some((state, difference)) = remaining_differences.next().await? {
        match state {
            PreviewStatus::Planned => counts.add(difference.action),
            PreviewStatus::Unplanned => unplanned += 1,
            PreviewStatus::Conflict => {
                conflicts += 1;
                if conflicting_keys.len() < CONFLICTS_LISTED_MAX {
                    conflicting_keys.push(gotext::quote(&difference.key));
                }
            }
        }
    }
    if conflicts > 0 {
        return Err(Error::Rejected(format!(
            "{conflicts} of the keys have changed since the preview, among them {}. Nothing was written. \
             {PREVIEW_AGAIN}",
            conflicting_keys.join(", ")
        )));
    }
    if unplanned > 0 {
        warn!(
            keys = unplanned,
            "keys that the preview did not list have changed since; they stay as they are"
        );
    }
    Ok(counts)
}

fn output_error(error: io::Error) -> Error {
    Error::Rejected(format!("cannot write the output: {}", gotext::os_error(&error)))
}
