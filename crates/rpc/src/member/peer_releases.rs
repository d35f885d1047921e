//! The releases that the peers run. A server task queries them; requests read the results, and can
//! trigger a refresh.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use cluster::releases::{Compatibility, Condition};
use cluster::{PeerRelease, Version};
use parking_lot::RwLock;
use tokio::sync::Notify;

/// The releases of the other members, by ID.
#[derive(Debug, Default)]
pub struct PeerReleases {
    releases: RwLock<BTreeMap<u64, PeerRelease>>,
    /// The number of requested refreshes, and the number of those that are complete.
    requested_refreshes: AtomicU64,
    completed_refreshes: AtomicU64,
    has_nested_transactions: AtomicBool,
    changed: Notify,
    /// The same notification for failover detection.
    changed_for_failover: Notify,
}

impl PeerReleases {
    /// What each member has last reported.
    #[must_use]
    pub fn known(&self) -> BTreeMap<u64, PeerRelease> {
        self.releases.read().clone()
    }

    /// The ID and the release of an etcd member that is safe only as long as the cluster does not
    /// meet `condition`.
    pub(crate) fn first_peer_affected_by(&self, condition: Condition) -> Option<(u64, Version)> {
        self.releases.read().iter().find_map(|(id, release)| match *release {
            PeerRelease::Other(version) if Compatibility::depends_on(version, condition) => {
                Some((*id, version))
            }
            _ => None,
        })
    }

    /// Whether this member has seen [`Condition::NestedTransactions`] since its start.
    #[must_use]
    pub fn has_nested_transactions(&self) -> bool {
        self.has_nested_transactions.load(Ordering::SeqCst)
    }

    /// Publishes [`PeerReleases::has_nested_transactions`].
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
    pub(crate) fn request_refresh(&self) {
        self.requested_refreshes.fetch_add(1, Ordering::SeqCst);
        self.notify();
    }

    /// The number of the last requested refresh, unless it is complete.
    #[must_use]
    pub fn pending_renewal(&self) -> Option<u64> {
        let requested = self.requested_refreshes.load(Ordering::SeqCst);
        if requested > self.completed_refreshes.load(Ordering::SeqCst) {
            Some(requested)
        } else {
            None
        }
    }

    /// Publishes the responses. `refresh` was pending when the members were queried.
    pub fn publish(&self, releases: BTreeMap<u64, PeerRelease>, refresh: Option<u64>) {
        *self.releases.write() = releases;
        self.completed_refreshes.fetch_max(refresh.unwrap_or(0), Ordering::SeqCst);
    }

    /// Wakes the tasks that query other members, because the members or the connections to them
    /// have changed.
    pub fn notify(&self) {
        self.changed.notify_one();
        self.changed_for_failover.notify_one();
    }

    /// Waits until there may be a member to query.
    pub async fn notified(&self) {
        self.changed.notified().await;
    }

    /// Like [`PeerReleases::notified`], for the failover detection task.
    pub async fn members_changed(&self) {
        self.changed_for_failover.notified().await;
    }
}
