//! State that a member's threads record for self-healing.

use std::sync::atomic::AtomicU64;

use apply::Applier;
use audit::History;
use parking_lot::Mutex;
use replica::Replica;
use tokio::sync::Notify;

/// The state that the `audit` thread shares with apply, the scrub and the transport.
#[derive(Debug)]
pub(crate) struct HealRecord {
    pub(crate) is_dry_run: bool,
    /// Apply records each entry here before it applies it.
    pub(crate) history: Mutex<History>,
    /// The member whose message was last rejected because of its history; 0 once the thread
    /// `audit` has seen that.
    pub(crate) rejected_peer: AtomicU64,
    /// The repaired pages that the thread `audit` has not counted yet.
    pub(crate) repaired_pages: AtomicU64,
    /// Notified when another member says that this one was removed.
    pub(crate) removed: Notify,
}

impl HealRecord {
    pub(crate) fn new(history: History, is_dry_run: bool) -> Self {
        Self {
            is_dry_run,
            history: Mutex::new(history),
            rejected_peer: AtomicU64::new(0),
            repaired_pages: AtomicU64::new(0),
            removed: Notify::new(),
        }
    }

    /// Records in the history where the restored member starts. No thread may have started yet.
    pub(crate) fn start_at(&self, applier: &Applier, replica: &Replica) {
        let mut history = self.history.lock();
        history.start_at(applier.applied(), applier.reader().current_revision());
        history.set_term_start(replica.term_start());
    }
}
