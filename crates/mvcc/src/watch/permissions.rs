//! Cancels a watcher at the first event that its user may not read. A permission that is revoked
//! and granted again between two events therefore ends no watcher. One that was created with a
//! token may read nothing more once its user is deleted or has a new password.
//!
//! DIFF(etcd): etcd checks the permission only when a watcher is created.

use std::sync::Arc;

use auth::{Access, Identity};

use super::group::Keys;
use super::interval::End;
use super::watcher::{Watcher, WatcherKey};
use super::{Hub, Kind, Response};
use crate::Event;
use crate::record::decode;

impl Hub {
    /// Whether users or roles have changed since [`Hub::set_users`]. Until it is called again, no
    /// watcher catches up, since the store may have events from after the change.
    #[must_use]
    pub fn needs_users(&self) -> bool {
        !self.users.is_latest()
    }

    /// Updates the users and roles. Call it before [`Hub::notify`] gets the events that follow a
    /// change.
    pub fn set_users(&mut self, users: &auth::Reader) {
        let earlier = std::mem::replace(&mut self.users, users.clone());
        if users.epoch() == earlier.epoch() {
            return;
        }
        for (_, watcher) in &mut self.watchers {
            watcher.check_permission(users);
        }
    }

    /// As [`Hub::respond_events`], for a restricted watcher. If an event is forbidden, the watcher
    /// gets only the revisions before it, and is cancelled.
    #[cold]
    pub(super) fn respond_permitted_events(
        &mut self,
        key: WatcherKey,
        revision: i64,
        events: Arc<Vec<Event>>,
        out: &mut Vec<Response>,
    ) -> bool {
        let user = self.watchers[key].user.as_ref().map_or("", |user| &user.name);
        let checks = self.users.checks(user, self.users.revision());
        let denial = |event: &Event| {
            let error = checks.keys(Access::Read, event.key(), &[]).err()?;
            Some((error, revision_of(event)))
        };
        let Some((error, forbidden_revision)) = events.iter().find_map(denial) else {
            self.send_events(key, revision, events, out);
            return true;
        };
        let count = events.partition_point(|event| revision_of(event) < forbidden_revision);
        if count > 0 {
            self.send_events(key, forbidden_revision - 1, Arc::new(events[..count].to_vec()), out);
        }
        self.cancel_watcher(key, Kind::Denied(error), out);
        false
    }
}

impl Watcher {
    /// Records whether the user lacks the permission for some of the watched keys.
    pub(super) fn check_permission(&mut self, users: &auth::Reader) {
        let Some(user) = &mut self.user else { return };
        if users.is_revoked(user) {
            *user = Identity::default();
        }
        let (first, range_end): (&[u8], &[u8]) = match &self.keys {
            Keys::Single(key) => (key, b""),
            Keys::Range(first, End::Unbounded) => (first, b"\0"),
            Keys::Range(first, End::Before(end)) => (first, end),
        };
        // A watcher outlives the expiry of its token, and changes of other users and of roles.
        let checks = users.checks(&user.name, users.revision());
        self.is_restricted = checks.keys(Access::Read, first, range_end).is_err();
    }
}

fn revision_of(event: &Event) -> i64 {
    decode(&event.kv).map_or(0, |kv| kv.mod_revision)
}
