//! Checks that a leader never expires a lease within one TTL of receiving a keep-alive in its
//! term, whether or not it responded.

use std::collections::BTreeMap;
use std::time::Duration;

use api::internal::InternalRequestRef;
use apply::LeaseChange;
use replica::{Effect, Event, LeaseRequest};

use super::Process;
use crate::observer::Observer;
use crate::request_id::{self, SERVER_REACTOR};

/// When the last keep-alive of each lease has reached the consensus stage, on the member's own
/// clock.
#[derive(Debug, Default)]
pub(super) struct KeepAlives {
    received_at: BTreeMap<i64, Duration>,
}

impl KeepAlives {
    pub(super) fn record(&mut self, event: &Event, now: Duration) {
        if let Event::Lease { question: LeaseRequest::Renew(id), .. } = event {
            self.received_at.insert(*id, now);
        }
    }

    /// Forgets the keep-alives, because the leader or the term has changed. From now on only the
    /// acknowledged ones count, which the clients check.
    pub(super) fn clear(&mut self) {
        self.received_at.clear();
    }
}

impl Process {
    /// Checks the effects of [`replica::Replica::keep_leases`], which hold the revocations of
    /// expired leases.
    pub(super) fn check_expiries(
        &self,
        effects: &[Effect],
        now: Duration,
        observer: &mut Observer,
    ) {
        let entries = effects.iter().flat_map(|effect| match effect {
            Effect::Persist(persist) => &persist.entries[..],
            _ => &[],
        });
        for entry in entries {
            let Some((LeaseChange::Revoke, ids)) = LeaseChange::of(entry) else { continue };
            let id = ids[0];
            let request = InternalRequestRef::decode(&entry.data).map_or(0, |request| request.id);
            if request_id::reactor_of(request) == SERVER_REACTOR
                && let Some(lease) = self.applier.leases().table().get(id)
                && let Some(&renewed_at) = self.keep_alives.received_at.get(&id)
                && now < renewed_at + Duration::from_secs(lease.ttl.cast_unsigned())
            {
                let after = now - renewed_at;
                let ttl = lease.ttl;
                observer.violation(format!(
                    "{:x} ends lease {id} of {ttl} s, although a renewal has reached it {after:?} ago",
                    self.id
                ));
            }
        }
    }
}
