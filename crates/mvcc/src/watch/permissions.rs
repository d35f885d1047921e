//! Cancels the watchers whose users may no longer read their keys.
//!
//! DIFF(etcd): etcd checks the permission only when a watcher is created.

use auth::Access;

use super::group::Keys;
use super::interval::End;
use super::watcher::{SyncState, WatcherKey};
use super::{Hub, Kind, Response};

impl Hub {
    /// Whether users or roles have changed since [`Hub::set_users`]. Until it is called again, no
    /// watcher catches up, since the store may have events from after the change.
    #[must_use]
    pub fn needs_users(&self) -> bool {
        !self.users.is_latest()
    }

    /// Updates the users and roles, and cancels the watchers that they do not permit. Call it
    /// before [`Hub::notify`] gets the events that follow a change.
    pub fn set_users(&mut self, users: &auth::Reader, out: &mut Vec<Response>) {
        let state = |users: &auth::Reader| (users.is_enabled(), users.revision());
        let has_changed = state(users) != state(&self.users);
        self.users = users.clone();
        if has_changed && users.is_enabled() {
            let watchers: Vec<WatcherKey> = self.watchers.iter().map(|(key, _)| key).collect();
            for watcher in watchers {
                self.cancel_unless_permitted(watcher, out);
            }
        }
    }

    pub(super) fn cancel_unless_permitted(&mut self, key: WatcherKey, out: &mut Vec<Response>) {
        let watcher = &self.watchers[key];
        let Some(user) = &watcher.user else { return };
        if watcher.state == SyncState::Compacted {
            return;
        }
        let (first, range_end): (&[u8], &[u8]) = match &watcher.keys {
            Keys::Single(key) => (key, b""),
            Keys::Range(first, End::Unbounded) => (first, b"\0"),
            Keys::Range(first, End::Before(end)) => (first, end),
        };
        // The age of the user's token does not matter: a watch outlives its token.
        let checks = self.users.checks(user, self.users.revision());
        let Err(error) = checks.keys(Access::Read, first, range_end) else { return };
        self.cancel_watcher(key, Kind::Denied(error), out);
    }
}
