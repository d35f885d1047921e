//! Deadlines and retries of writes, by the rules that clientv3 has for a put.

use std::time::Duration;

use api::{Code, Error};

use super::PendingRequest;
use super::bulk::BULK_CLIENT;
use crate::request_id::{self, CLIENT_REACTOR};
use crate::world::{Action, World};

impl World {
    /// The deadline that a member derives from a request's timeout. It passes before the client
    /// gives up if the member's clock is fast or jumps. Bulk clients send no timeout, so that the
    /// member's own timeout applies.
    pub(super) fn deadline_at_member(&self, pending: &PendingRequest) -> Option<Duration> {
        if pending.client >= BULK_CLIENT {
            return None;
        }
        let timeout = Duration::from_nanos(pending.deadline.saturating_sub(self.now));
        Some(self.clock(pending.node) + timeout)
    }

    /// Sends a write again as a new request, if clientv3 would do so after this error. Returns
    /// whether it was sent.
    pub(crate) fn retry(&mut self, node: usize, id: u64, error: Error) -> bool {
        let Some(pending) = self.clients.pending.get(&id) else { return false };
        let is_context_error = matches!(error.code(), Code::Canceled | Code::DeadlineExceeded);
        let needs_token = !pending.caller.is_empty()
            && matches!(error, Error::UserEmpty | Error::InvalidAuthToken | Error::AuthOldRevision);
        if pending.deadline <= self.now || !(is_context_error || needs_token) {
            return false;
        }
        let Some(pending) = self.take_pending(node, id) else { return false };
        // An entry with an outdated token is committed, and the observer checks that it changes
        // nothing.
        if is_context_error {
            self.clients.rejected_writes.push(id);
        }
        let next =
            request_id::new(request_id::member_of(id), CLIENT_REACTOR, self.clients.next_number());
        self.count_event("retried write");
        self.trace
            .log(self.now, || format!("c{} retries {id:x} as {next:x}: {error:?}", pending.client));
        self.clients.pending.insert(next, pending.clone());
        self.after(pending.deadline - self.now, Action::Timeout(next));
        self.send_request(node, next, pending.caller, &pending.op);
        true
    }
}
