//! The single client of both runs. It waits for each response, and tries another member after a
//! timeout.

use std::collections::BTreeMap;

use api::Error;
use api::etcdserverpb as pb;
use api::internal::OpRef;
use apply::compatibility::Draft;
use apply::{Alarm, Answer, Command};
use pb::alarm_request::AlarmAction;
use prost::Message as _;
use replica::Event;

use super::ScenarioRun;
use crate::membership::alarm_event;
use crate::plan::{MS, SECOND};
use crate::process::Output;

/// How long the client waits for one member, and how many it tries.
const REQUEST_TIMEOUT: u64 = SECOND;
const ATTEMPTS: usize = 12;

/// How a request has ended.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum RequestOutcome {
    Done,
    Rejected(Error),
    Prepared(Box<Draft>),
    NoResponse,
}

/// The requests for which the client waits, by their IDs.
#[derive(Debug, Default)]
pub(crate) struct PendingRequests {
    outcomes: BTreeMap<u64, Option<RequestOutcome>>,
}

impl PendingRequests {
    /// Inspects the output that reaches the RPC layer.
    pub(crate) fn observe_output(&mut self, output: &Output) {
        let (id, outcome) = match output {
            _ if self.outcomes.is_empty() => return,
            Output::Reply(reply) => match &reply.result {
                Ok(_) => (reply.id, RequestOutcome::Done),
                Err(error) => (reply.id, RequestOutcome::Rejected(*error)),
            },
            Output::ReadReady(id) => (*id, RequestOutcome::Done),
            Output::CommandResponse(id, Answer::Prepared(Ok(draft))) => {
                (*id, RequestOutcome::Prepared(draft.clone()))
            }
            Output::CommandResponse(id, Answer::Prepared(Err(error))) => {
                (*id, RequestOutcome::Rejected(*error))
            }
            Output::Rejected(id, _) | Output::Lost(id) => (*id, RequestOutcome::NoResponse),
            _ => return,
        };
        if let Some(call) = self.outcomes.get_mut(&id) {
            *call = Some(outcome);
        }
    }
}

impl ScenarioRun<'_> {
    pub(super) fn put(&mut self, key: u64, bytes: u64) -> RequestOutcome {
        let value = vec![b'.'; bytes as usize].into();
        let put = pb::PutRequest { key: format!("k{key}").into(), value, ..Default::default() };
        let cost = apply::quota::put_cost(&put.key, &put.value);
        let put = put.encode_to_vec();
        self.call(|run, node| run.write(node, OpRef::Put(&put), cost))
    }

    pub(super) fn delete_all(&mut self) -> RequestOutcome {
        let all = pb::DeleteRangeRequest { key: "k".into(), range_end: "l".into(), prev_kv: false };
        let all = all.encode_to_vec();
        self.call(|run, node| run.write(node, OpRef::DeleteRange(&all), 0))
    }

    /// Waits until a member may serve a linearizable read.
    pub(super) fn read(&mut self) -> RequestOutcome {
        self.call(|run, node| {
            let id = run.world.next_request_id(node);
            run.world.send_event(node, Event::Read { id });
            run.await_response(id)
        })
    }

    /// Proposes the alarm NOSPACE for any member.
    pub(super) fn raise_alarm(&mut self, node: usize, member_id: u64) {
        let id = self.world.next_request_id(node);
        let alarm = (member_id, pb::AlarmType::Nospace.into());
        self.world.send_event(node, alarm_event(id, AlarmAction::Activate, alarm));
    }

    fn call(&mut self, attempt: impl Fn(&mut Self, usize) -> RequestOutcome) -> RequestOutcome {
        for _ in 0..ATTEMPTS {
            let running = self.world.running();
            if !self.is_passing() || (self.is_control() && !self.is_quorum(running.len())) {
                break;
            }
            self.attempts += 1;
            let node = running.get(self.attempts % running.len().max(1));
            match node.map_or(RequestOutcome::NoResponse, |node| attempt(self, *node)) {
                RequestOutcome::NoResponse => self.advance(200 * MS),
                outcome => return outcome,
            }
        }
        RequestOutcome::NoResponse
    }

    /// Takes a write through the steps of a member's RPC layer.
    fn write(&mut self, node: usize, op: OpRef<'_>, cost: u64) -> RequestOutcome {
        let id = self.world.next_request_id(node);
        let Some(process) = &mut self.world.nodes[node].process else {
            return RequestOutcome::NoResponse;
        };
        let applier = &process.applier;
        let alarms = applier.alarms().get(0).into_iter();
        let alarms: Vec<_> = alarms.map(|(member_id, alarm)| Alarm { member_id, alarm }).collect();
        if !apply::quota::has_room(applier.settings().quota, applier.backend().size(), cost) {
            let member_id = process.id;
            if apply::is_alarm_due(member_id, process.leadership.leader != raft::NONE, &alarms) {
                self.raise_alarm(node, member_id);
            }
            return RequestOutcome::Rejected(Error::NoSpace);
        }
        let knows_alarm = applier.settings().auto_free_retention.is_some() && !alarms.is_empty();
        if knows_alarm && apply::is_refused_early(op) {
            process.command(id, Command::Prepare(Box::new(Draft::new(op))));
            self.world.schedule(node);
            return match self.await_response(id) {
                RequestOutcome::Prepared(draft) => self.propose(node, id, draft.op()),
                outcome => outcome,
            };
        }
        let outcome = self.propose(node, id, op);
        let is_logged_needlessly =
            knows_alarm && outcome == RequestOutcome::Rejected(Error::NoSpace);
        self.require(!is_logged_needlessly, "log a write that their alarm was certain to refuse");
        outcome
    }

    fn propose(&mut self, node: usize, id: u64, op: OpRef<'_>) -> RequestOutcome {
        self.world.admit_request(node, id, op, None);
        self.await_response(id)
    }

    fn await_response(&mut self, id: u64) -> RequestOutcome {
        let end = self.world.now + REQUEST_TIMEOUT;
        self.world.scenario_requests.outcomes.insert(id, None);
        while self.is_passing()
            && self.world.now < end
            && self.world.scenario_requests.outcomes[&id].is_none()
        {
            self.advance(2 * MS);
        }
        self.world
            .scenario_requests
            .outcomes
            .remove(&id)
            .flatten()
            .unwrap_or(RequestOutcome::NoResponse)
    }
}
