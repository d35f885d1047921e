//! The thread `scrub`, which runs the [`Scrubber`] and reports what it finds.

use std::mem::{self, Discriminant};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::Duration;

use backend::Scrubber;
use metrics::ScrubMetrics;
use platform::{CachedRead, Clock, OsClock};
use shell::MemberWords;
use tracing::{error, info, warn};

use crate::LaunchError;
use crate::peers::requests::PeerRequests;
use crate::shared::Shared;
use crate::shared::fatal::fatal;
use crate::shared::heal_record::HealRecord;
use crate::shared::spawn::start_thread;
use crate::storage::progress_file::ProgressFile;

/// How many corrupted pages or records a step logs. A corrupted disk can have millions.
const LOGGED_PAGES_MAX: usize = 10;
const HEALING_ADVICE: &str =
    "check this member's disk. Self-healing repairs the page, or raises an alarm";
const CHANGED_ADVICE: &str = "check this member's memory. The member now compares its data with that of the others, and stops \
    serving if they differ. If it is the only member, restore a backup";
const CACHE_ADVICE: &str = "damage on the disk can stay hidden until the machine restarts. Keep the data directory on Linux, on a \
    local ext4 or XFS without data=journal and fscrypt, or have the storage check itself regularly, as `zpool scrub` does";

fn corruption_advice(MemberWords { client_url, dir_args, .. }: &MemberWords) -> String {
    format!(
        "run `ETCDCTL_COMMAND_TIMEOUT=10m ETCDCTL_ENDPOINTS={client_url} etcdctl defrag` first, which succeeds while the system's cache still has a good copy. \
    Otherwise replace the member, or stop it and run `etcdutl backup repair STORE --data-dir {dir_args}`. \
    Without a peer or a backup, stop it and run `etcdutl verify {dir_args}`, which prints the commands that keep the most data. Do not just restart it: it will not start"
    )
}

/// The running thread.
#[derive(Debug)]
pub(crate) struct ScrubHandle {
    stop: Sender<()>,
    thread: JoinHandle<bool>,
}

impl ScrubHandle {
    /// Returns whether the scrub knows of no corrupted page.
    pub(crate) fn stop(self) -> bool {
        drop(self.stop);
        self.thread.join().unwrap_or(false)
    }
}

/// Starts the thread. It takes the store from `requests`, which follows the snapshots.
pub(crate) fn start(
    shared: &Shared<'_>,
    requests: &Arc<PeerRequests>,
) -> Result<ScrubHandle, LaunchError> {
    let interval = shared.config.extra.scrub_interval();
    let now = shared.clock.monotonic();
    let mut thread = ScrubThread {
        scrubber: Scrubber::new(interval, now),
        progress: ProgressFile::scrub(shared.config),
        saved_at: now,
        has_seen_corruption: false,
        has_read_cache: false,
        logged_reasons: Vec::new(),
        heal_record: shared.self_heal.clone().filter(|record| !record.is_dry_run),
        advice: corruption_advice(&shared.config.words()),
        clock: shared.clock,
        metrics: ScrubMetrics::new(&shared.metrics),
    };
    thread.step(&requests.reader());
    let requests = Arc::clone(requests);
    let (stop, stopped) = mpsc::channel();
    let thread = start_thread("scrub", move || {
        thread.progress.load(|record| thread.scrubber.resume(record, now));
        while stopped.recv_timeout(Scrubber::PAUSE) == Err(RecvTimeoutError::Timeout) {
            thread.step(&requests.reader());
            if !interval.is_zero()
                && thread.clock.monotonic() >= thread.saved_at + Scrubber::delay(interval)
            {
                thread.save_progress();
            }
        }
        thread.save_progress();
        thread.scrubber.corrupted_page_count() == 0
    })?;
    Ok(ScrubHandle { stop, thread })
}

struct ScrubThread {
    scrubber: Scrubber,
    progress: ProgressFile,
    saved_at: Duration,
    /// [`mvcc::Reader::has_met_corruption`] at the last step.
    has_seen_corruption: bool,
    /// Whether a read since the end of the last pass may have come from a cache.
    has_read_cache: bool,
    /// Each reason for such reads is logged once.
    logged_reasons: Vec<Discriminant<CachedRead>>,
    /// Set with `--self-heal`.
    heal_record: Option<Arc<HealRecord>>,
    /// What to do about corruption without self-healing.
    advice: String,
    clock: OsClock,
    metrics: ScrubMetrics,
}

impl ScrubThread {
    fn save_progress(&mut self) {
        self.saved_at = self.clock.monotonic();
        match self.scrubber.progress() {
            Some(record) => self.progress.replace(&record),
            None => self.progress.remove(),
        }
    }

    fn step(&mut self, store: &mvcc::Reader) {
        let Self { scrubber, metrics, heal_record, clock, .. } = self;
        let has_seen_corruption = store.has_met_corruption();
        if !mem::replace(&mut self.has_seen_corruption, has_seen_corruption) && has_seen_corruption
        {
            scrubber.hurry();
        }
        scrubber.set_revision(store.current_revision());
        let bytes_before = scrubber.bytes();
        let passes_before = scrubber.passes();
        let corrupted_before = scrubber.corrupted_page_count();
        let file = store.backend().snapshot();
        let advice = if heal_record.is_some() { HEALING_ADVICE } else { &self.advice };
        let mut corrupted_pages = 0;
        let mut repaired_pages = 0;
        let on_corrupted_page = |page: &bolt::CorruptedPage| {
            corrupted_pages += 1;
            if corrupted_pages <= LOGGED_PAGES_MAX {
                let key_range = mvcc::describe_corrupted_page(page);
                error!(error = %page.damage, rows = key_range, advice, "scrub: found a damaged page");
            }
            // Without a good copy in the cache, this read makes self-healing query the other
            // members.
            if heal_record.is_some() {
                match file.repair_from_cache(page) {
                    Ok(is_repaired) => repaired_pages += u64::from(is_repaired),
                    Err(error) if corrupted_pages <= LOGGED_PAGES_MAX => {
                        warn!(%error, advice = self.advice.as_str(), "scrub: failed to mend a page");
                    }
                    Err(_) => {}
                }
            }
        };
        let mut changed_records = 0;
        let on_record = |key: &[u8], value: &[u8]| {
            let Some(rev) = store.verify_record(key, value) else { return };
            changed_records += 1;
            if changed_records <= LOGGED_PAGES_MAX {
                error!(
                    revision = rev.main,
                    advice = CHANGED_ADVICE,
                    "scrub: a record has changed since it was written, although its page is intact"
                );
            }
        };
        if let Some(reason) = scrubber.step(&file, clock.monotonic(), on_corrupted_page, on_record)
        {
            self.has_read_cache = true;
            metrics.reads_cache.set(1);
            let kind = mem::discriminant(&reason);
            if !self.logged_reasons.contains(&kind) {
                self.logged_reasons.push(kind);
                warn!(%reason, advice = CACHE_ADVICE, "scrub: may read a cache instead of the disk");
            }
        }
        if let Some(record) = heal_record.as_ref()
            && repaired_pages > 0
        {
            // The error may be that of a commit's pages, and the system reports it only once.
            if let Err(err) = file.sync_repairs() {
                fatal("scrub: failed to sync mended pages", &err);
            }
            record.repaired_pages.fetch_add(repaired_pages, Ordering::Relaxed);
            info!(
                pages = repaired_pages,
                "scrub: wrote damaged pages again from the system's cache"
            );
        }
        // Corruption that the scrub found itself must not speed it up.
        self.has_seen_corruption |= corrupted_pages > 0;
        if corrupted_before > 0 && scrubber.corrupted_page_count() == 0 {
            info!("scrub: the damaged pages are gone");
        }
        metrics.is_sealed.set(file.has_checksums().into());
        metrics.damaged_pages.set(scrubber.corrupted_page_count() as i64);
        metrics.read_bytes.inc_by(scrubber.bytes() - bytes_before);
        if scrubber.passes() > passes_before {
            metrics.reads_cache.set(mem::take(&mut self.has_read_cache).into());
            metrics.last_pass.set(clock.unix_time().as_secs().cast_signed());
        }
    }
}
