//! Renewals of leases, as the front door and the peer port pass them to the leader.

use auth::Access;
use replica::{Event, LeaseAnswer, LeaseQuestion};

use super::request::Op;
use crate::users;
use crate::world::World;

impl World {
    /// A member that takes itself for the leader. It may have been replaced.
    pub(super) fn some_leader(&mut self) -> Option<usize> {
        let mut sites = self.serving();
        sites.retain(|&site| {
            let process = self.sites[site].process.as_ref();
            process.is_some_and(|process| process.leadership.leader == process.id)
        });
        (!sites.is_empty()).then(|| *self.clients.rng.pick(&sites))
    }

    /// Checks the user's permissions against what the member has applied, and passes the renewal to consensus.
    pub(super) fn renew(&mut self, site: usize, call: u64, caller: &str, lease: i64) {
        let Some(process) = &mut self.sites[site].process else { return };
        let identity = users::identity(process, caller);
        let applier = &process.applier;
        let leases = applier.leases();
        let permitted =
            apply::check_lease(applier.auth(), &identity, &leases.table(), lease, Access::Write);
        let expected = self.observer.expected_renewal(applier, &identity, lease);
        self.observer.judge(process.id, None, expected, Some(permitted));
        if permitted.is_ok() {
            process.send(Event::Lease { token: call, question: LeaseQuestion::Renew(lease) });
            self.schedule(site);
        } else if let Some(pending) = self.take(site, call) {
            self.clients.failed += 1;
            self.next_turn(&pending);
        }
    }

    pub(super) fn handle_lease_answer(&mut self, site: usize, call: u64, answer: &LeaseAnswer) {
        let Some(pending) = self.take(site, call) else { return };
        self.trace.say(self.now, || {
            format!("c{} gets the response to {call:x}: {answer:?}", pending.client)
        });
        let Op::KeepAlive(id) = pending.op else { unreachable!("clients only ask for renewals") };
        let revoked_at = self.observer.revoked.get(&id).map(|revoked| revoked.at);
        match answer {
            LeaseAnswer::Alive { .. } => {
                self.clients.answered += 1;
                if revoked_at.is_some_and(|at| at < pending.begin) {
                    self.observer.violation(format!("lease {id} was renewed after it was revoked"));
                }
                let lease = self.clients.leases.get_mut(&id).expect("renewals are of known leases");
                lease.renewed.push(pending.begin);
            }
            LeaseAnswer::NotFound if revoked_at.is_none() => {
                self.observer.violation(format!("lease {id} was not found before it was revoked"));
            }
            _ => self.clients.failed += 1,
        }
        self.next_turn(&pending);
    }
}
