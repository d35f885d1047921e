//! `grpc.health.v1.Health`: whether this server accepts requests.

use std::collections::HashMap;
use std::sync::atomic::Ordering;

use api::health as pb;
use api::{Code, Status};
use gate::{Decision, Need};
use pb::health_check_response::ServingStatus;

use super::{CallStream, Next, Result, decode_for_voter, write_response};
use crate::reactor_state::ReactorState;

/// `Check`: the only known service is the server as a whole, whose name is empty.
pub(crate) fn check(reactor: &mut ReactorState, request: &[u8]) -> Result<Next> {
    let request: pb::HealthCheckRequest = decode_for_voter(reactor, request)?;
    if !request.service.is_empty() {
        return Err(Status::fixed(Code::NotFound, "unknown service"));
    }
    let status = serving_status(reactor);
    write_response(reactor, &pb::HealthCheckResponse { status: status.into() })
}

/// `List`: the only entry is the server as a whole.
pub(crate) fn list(reactor: &mut ReactorState, request: &[u8]) -> Result<Next> {
    let _: pb::HealthListRequest = decode_for_voter(reactor, request)?;
    let status = pb::HealthCheckResponse { status: serving_status(reactor).into() };
    let statuses = HashMap::from([(String::new(), status)]);
    write_response(reactor, &pb::HealthListResponse { statuses })
}

/// A stream that reports every change of the status.
#[derive(Debug)]
pub(crate) struct HealthWatch {
    is_known_service: bool,
    last_sent_status: Option<ServingStatus>,
}

/// `Watch`: sends the status, and sends it again whenever it changes.
pub(crate) fn watch(reactor: &mut ReactorState, request: &[u8]) -> Result<Next> {
    let request: pb::HealthCheckRequest = decode_for_voter(reactor, request)?;
    let watch =
        HealthWatch { is_known_service: request.service.is_empty(), last_sent_status: None };
    Ok(Next::Stream(CallStream::HealthWatch(watch)))
}

impl HealthWatch {
    /// Writes a response into the reactor's frame if the status has changed. Returns whether it
    /// has.
    pub(crate) fn advance(&mut self, reactor: &mut ReactorState) -> Result<bool> {
        let status = if self.is_known_service {
            serving_status(reactor)
        } else {
            ServingStatus::ServiceUnknown
        };
        if self.last_sent_status == Some(status) {
            return Ok(false);
        }
        self.last_sent_status = Some(status);
        write_response(reactor, &pb::HealthCheckResponse { status: status.into() })?;
        Ok(true)
    }
}

fn serving_status(reactor: &ReactorState) -> ServingStatus {
    let is_stopped = reactor.link.limits.stop_grpc_service_on_defrag
        && reactor.link.state.defragmenting.load(Ordering::Relaxed);
    if is_stopped || reactor.link.state.gate().decide(Need::RIGHT_DATA) != Decision::Serve {
        ServingStatus::NotServing
    } else {
        ServingStatus::Serving
    }
}
