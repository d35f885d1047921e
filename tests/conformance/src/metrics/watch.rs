//! Reads the metrics of all running members repeatedly, so that values which rise and fall within a
//! chapter are seen, too.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use harness::server::http_page;

use super::scrape::{About, Scrape};

/// The interval between two rounds of reading.
const PAUSE: Duration = Duration::from_millis(25);
/// The timeout for a scrape, so that a suspended member does not hold up the others.
const TIMEOUT: Duration = Duration::from_millis(300);
/// The same at the end of a chapter, when no member is suspended, and a missed change would count
/// for the next chapter.
const FINAL_TIMEOUT: Duration = Duration::from_secs(20);

/// What was seen so far.
#[derive(Debug, Default)]
struct Seen {
    /// The last scrape of each running member, by port.
    last: BTreeMap<u16, Scrape>,
    families: BTreeMap<String, About>,
    /// The samples that have changed since the chapter began.
    changed: BTreeSet<String>,
}

/// The thread that reads the metrics. It ends when this is dropped.
#[derive(Debug)]
pub(super) struct Watch {
    seen: Arc<Mutex<Seen>>,
    is_over: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Watch {
    pub(super) fn start() -> Self {
        let seen = Arc::default();
        let is_over = Arc::new(AtomicBool::new(false));
        let thread = {
            let seen = Arc::clone(&seen);
            let is_over = Arc::clone(&is_over);
            thread::spawn(move || {
                while !is_over.load(Ordering::Relaxed) {
                    look(&seen, TIMEOUT);
                    thread::sleep(PAUSE);
                }
            })
        };
        Self { seen, is_over, thread: Some(thread) }
    }

    /// Adds a member that has started. Its metrics begin at 0.
    pub(super) fn add(&self, port: u16) {
        lock(&self.seen).last.insert(port, Scrape::default());
    }

    /// Removes a member that is about to end.
    pub(super) fn remove(&self, port: u16) {
        lock(&self.seen).last.remove(&port);
    }

    /// The last known value of a sample of the member at `port`.
    pub(super) fn value(&self, port: u16, sample: &str) -> Option<f64> {
        lock(&self.seen).last.get(&port)?.samples.get(sample).copied()
    }

    /// Whether the member at `port` has a sample of this name with a value above 0, whatever its
    /// labels.
    pub(super) fn has(&self, port: u16, name: &str) -> bool {
        let seen = lock(&self.seen);
        let Some(scrape) = seen.last.get(&port) else { return false };
        let mut samples = scrape.samples.iter();
        samples.any(|(sample, value)| sample.split('{').next() == Some(name) && *value > 0.0)
    }

    /// Reads the metrics of all members now.
    pub(super) fn refresh(&self) {
        look(&self.seen, TIMEOUT);
    }

    /// The samples that have changed since the last call.
    pub(super) fn take_changed(&self) -> BTreeSet<String> {
        look(&self.seen, FINAL_TIMEOUT);
        std::mem::take(&mut lock(&self.seen).changed)
    }

    /// The descriptions of all metrics seen so far.
    pub(super) fn families(&self) -> BTreeMap<String, About> {
        lock(&self.seen).families.clone()
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            // The thread can only panic at a failed assertion, which was printed then.
            let _ = thread.join();
        }
    }
}

fn lock(seen: &Mutex<Seen>) -> MutexGuard<'_, Seen> {
    seen.lock().unwrap_or_else(PoisonError::into_inner)
}

fn look(seen: &Mutex<Seen>, timeout: Duration) {
    let ports: Vec<u16> = lock(seen).last.keys().copied().collect();
    for port in ports {
        // A member that is down or suspended has no metrics.
        let Ok(now) = scrape(port, timeout) else { continue };
        let mut seen = lock(seen);
        let Some(last) = seen.last.get_mut(&port) else { continue };
        let before = std::mem::replace(last, now.clone());
        seen.changed.extend(now.changed_since(&before).map(str::to_owned));
        seen.families.extend(now.families);
    }
}

fn scrape(port: u16, timeout: Duration) -> Result<Scrape, String> {
    Scrape::parse(&http_page(port, "/metrics", timeout).map_err(|err| err.to_string())?)
}
