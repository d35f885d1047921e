//! Reads the metrics of all running members repeatedly, so that values which rise and fall within a
//! phase are seen, too.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use harness::server::http_page;
use parking_lot::Mutex;

use super::scrape::{Metadata, Scrape};

/// The interval between two rounds of reading.
const SCRAPE_INTERVAL: Duration = Duration::from_millis(25);
/// The timeout for a scrape, so that a suspended member does not hold up the others.
const SCRAPE_TIMEOUT: Duration = Duration::from_millis(300);
/// The same at the end of a phase, when no member is suspended, and a missed change would count
/// for the next phase.
const FINAL_TIMEOUT: Duration = Duration::from_secs(20);

/// What was seen so far.
#[derive(Debug, Default)]
struct State {
    /// The last scrape of each running member, by port.
    last: BTreeMap<u16, Scrape>,
    families: BTreeMap<String, Metadata>,
    /// The samples that have changed since the phase began.
    changed: BTreeSet<String>,
}

/// The thread that reads the metrics. It ends when this is dropped.
#[derive(Debug)]
pub(super) struct Scraper {
    state: Arc<Mutex<State>>,
    should_stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Scraper {
    pub(super) fn start() -> Self {
        let state = Arc::default();
        let should_stop = Arc::new(AtomicBool::new(false));
        let thread = {
            let state = Arc::clone(&state);
            let should_stop = Arc::clone(&should_stop);
            thread::spawn(move || {
                while !should_stop.load(Ordering::Relaxed) {
                    scrape_all(&state, SCRAPE_TIMEOUT);
                    thread::sleep(SCRAPE_INTERVAL);
                }
            })
        };
        Self { state, should_stop, thread: Some(thread) }
    }

    /// Adds a member that has started. Its metrics begin at 0.
    pub(super) fn add(&self, port: u16) {
        self.state.lock().last.insert(port, Scrape::default());
    }

    /// Removes a member that is about to end.
    pub(super) fn remove(&self, port: u16) {
        self.state.lock().last.remove(&port);
    }

    /// The last known value of a sample of the member at `port`.
    pub(super) fn value(&self, port: u16, sample: &str) -> Option<f64> {
        self.state.lock().last.get(&port)?.samples.get(sample).copied()
    }

    /// Whether the member at `port` has a sample of this name with a value above 0, whatever its
    /// labels.
    pub(super) fn has(&self, port: u16, name: &str) -> bool {
        let state = self.state.lock();
        let Some(scrape) = state.last.get(&port) else { return false };
        let mut samples = scrape.samples.iter();
        samples.any(|(sample, value)| sample.split('{').next() == Some(name) && *value > 0.0)
    }

    /// Reads the metrics of all members now.
    pub(super) fn refresh(&self) {
        scrape_all(&self.state, SCRAPE_TIMEOUT);
    }

    /// The samples that have changed since the last call.
    pub(super) fn take_changed(&self) -> BTreeSet<String> {
        scrape_all(&self.state, FINAL_TIMEOUT);
        std::mem::take(&mut self.state.lock().changed)
    }

    /// The descriptions of all metrics seen so far.
    pub(super) fn families(&self) -> BTreeMap<String, Metadata> {
        self.state.lock().families.clone()
    }
}

impl Drop for Scraper {
    fn drop(&mut self) {
        self.should_stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            // The thread can only panic at a failed assertion, which was printed then.
            let _ = thread.join();
        }
    }
}

fn scrape_all(state: &Mutex<State>, timeout: Duration) {
    let ports: Vec<u16> = state.lock().last.keys().copied().collect();
    for port in ports {
        // A member that is down or suspended has no metrics.
        let Ok(now) = scrape(port, timeout) else { continue };
        let mut state = state.lock();
        let Some(last) = state.last.get_mut(&port) else { continue };
        let before = std::mem::replace(last, now.clone());
        state.changed.extend(now.changed_since(&before).map(str::to_owned));
        state.families.extend(now.families);
    }
}

fn scrape(port: u16, timeout: Duration) -> Result<Scrape, String> {
    Scrape::parse(&http_page(port, "/metrics", timeout).map_err(|err| err.to_string())?)
}
