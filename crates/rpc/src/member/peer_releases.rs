//! The releases that the peers run. A server task queries them; requests read the results, and can
//! trigger a refresh.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use cluster::releases::{Condition, Verdict};
use cluster::{PeerRelease, Version};
use parking_lot::RwLock;
use tokio::sync::Notify;

/// The releases of the other members, by ID.
#[derive(Debug, Default)]
pub struct PeerReleases {
    known: RwLock<BTreeMap<u64, PeerRelease>>,
    /// The number of requested refreshes, and the number of those that are complete.
    wanted: AtomicU64,
    given: AtomicU64,
    has_nested_transactions: AtomicBool,
    changed: Notify,
    /// The same notification for failover detection.
    changed_for_lookout: Notify,
}

impl PeerReleases {
    /// What each member has last reported.
    #[must_use]
    pub fn known(&self) -> BTreeMap<u64, PeerRelease> {
        self.known.read().clone()
    }

    /// The ID and the release of an etcd member that is safe only as long as the cluster does not
    /// meet `condition`.
    pub(crate) fn first_depending_on(&self, condition: Condition) -> Option<(u64, Version)> {
        self.known.read().iter().find_map(|(id, release)| match *release {
            PeerRelease::Other(version) if Verdict::depends_on(version, condition) => {
                Some((*id, version))
            }
            _ => None,
        })
    }

    /// Whether this member has seen [`Condition::NestedTransactions`] since its start. Only the
    /// server calls this.
    #[doc(hidden)]
    #[must_use]
    pub fn has_nested_transactions(&self) -> bool {
        self.has_nested_transactions.load(Ordering::SeqCst)
    }

    /// Publishes [`PeerReleases::has_nested_transactions`]. Only the server calls this.
    #[doc(hidden)]
    pub fn note_nested_transaction(&self) {
        if !self.has_nested_transactions.swap(true, Ordering::SeqCst) {
            self.reevaluate();
        }
    }

    /// Triggers a new check of the releases, because the cluster's conditions have changed.
    pub(crate) fn reevaluate(&self) {
        self.changed.notify_one();
    }

    /// Triggers a new query of all members.
    pub(crate) fn renew(&self) {
        self.wanted.fetch_add(1, Ordering::SeqCst);
        self.notify();
    }

    /// The number of the last requested refresh, unless it is complete.
    #[must_use]
    pub fn pending_renewal(&self) -> Option<u64> {
        Some(self.wanted.load(Ordering::SeqCst))
            .filter(|wanted| *wanted > self.given.load(Ordering::SeqCst))
    }

    /// Publishes the responses. `renewal` was pending when the members were queried.
    pub fn publish(&self, releases: BTreeMap<u64, PeerRelease>, renewal: Option<u64>) {
        *self.known.write() = releases;
        self.given.fetch_max(renewal.unwrap_or(0), Ordering::SeqCst);
    }

    /// Wakes the tasks that query other members, because the members or the connections to them
    /// have changed.
    pub fn notify(&self) {
        self.changed.notify_one();
        self.changed_for_lookout.notify_one();
    }

    /// Waits until there may be a member to query.
    pub async fn notified(&self) {
        self.changed.notified().await;
    }

    /// Like [`PeerReleases::notified`], for the failover detection task. Only the server calls
    /// this.
    #[doc(hidden)]
    pub async fn members_changed(&self) {
        self.changed_for_lookout.notified().await;
    }
}
