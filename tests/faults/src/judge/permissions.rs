//! Checks that a user's access ends when its revocation is acknowledged, and not before.
//!
//! Only the order of events counts, so a slow machine causes no violation.

use super::Checker;
use crate::history::permissions::{Action, UserEvent, UserRecord, WatchEnd, put_key, secret_key};

/// When a revocation was acknowledged, and the first revision that is secret from the user.
#[derive(Clone, Copy)]
struct Revocation {
    end: u64,
    revision: i64,
}

impl Checker<'_> {
    pub(super) fn check_permissions(&mut self) {
        for record in &self.history.users {
            if let Err(reason) = self.check_record(record) {
                self.report(format!("{reason}: user {record}"));
            }
        }
    }

    fn revocation(&self, user: &str) -> Option<Revocation> {
        self.history.users.iter().find_map(|record| match record.event {
            UserEvent::Revoked { end, revision } if record.user == user => {
                Some(Revocation { end, revision })
            }
            _ => None,
        })
    }

    fn check_record(&self, UserRecord { user, event }: &UserRecord) -> Result<(), String> {
        match (event, self.revocation(user)) {
            (&UserEvent::Call { member, begin, action, accepted }, Some(revocation))
                if begin > revocation.end =>
            {
                let is_applied = || self.rows.contains_key(put_key(user, member, begin).as_str());
                let offence = match (action, accepted) {
                    // A member that lags may still serve what the user was allowed to read.
                    (Action::Peek | Action::Watch, _) if accepted < Some(revocation.revision) => {
                        return Ok(());
                    }
                    (Action::Peek | Action::Watch, _) => "reads newer data",
                    (_, Some(_)) => "is accepted",
                    (Action::Put, None) if is_applied() => "is applied",
                    (_, None) => return Ok(()),
                };
                Err(format!("a call {offence} after the revocation at {}", revocation.end))
            }
            (UserEvent::Watched { end, revisions, .. }, revocation) => {
                self.check_events(user, *end, revisions, revocation)
            }
            _ => Ok(()),
        }
    }

    /// A watcher gets the permitted events in order, and is cancelled at the first forbidden one.
    fn check_events(
        &self,
        user: &str,
        end: WatchEnd,
        received: &[i64],
        revocation: Option<Revocation>,
    ) -> Result<(), String> {
        let is_forbidden = |revision: &i64| revocation.is_some_and(|at| *revision >= at.revision);
        let changes = self.rows.get(secret_key(user).as_str()).into_iter().flatten();
        let (forbidden, permitted): (Vec<i64>, Vec<i64>) =
            changes.map(|change| change.revision).partition(is_forbidden);
        if received.iter().any(is_forbidden) {
            return Err("a watcher gets a forbidden event".to_owned());
        }
        let is_complete = end == WatchEnd::Broken || received.len() == permitted.len();
        if !permitted.starts_with(received) || !is_complete {
            return Err(format!("a watcher does not get the permitted events {permitted:?}"));
        }
        match (end, forbidden.first()) {
            (WatchEnd::Canceled, None) => {
                Err("a watcher ends without a forbidden event".to_owned())
            }
            (WatchEnd::Open, Some(first)) => Err(format!("a watcher stays open after {first}")),
            _ => Ok(()),
        }
    }
}
