//! Compares the snapshot of a cluster with a timeline, to learn whether its data comes from there.
//!
//! A record that both have at one revision is evidence, for or against. One that the cluster lacks
//! proves nothing, since it may be compacted, or later than the point of a restore.

use std::collections::VecDeque;
use std::fs::File;

use backend::Bucket;
use bolt::ReadTx;
use mvcc::Rev;
use tokio::task::coop::consume_budget;

use super::{Context, snapshot};
use crate::format::Segment;
use crate::local_db::{self, KeyRecord};
use crate::name::{ObjectName, SegmentRange};
use crate::put_hash::PutHash;
use crate::resolve::BaseChoice;
use crate::{
    BaseSnapshot, Change, Encryption, Error, KeyFilter, Result, Target, Timeline, base_snapshot,
    keys_at,
};

/// How many segments are read. They are the last ones in which the cluster has a record.
const SEGMENTS_MAX: usize = 32;

/// The result of a comparison. Of two results, the greater one counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Evidence {
    /// No record could be compared.
    Lacking,
    /// All records that were compared are equal.
    Agrees,
    /// The cluster has another change at this revision.
    Differs(i64),
}

/// Compares the records up to the revision `last` in the database `file`.
pub(super) async fn compare(
    context: Context<'_>,
    timeline: &Timeline,
    file: &File,
    last: i64,
) -> Result<Evidence> {
    let database = local_db::open(file)?;
    let mut comparison = Comparison { context, database, last, evidence: Evidence::Lacking };
    let is_sound = |base: &&BaseSnapshot| base.is_trusted() && !timeline.is_rejected(base);
    for base in timeline.base_snapshots.iter().filter(is_sound) {
        comparison.check_put_hashes(&base.recipients, base.put_hashes.iter().copied())?;
        let revision = base.restore_point.revision;
        comparison.check_fingerprint(&base.recipients, revision, &base.fingerprint)?;
    }
    for segment_range in comparison.relevant_segments(timeline).await? {
        ok_if_lost(Box::pin(comparison.check_segment(timeline, segment_range)).await)?;
    }
    // The bases in old stores have no put hashes.
    if comparison.evidence == Evidence::Lacking
        && let Some(base) = timeline.base_snapshots.iter().rfind(is_sound)
        && base.put_hashes.is_empty()
        && comparison.encryption().can_read(&base.recipients)
    {
        ok_if_lost(Box::pin(comparison.check_parts(timeline, base)).await)?;
    }
    Ok(comparison.evidence)
}

/// Looks for a key in the database `file` that was created before the timeline's end. If the file
/// continues the timeline, that has the key too, however often it was overwritten since.
pub(super) async fn compare_creation(
    Context { options, writer, .. }: Context<'_>,
    timeline: &Timeline,
    file: &File,
) -> Result<Evidence> {
    let revision = timeline.end().revision;
    let base_snapshots = Vec::from_iter(timeline.bases_for(revision).take(1));
    if !base_snapshots.iter().any(|base| writer.store.encryption().can_read(&base.recipients)) {
        return Ok(Evidence::Lacking);
    }
    let find_key = move |file: &File| {
        let mut found = None;
        base_snapshot::scan(&local_db::open(file)?, |changed_at, Change { kv, .. }| {
            if changed_at > revision && (1..=revision).contains(&kv.create_revision) {
                found = Some((kv.key, kv.create_revision));
            }
        })?;
        Ok(found)
    };
    let Some((key, created_at)) = snapshot::on_thread(file, find_key).await? else {
        return Ok(Evidence::Lacking);
    };
    let target = Target { timeline, revision, base_snapshots, base_choice: BaseChoice::Named };
    match keys_at(writer.store, &target, KeyFilter::Key(&key), &options.work_dir).await {
        Ok(keys) if keys.values().any(|kv| kv.create_revision == created_at) => {
            Ok(Evidence::Agrees)
        }
        Ok(_) => Ok(Evidence::Differs(created_at)),
        Err(error @ (Error::Store { .. } | Error::File(_))) => Err(error),
        Err(_) => Ok(Evidence::Lacking),
    }
}

/// Whether the database `file` has no change up to the revision `last`.
pub(super) fn is_empty(file: &File, last: i64) -> Result<bool> {
    Ok(first_change(&local_db::open(file)?, Rev::default(), last)?.is_none())
}

/// The first change from `from` up to the revision `last`.
fn first_change(database: &ReadTx, from: Rev, last: i64) -> Result<Option<(Rev, Change)>> {
    let Some(mut cursor) = database.cursor(Bucket::Key.name())? else { return Ok(None) };
    let mut found = cursor.seek(&from.to_key())?;
    while let Some(item) = found {
        let record = KeyRecord::parse(item.key, item.value)?;
        if !(from.main..=last).contains(&record.rev.main) {
            break;
        }
        if let Some(change) = record.change(database)? {
            return Ok(Some((record.rev, change)));
        }
        found = cursor.next()?;
    }
    Ok(None)
}

fn ok_if_lost(result: Result) -> Result {
    result.or_else(|error| if error.is_loss() { Ok(()) } else { Err(error) })
}

struct Comparison<'a> {
    context: Context<'a>,
    database: ReadTx,
    last: i64,
    evidence: Evidence,
}

impl<'a> Comparison<'a> {
    fn encryption(&self) -> &'a Encryption {
        self.context.writer.store.encryption()
    }

    fn first_change(&self, from: Rev) -> Result<Option<(Rev, Change)>> {
        first_change(&self.database, from, self.last)
    }

    /// `recipients` are those with which the put hashes are masked.
    fn check_put_hashes(
        &mut self,
        recipients: &[String],
        put_hashes: impl IntoIterator<Item = PutHash>,
    ) -> Result {
        if !self.encryption().can_compare(recipients) {
            return Ok(());
        }
        for stored in put_hashes {
            let found = self.first_change(stored.rev())?.filter(|(rev, _)| *rev == stored.rev());
            let Some((rev, change)) = found else { continue };
            let mut actual = PutHash::of(rev, &change);
            if !recipients.is_empty() {
                actual = self.encryption().mask_put_hash(actual);
            }
            let evidence =
                if actual == stored { Evidence::Agrees } else { Evidence::Differs(rev.main) };
            self.evidence = self.evidence.max(evidence);
        }
        self.database.release_pages();
        Ok(())
    }

    /// A fingerprint that differs proves nothing, since a compaction may leave part of a revision.
    fn check_fingerprint(&mut self, recipients: &[String], revision: i64, stored: &[u8]) -> Result {
        let mut changes = Vec::new();
        let mut from = Rev::first_of(revision);
        while let Some((rev, change)) = self.first_change(from)?
            && rev == from
        {
            changes.push(change);
            from.sub += 1;
        }
        let is_comparable = !changes.is_empty() && self.encryption().can_compare(recipients);
        if is_comparable && self.encryption().fingerprint_matches(stored, &changes) {
            self.evidence = self.evidence.max(Evidence::Agrees);
        }
        Ok(())
    }

    async fn relevant_segments(&self, timeline: &Timeline) -> Result<VecDeque<SegmentRange>> {
        let mut relevant = VecDeque::new();
        for segment_range in timeline.segments() {
            let segment_range = segment_range?;
            let Some((rev, _)) = self.first_change(Rev::first_of(segment_range.first))? else {
                break;
            };
            if rev.main <= segment_range.last.revision {
                if relevant.len() == SEGMENTS_MAX {
                    relevant.pop_front();
                }
                relevant.push_back(segment_range);
                self.database.release_pages();
            }
            consume_budget().await;
        }
        Ok(relevant)
    }

    async fn check_segment(&mut self, timeline: &Timeline, segment_range: SegmentRange) -> Result {
        let store = self.context.writer.store;
        let name = timeline.id.path(ObjectName::Segment(segment_range));
        let object = store.read(&name).await?;
        if self.encryption().can_read(&object.recipients) {
            let segment: Segment = store.unpack(&name, object).await?;
            let put_hashes = segment.puts().map(|(rev, change)| PutHash::of(rev, change));
            return self.check_put_hashes(&[], put_hashes);
        }
        let put_hashes = object.blocks.into_iter().flat_map(|block| block.put_hashes);
        self.check_put_hashes(&object.recipients, put_hashes)?;
        self.check_fingerprint(&object.recipients, segment_range.last.revision, &object.fingerprint)
    }

    async fn check_parts(&mut self, timeline: &Timeline, base: &BaseSnapshot) -> Result {
        let Context { options, writer, .. } = self.context;
        let file = local_db::scratch_file(&options.work_dir)?;
        base_snapshot::download(writer.store, timeline.id, base, &file).await?;
        let contents = snapshot::on_thread(&file, snapshot::inspect).await?;
        self.check_put_hashes(&[], contents.put_hashes)
    }
}
