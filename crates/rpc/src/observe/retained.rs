//! What the owner of a call keeps of its request until the call ends, for the hot spots and the
//! access log.

use std::ops::Range;

use api::service::Rpc;

use super::activity::RetainedRequest;
use super::{Observer, RetainedMessage, user_name};
use crate::call::users::Users;
use crate::call::{CallInfo, CallKey};
use crate::message::Frame;
use crate::transport::Remote;

/// What a call retains of its request.
#[derive(Debug)]
pub(crate) enum Retained {
    Request(RetainedRequest),
    /// Its location in the reactor, and its size in bytes.
    Location(RequestLocation, usize),
}

/// The location of a request while it waits for consensus. Hot spot tracking samples few requests,
/// so copying each would dominate its cost. The call's owner keeps the location instead, and
/// receives the request together with the outcome.
#[derive(Debug)]
pub(crate) enum RequestLocation {
    /// In the log entry of the proposal with this ID.
    Proposal(u64),
    /// In this part of the arena of the batch of reads with this ID.
    Reads(u64, Range<usize>),
}

/// The holder of the requests that wait for consensus.
pub(crate) trait WaitingRequests {
    /// The request at a location; `None` if it has been removed.
    fn request_at(&self, location: RequestLocation) -> Option<RetainedMessage>;
}

impl Retained {
    /// The request of a call that ends before the outcome.
    pub(super) fn resolve(self, waiting: &impl WaitingRequests) -> RetainedRequest {
        match self {
            Self::Request(request) => request,
            Self::Location(location, bytes) => {
                // The request is gone if the call has failed earlier in this iteration. The call
                // then counts without its key.
                let message = waiting.request_at(location).unwrap_or(RetainedMessage::copy_of(b""));
                RetainedRequest::counted(message, bytes)
            }
        }
    }
}

impl Observer {
    /// Keeps what is recorded of a client's request; `None` if nothing is.
    #[inline]
    pub(crate) fn retain(
        &mut self,
        call: &CallInfo,
        request: &[u8],
        users: &mut Users,
        waiting: &impl WaitingRequests,
    ) -> Option<Retained> {
        let request = self.activity.classify(call.rpc, request, &self.limits)?;
        let entry = match self.last_location.take() {
            Some((key, location @ RequestLocation::Proposal(_))) if key == call.key => {
                waiting.request_at(location)
            }
            _ => None,
        };
        let mut retained = self.activity.retain(call.rpc, request, entry);
        if retained.is_logged {
            // The request itself may remove its user, or turn authentication off.
            retained.user = user_name(users, call);
        }
        Some(Retained::Request(retained))
    }

    /// Like [`Observer::retain`], for a request that its handler has just queued. Only its location
    /// is kept if that is sufficient.
    #[inline]
    pub(crate) fn retain_queued(
        &mut self,
        call: &CallInfo,
        request: &[u8],
        users: &mut Users,
        waiting: &impl WaitingRequests,
    ) -> Option<Retained> {
        let location_suffices = |(key, location): &mut (CallKey, RequestLocation)| {
            let is_write = matches!(location, RequestLocation::Proposal(_));
            *key == call.key && self.activity.only_counts(is_write, &self.limits)
        };
        match self.last_location.take_if(location_suffices) {
            Some((_, location)) => Some(Retained::Location(location, request.len())),
            None => self.retain(call, request, users, waiting),
        }
    }

    /// Keeps a request that is a step of a call with the method `parent_rpc`, if the access log
    /// wants it.
    pub(crate) fn retain_step(
        &mut self,
        call: &CallInfo,
        request: &[u8],
        parent_rpc: Rpc,
        users: &mut Users,
    ) -> Option<Retained> {
        let mut retained = self.activity.retain_step(call.rpc, request, parent_rpc)?;
        retained.user = user_name(users, call);
        Some(Retained::Request(retained))
    }

    /// Records a request that its handler has served at once, so that nothing needs to be kept.
    #[inline]
    pub(crate) fn record_immediate(
        &mut self,
        call: &CallInfo,
        remote: &Remote,
        request: &[u8],
        response: &Frame,
        users: &mut Users,
    ) {
        if let Some(request) = self.activity.classify(call.rpc, request, &self.limits) {
            self.record_response(call, remote, request, response, users);
        }
    }

    /// Records where a call's request waits, until its owner asks what to keep.
    #[inline]
    pub(super) fn record_location(&mut self, call: &CallInfo, location: RequestLocation) {
        if self.activity.is_enabled(&self.limits) {
            self.last_location = Some((call.key, location));
        }
    }
}
