//! Decides when a timeline needs another base, finds a member with a good one, and uploads it.

use std::convert::Infallible;
use std::fs::File;
use std::io::{Read, Seek};
use std::time::Duration;

use bytes::Bytes;
use client::Client;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use super::members::{self, Member};
use super::patrol::Patrol;
use super::recorder::Stored;
use super::start::Past;
use super::status::Failure;
use super::verdict::{self, Verdict};
use super::{Backoff, Context, is_fatal, snapshot};
use crate::format::PART_BYTES;
use crate::hash::RecordedHash;
use crate::name::Name;
use crate::progress::Progress;
use crate::time::between;
use crate::{Base, Mark, Nanos, Result, Timeline, TimelineId, now};

/// A base is due when the segments after the last one are larger than it, and than this. That bounds the time of a restore
/// and the size of the restored database.
const SEGMENTS_BYTES_MIN: u64 = 256 << 20;
/// The longest pause between two failed attempts.
const PAUSE_MAX: Duration = Duration::from_secs(600);

pub(super) struct Bases<'a> {
    context: Context<'a>,
    past: &'a Past,
    id: TimelineId,
    newest: Option<Base>,
    patrol: Patrol,
    /// When the newest base was taken, or last found to be still in the store.
    renewed: Nanos,
    /// The value of [`Stored::bytes`] at which the next base is due.
    due_at_bytes: u64,
    stored: watch::Receiver<Stored>,
    /// The bases that the head lists.
    marks: watch::Sender<Vec<Mark>>,
}

impl<'a> Bases<'a> {
    pub(super) fn new(
        context: Context<'a>,
        mut timeline: Timeline,
        stored: watch::Receiver<Stored>,
        marks: watch::Sender<Vec<Mark>>,
        past: &'a Past,
    ) -> Self {
        let newest = timeline.bases.pop();
        let due_at_bytes = newest.as_ref().map_or(0, |base| {
            let later = timeline.segments().filter(|extent| extent.first > base.mark.revision);
            let sizes = later.map(|extent| timeline.objects[&Name::Segment(extent)]);
            sizes.fold(base.bytes.max(SEGMENTS_BYTES_MIN), u64::saturating_sub)
        });
        let renewed = newest.as_ref().map_or(0, |base| base.mark.reached);
        Self {
            context,
            past,
            id: timeline.id,
            newest,
            patrol: Patrol::default(),
            renewed,
            due_at_bytes,
            stored,
            marks,
        }
    }

    pub(super) async fn run(&mut self, client: &Client) -> Result<Infallible> {
        loop {
            let mut pause = self.context.options.flush_interval;
            if let Some(reason) = self.why_due(client).await {
                info!(reason, "taking a base");
                let stored_bytes = self.stored.borrow().bytes;
                let (file, base, cost) = Box::pin(self.fetch_from_any()).await?;
                let base = self.context.writer.store.encryption().describe(base);
                self.upload(&file, &base).await?;
                info!(
                    revision = base.mark.revision,
                    size = gotext::size(base.bytes),
                    confirmed_by = base.hash.as_ref().map_or(0, |hash| hash.members),
                    "stored a base"
                );
                self.due_at_bytes = stored_bytes + base.bytes.max(SEGMENTS_BYTES_MIN);
                self.marks.send_modify(|marks| marks.push(base.mark));
                self.context.status.note_base(&base);
                self.past.needs_base.set(None);
                self.past.checked_base.set(Some(base.mark));
                self.renewed = base.mark.reached;
                self.newest = Some(base);
                // Even if users change all the time, members send snapshots for only a fifth of the time.
                pause = pause.max(4 * cost);
            }
            sleep(pause).await;
        }
    }

    async fn why_due(&mut self, client: &Client) -> Option<&'static str> {
        let Some(base) = &self.newest else { return Some("the timeline has none") };
        let stored = self.stored.borrow().revision;
        if let Some(loss) =
            self.patrol.find_loss(self.context, self.past, self.id, base, stored).await
        {
            warn!(loss, "the store has lost a piece that the newest revision needs");
            self.context.status.note_loss(loss);
            return Some("the store has lost a piece");
        }
        if base.recipients != self.context.writer.store.encryption().labels() {
            return Some("the recipients have changed");
        }
        if let Some(reason) = self.past.needs_base.get() {
            return Some(reason);
        }
        let age = between(base.mark.reached, now());
        let interval = self.context.options.base_interval;
        if base.is_disputed && age >= interval.min(PAUSE_MAX) {
            return Some("members have contradicted the last one");
        }
        if age >= interval && self.stored.borrow().revision > base.mark.revision {
            return Some("the base interval has passed");
        }
        if between(self.renewed, now()) >= interval {
            // Another base would be the same, but a rule of the bucket may have expired this one.
            let listed = Timeline::load(self.context.writer.store, self.id).await;
            if listed.is_ok_and(|timeline| !timeline.bases.contains(base)) {
                return Some("the last one is gone");
            }
            self.renewed = now();
        }
        if self.stored.borrow().bytes >= self.due_at_bytes {
            return Some("the segments have outgrown the last base");
        }
        // A watch shows no users or roles, and only a snapshot has their passwords. The probes report an outage.
        let auth = client.auth_status().await.ok()?;
        let has_changed =
            (auth.auth_revision, auth.enabled) != (base.auth_revision, base.auth_enabled);
        has_changed.then_some("users or roles have changed")
    }

    /// Asks the members in turn until one sends a snapshot that the others confirm. Also returns how long that one took.
    ///
    /// After the first round, a snapshot that cannot be compared will do. A contradicted one will do only for a timeline
    /// without a base: otherwise the earlier base and the segments restore every point, and are more likely to be right.
    async fn fetch_from_any(&self) -> Result<(File, Base, Duration)> {
        let Context { options, status, writer } = self.context;
        let mut backoff = Backoff::up_to(PAUSE_MAX);
        let mut accepts_unknown = false;
        let mut had_only_ties = false;
        loop {
            let Ok(mut members) = members::survey(options, &[self.id.cluster]).await else {
                // The probes report an outage.
                sleep(options.flush_interval).await;
                continue;
            };
            members::discover(options, &mut members).await;
            let mut has_majority = false;
            let mut has_tie = false;
            for member in members {
                let begun = Instant::now();
                let endpoint = &member.endpoint.name;
                let (file, mut base, verdict) = match self.fetch_from(&member).await {
                    Ok(fetched) => fetched,
                    Err(error) if is_fatal(&error) => return Err(error),
                    Err(error) => {
                        status.count(Failure::Base);
                        warn!(endpoint, %error, "cannot take a base; trying again");
                        continue;
                    }
                };
                match verdict {
                    Verdict::Confirmed(hash) => {
                        base.hash = Some(RecordedHash::seal(writer.store, hash).await?)
                    }
                    Verdict::Unknown if accepts_unknown => {
                        warn!(
                            endpoint,
                            "storing a base that could not be compared with other members"
                        );
                    }
                    Verdict::Unknown => {
                        accepts_unknown = true;
                        continue;
                    }
                    Verdict::Contradicted { hashes, is_tie } => {
                        status.count(Failure::Dispute);
                        base.is_disputed = is_tie && had_only_ties && self.newest.is_none();
                        has_tie |= is_tie;
                        has_majority |= !is_tie;
                        let message = match base.is_disputed {
                            true => {
                                "storing a base that members contradict, since the timeline has no other"
                            }
                            false => {
                                "not storing a snapshot that members contradict; revisions are still recorded"
                            }
                        };
                        warn!(endpoint, hashes, "{message}. Replace the member that is damaged");
                        if !base.is_disputed {
                            continue;
                        }
                    }
                }
                return Ok((file, base, begun.elapsed()));
            }
            had_only_ties = has_tie && !has_majority;
            backoff.wait().await;
        }
    }

    async fn fetch_from(&self, member: &Member) -> Result<(File, Base, Verdict)> {
        let options = self.context.options;
        let (file, base) =
            snapshot::fetch(&member.client, self.id.cluster, &options.work_dir).await?;
        let verdict = verdict::of(options, self.id.cluster, &file, base.mark.revision).await?;
        Ok((file, base, verdict))
    }

    async fn upload(&mut self, mut file: &File, base: &Base) -> Result {
        let mut progress = Progress::new("storing a base", base.bytes);
        file.rewind()?;
        for index in 0..base.parts() {
            let mut part = Vec::with_capacity(PART_BYTES as usize);
            let length = file.take(PART_BYTES).read_to_end(&mut part)?;
            self.context
                .writer
                .put(&self.id.path(Name::Part(base.mark, index)), &Bytes::from(part))
                .await?;
            progress.advance(length);
        }
        // A base that is ahead of the segments would leave a hole before it if the backup process were killed now.
        let caught_up = self.stored.wait_for(|stored| stored.revision >= base.mark.revision);
        caught_up.await.expect("the recorder outlives this loop");
        self.context.writer.put(&self.id.path(Name::Base(base.mark)), base).await
    }
}
