//! What the owner of a call keeps of its request until the call ends, for the hot spots and the
//! access log.

use std::ops::Range;

use api::service::Rpc;

use super::activity::KeptRequest;
use super::{KeptMessage, Observer, user_name};
use crate::call::users::Users;
use crate::call::{CallInfo, CallKey};
use crate::message::Frame;
use crate::transport::Remote;

/// What a call retains of its request.
#[derive(Debug)]
pub(crate) enum Kept {
    Request(KeptRequest),
    /// Its location in the reactor, and its size.
    Place(RequestPlace, usize),
}

/// The location of a request while it waits for consensus. Hot spot tracking samples few requests,
/// so copying each would dominate its cost. The call's owner keeps the location instead, and
/// receives the request together with the outcome.
#[derive(Debug)]
pub(crate) enum RequestPlace {
    /// In the log entry of the proposal with this ID.
    Proposal(u64),
    /// In this part of the arena of the batch of reads with this ID.
    Reads(u64, Range<usize>),
}

/// The holder of the requests that wait for consensus.
pub(crate) trait WaitingRequests {
    /// The request at a location; `None` if it has been removed.
    fn request_at(&self, place: RequestPlace) -> Option<KeptMessage>;
}

impl Kept {
    /// The request of a call that ends before the outcome.
    pub(super) fn resolve(self, waiting: &impl WaitingRequests) -> KeptRequest {
        match self {
            Self::Request(request) => request,
            Self::Place(place, bytes) => {
                // The request is gone if the call has failed earlier in this iteration. The call
                // then counts without its key.
                let message = waiting.request_at(place).unwrap_or(KeptMessage::copy_of(b""));
                KeptRequest::counted(message, bytes)
            }
        }
    }
}

impl Observer {
    /// Keeps what is recorded of a client's request; `None` if nothing is.
    #[inline]
    pub(crate) fn keep(
        &mut self,
        call: &CallInfo,
        request: &[u8],
        users: &mut Users,
        waiting: &impl WaitingRequests,
    ) -> Option<Kept> {
        let request = self.activity.classify(call.rpc, request, &self.limits)?;
        let entry = match self.last_place.take() {
            Some((key, place @ RequestPlace::Proposal(_))) if key == call.key => {
                waiting.request_at(place)
            }
            _ => None,
        };
        let mut kept = self.activity.keep(call.rpc, request, entry);
        if kept.is_logged {
            // The request itself may remove its user, or turn authentication off.
            kept.user = user_name(users, call);
        }
        Some(Kept::Request(kept))
    }

    /// Like [`Observer::keep`], for a request that its handler has just queued. Only its location
    /// is kept if that is sufficient.
    #[inline]
    pub(crate) fn keep_waiting(
        &mut self,
        call: &CallInfo,
        request: &[u8],
        users: &mut Users,
        waiting: &impl WaitingRequests,
    ) -> Option<Kept> {
        let is_enough = |(key, place): &mut (CallKey, RequestPlace)| {
            let is_write = matches!(place, RequestPlace::Proposal(_));
            *key == call.key && self.activity.only_counts(is_write, &self.limits)
        };
        match self.last_place.take_if(is_enough) {
            Some((_, place)) => Some(Kept::Place(place, request.len())),
            None => self.keep(call, request, users, waiting),
        }
    }

    /// Keeps a request that is a step of a call with the method `of`, if the access log wants it.
    pub(crate) fn keep_step(
        &mut self,
        call: &CallInfo,
        request: &[u8],
        of: Rpc,
        users: &mut Users,
    ) -> Option<Kept> {
        let mut kept = self.activity.keep_step(call.rpc, request, of)?;
        kept.user = user_name(users, call);
        Some(Kept::Request(kept))
    }

    /// Records a request that its handler has served at once, so that nothing needs to be kept.
    #[inline]
    pub(crate) fn record_without_keeping(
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
    pub(super) fn record_location(&mut self, call: &CallInfo, place: RequestPlace) {
        if self.activity.is_on(&self.limits) {
            self.last_place = Some((call.key, place));
        }
    }
}
