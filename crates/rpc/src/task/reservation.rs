//! Memory reservations of tasks that serve HTTP clients. A task reports its usage to the reactor,
//! which applies the same limits as for gRPC, and revokes the reservation if they are exceeded.

use std::sync::Arc;

use api::{Code, Status};
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};

use crate::task::TaskMessage;

/// The status of a request that is ended because incomplete requests hold too much memory.
pub(crate) const TOO_MANY_INCOMPLETE: Status =
    Status::fixed(Code::ResourceExhausted, "too many incomplete requests");

/// What the memory of a reservation is used for. This decides which limit applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// A request that has not arrived in full, or is queued.
    Request,
    /// Buffers that a connection keeps from requests that are complete. They share the limit of
    /// incomplete requests.
    Buffer,
    /// A response that the client has not read.
    Response,
}

/// A number of bytes that count in the reactor's load until the last clone is dropped.
#[derive(Clone, Debug)]
pub(crate) struct TaskReservation(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    purpose: Purpose,
    /// A reservation of at most this size is not reported, so that ordinary requests cost the
    /// reactor no messages.
    uncounted_bytes: usize,
    bytes: Mutex<usize>,
    handle: RevokeHandle,
    to_reactor: mpsc::UnboundedSender<TaskMessage>,
}

/// The new size of a reservation, for the reactor.
#[derive(Debug)]
pub(crate) struct ReservationUpdate {
    pub(crate) purpose: Purpose,
    pub(crate) bytes: usize,
    pub(crate) handle: RevokeHandle,
}

/// Lets the reactor tell a task to free the memory of its reservation.
#[derive(Clone, Debug, Default)]
pub(crate) struct RevokeHandle(Arc<watch::Sender<bool>>);

impl RevokeHandle {
    /// A number that no other reservation has while this value exists.
    pub(crate) fn id(&self) -> usize {
        Arc::as_ptr(&self.0).addr()
    }

    pub(crate) fn revoke(&self) {
        self.0.send_replace(true);
    }

    pub(crate) fn is_revoked(&self) -> bool {
        *self.0.borrow()
    }
}

impl TaskReservation {
    pub(crate) fn new(
        purpose: Purpose,
        uncounted_bytes: usize,
        to_reactor: &mpsc::UnboundedSender<TaskMessage>,
    ) -> Self {
        Self(Arc::new(Inner {
            purpose,
            uncounted_bytes,
            bytes: Mutex::default(),
            handle: RevokeHandle::default(),
            to_reactor: to_reactor.clone(),
        }))
    }

    pub(crate) fn add(&self, bytes: usize) {
        self.update(|current| current.saturating_add(bytes));
    }

    pub(crate) fn release(&self, bytes: usize) {
        self.update(|current| current.saturating_sub(bytes));
    }

    /// Replaces the size with what `change` makes of it.
    pub(crate) fn update(&self, change: impl FnOnce(usize) -> usize) {
        self.0.update(change);
    }

    /// Whether the reactor has revoked the reservation. Its memory must then be freed without
    /// waiting for the client.
    pub(crate) fn is_revoked(&self) -> bool {
        self.0.handle.is_revoked()
    }

    /// Waits until the reactor revokes the reservation.
    pub(crate) async fn revoked(&self) {
        // This cannot fail, because `self` has the sender.
        let _ = self.0.handle.0.subscribe().wait_for(|is_revoked| *is_revoked).await;
    }

    /// Runs `work`; `None` if the reservation is revoked first.
    pub(crate) async fn unless_revoked<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.revoked() => None,
            result = work => Some(result),
        }
    }
}

impl Inner {
    fn update(&self, change: impl FnOnce(usize) -> usize) {
        let counted = |bytes| if bytes > self.uncounted_bytes { bytes } else { 0 };
        let mut current = self.bytes.lock();
        let previous = counted(*current);
        *current = change(*current);
        let bytes = counted(*current);
        if bytes != previous {
            let message =
                ReservationUpdate { purpose: self.purpose, bytes, handle: self.handle.clone() };
            // If the reactor is gone, there is no load to count.
            let _ = self.to_reactor.send(TaskMessage::TaskReservation(message));
        }
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.update(|_| 0);
    }
}
