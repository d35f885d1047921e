//! The one client of the twins. It waits for each response, and turns to another member if none
//! comes.

use std::collections::BTreeMap;

use api::Error;
use api::etcdserverpb as pb;
use api::internal::OpRef;
use apply::precautions::Draft;
use apply::{Alarm, Answer, Command};
use pb::alarm_request::AlarmAction;
use prost::Message as _;
use replica::Event;

use super::Run;
use crate::membership::alarm_event;
use crate::plan::{MS, SECOND};
use crate::process::Output;

/// How long the client waits for one member, and how many it asks.
const REQUEST_TIMEOUT: u64 = SECOND;
const ATTEMPTS: usize = 12;

/// How a request has ended.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Heard {
    Done,
    Refused(Error),
    Prepared(Box<Draft>),
    Nothing,
}

/// The requests for which the client waits, by their IDs.
#[derive(Debug, Default)]
pub(crate) struct Calls(BTreeMap<u64, Option<Heard>>);

impl Calls {
    /// Inspects the output that reaches the RPC layer.
    pub(crate) fn overhear(&mut self, output: &Output) {
        let (id, heard) = match output {
            _ if self.0.is_empty() => return,
            Output::Reply(reply) => match &reply.result {
                Ok(_) => (reply.id, Heard::Done),
                Err(error) => (reply.id, Heard::Refused(*error)),
            },
            Output::ReadReady(id) => (*id, Heard::Done),
            Output::Answer(id, Answer::Prepared(Ok(it))) => (*id, Heard::Prepared(it.clone())),
            Output::Answer(id, Answer::Prepared(Err(error))) => (*id, Heard::Refused(*error)),
            Output::Refused(id, _) | Output::Lost(id) => (*id, Heard::Nothing),
            _ => return,
        };
        if let Some(call) = self.0.get_mut(&id) {
            *call = Some(heard);
        }
    }
}

impl Run<'_> {
    pub(super) fn put(&mut self, key: u64, bytes: u64) -> Heard {
        let value = vec![b'.'; bytes as usize].into();
        let put = pb::PutRequest { key: format!("k{key}").into(), value, ..Default::default() };
        let cost = apply::quota::put_cost(&put.key, &put.value);
        let put = put.encode_to_vec();
        self.call(|run, site| run.write(site, OpRef::Put(&put), cost))
    }

    pub(super) fn delete_all(&mut self) -> Heard {
        let all = pb::DeleteRangeRequest { key: "k".into(), range_end: "l".into(), prev_kv: false };
        let all = all.encode_to_vec();
        self.call(|run, site| run.write(site, OpRef::DeleteRange(&all), 0))
    }

    /// Waits until a member may serve a linearizable read.
    pub(super) fn read(&mut self) -> Heard {
        self.call(|run, site| {
            let id = run.world.next_request_id(site);
            run.tell(site, Event::Read { id });
            run.listen(id)
        })
    }

    /// Proposes the alarm NOSPACE for any member.
    pub(super) fn raise_alarm(&mut self, site: usize, member_id: u64) {
        let id = self.world.next_request_id(site);
        let alarm = (member_id, pb::AlarmType::Nospace.into());
        self.tell(site, alarm_event(id, AlarmAction::Activate, alarm));
    }

    fn tell(&mut self, site: usize, event: Event) {
        if let Some(process) = &mut self.world.sites[site].process {
            process.send(event);
        }
        self.world.schedule(site);
    }

    fn call(&mut self, attempt: impl Fn(&mut Self, usize) -> Heard) -> Heard {
        for _ in 0..ATTEMPTS {
            let running = self.world.running();
            if !self.is_sound() || (self.is_twin() && !self.is_quorum(running.len())) {
                break;
            }
            self.attempts += 1;
            let site = running.get(self.attempts % running.len().max(1));
            match site.map_or(Heard::Nothing, |site| attempt(self, *site)) {
                Heard::Nothing => self.pass(200 * MS),
                heard => return heard,
            }
        }
        Heard::Nothing
    }

    /// Takes a write through the steps of a member's RPC layer.
    fn write(&mut self, site: usize, op: OpRef<'_>, cost: u64) -> Heard {
        let id = self.world.next_request_id(site);
        let Some(process) = &mut self.world.sites[site].process else { return Heard::Nothing };
        let applier = &process.applier;
        let alarms = applier.alarms().get(0).into_iter();
        let alarms: Vec<_> = alarms.map(|(member_id, alarm)| Alarm { member_id, alarm }).collect();
        if !apply::quota::has_room(applier.settings().quota, applier.backend().size(), cost) {
            let member_id = process.id;
            if apply::is_alarm_due(member_id, process.leadership.leader != 0, &alarms) {
                self.raise_alarm(site, member_id);
            }
            return Heard::Refused(Error::NoSpace);
        }
        let knows_alarm = applier.settings().auto_free_retention.is_some() && !alarms.is_empty();
        if knows_alarm && apply::is_refused_early(op) {
            process.command(id, Command::Prepare(Box::new(Draft::new(op))));
            self.world.schedule(site);
            return match self.listen(id) {
                Heard::Prepared(draft) => self.propose(site, id, draft.op()),
                heard => heard,
            };
        }
        let heard = self.propose(site, id, op);
        let is_logged_in_vain = knows_alarm && heard == Heard::Refused(Error::NoSpace);
        self.require(!is_logged_in_vain, "log a write that their alarm was certain to refuse");
        heard
    }

    fn propose(&mut self, site: usize, id: u64, op: OpRef<'_>) -> Heard {
        self.world.admit_request(site, id, op, None);
        self.listen(id)
    }

    fn listen(&mut self, id: u64) -> Heard {
        let end = self.world.now + REQUEST_TIMEOUT;
        self.world.calls.0.insert(id, None);
        while self.is_sound() && self.world.now < end && self.world.calls.0[&id].is_none() {
            self.pass(2 * MS);
        }
        self.world.calls.0.remove(&id).flatten().unwrap_or(Heard::Nothing)
    }
}
