//! Clients' lease requests, and the checks of the responses.

use auth::Access;
use replica::LeaseResponse;
use replica::relay::Request;

use super::bulk::BULK_CLIENT;
use super::request::Op;
use crate::plan::SECOND;
use crate::rbac;
use crate::world::World;

/// How long the client of a scenario waits for a response.
const SCENARIO_TIMEOUT: u64 = 10 * SECOND;

impl World {
    /// Lets the client of a scenario request a lease.
    pub(crate) fn send_grant(&mut self, node: usize, lease: i64, ttl: i64) {
        self.send_extra_request(BULK_CLIENT, node, &Op::Grant { lease, ttl }, SCENARIO_TIMEOUT);
    }

    /// Lets the client of a scenario renew a lease.
    pub(crate) fn send_keep_alive(&mut self, node: usize, lease: i64) {
        self.send_extra_request(BULK_CLIENT, node, &Op::KeepAlive(lease), SCENARIO_TIMEOUT);
    }

    /// Checks the user's permissions against what the member has applied, and passes the keep-alive
    /// to its relay.
    pub(super) fn keep_alive(&mut self, node: usize, request_id: u64, caller: &str, lease: i64) {
        let Some(process) = &mut self.nodes[node].process else { return };
        let identity = rbac::identity(process, caller);
        let applier = &process.applier;
        let leases = applier.leases();
        let permitted =
            apply::check_lease(applier.auth(), &identity, &leases.table(), lease, Access::Write);
        let expected = self.observer.expected_keep_alive(applier, &identity, lease);
        self.observer.check_authorisation(process.id, None, expected, Some(permitted));
        if permitted.is_ok() {
            self.relay_request(node, request_id, Request::Renew(lease));
        } else if let Some(pending) = self.take_pending(node, request_id) {
            self.clients.failed += 1;
            self.schedule_next_request(&pending);
        }
    }

    pub(crate) fn handle_lease_response(
        &mut self,
        node: usize,
        request_id: u64,
        response: &LeaseResponse,
    ) {
        let Some(pending) = self.take_pending(node, request_id) else { return };
        self.trace.log(self.now, || {
            format!("c{} gets the response to {request_id:x}: {response:?}", pending.client)
        });
        let (Op::KeepAlive(id) | Op::TimeToLive(id)) = pending.op else {
            unreachable!("only questions about leases are relayed")
        };
        self.record_served(&pending);
        let revoked_at = self.observer.revoked.get(&id).map(|revoked| revoked.at);
        match response {
            LeaseResponse::Alive { .. } => {
                self.clients.completed += 1;
                if revoked_at.is_some_and(|at| at < pending.started_at) {
                    self.observer.violation(format!("lease {id} was renewed after it was revoked"));
                }
                let lease = self.clients.leases.get_mut(&id).expect("the lease is known");
                if pending.op == Op::KeepAlive(id) {
                    lease.keep_alive_times.push(pending.started_at);
                }
            }
            LeaseResponse::NotFound if revoked_at.is_none() => {
                self.observer.violation(format!("lease {id} was not found before it was revoked"));
            }
            _ => self.clients.failed += 1,
        }
        self.schedule_next_request(&pending);
    }
}
