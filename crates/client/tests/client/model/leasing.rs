//! Leasing: the calls on each key are linearizable, and no lease blocks a writer for good.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

use api::service::Rpc;
use client::leasing::Leasing;
use client::{Compare, Comparison, Delete, Get, GetResponse, Kv, Op, OpResponse, Put, Txn};
use futures_util::future::join_all;
use sim::check::linearizability::{
    Call, NO_RESPONSE, RegisterOp, Value, is_linearizable, shortest_failing_prefix,
};

use super::link::Fault;
use super::{Actor, World, check, drop_at};
use crate::leasing::cache;
use crate::support::LONG_TTL;

const PREFIX: &str = "leases/";

#[derive(Clone, Copy, Debug)]
enum Action {
    Read,
    Put,
    Delete,
    /// Deletes both keys.
    DeletePrefix,
    /// Puts a value if the key is missing, and reads it otherwise.
    Create,
}

/// The calls on two new keys, of which the first is a prefix of the second. A client caches no key
/// for a while after a conflict, so each round has keys of its own.
struct Round<'a> {
    world: &'a World<'a>,
    keys: [String; 2],
    /// A logical clock. A write stores its start time, so all values differ.
    clock: Cell<u64>,
    calls: [RefCell<Vec<Call>>; 2],
}

impl<'a> Round<'a> {
    fn new(world: &'a World<'a>, name: &str) -> Self {
        let keys = [format!("{name}/k"), format!("{name}/k/k")];
        Self { world, keys, clock: Cell::new(0), calls: Default::default() }
    }

    fn now(&self) -> u64 {
        self.clock.replace(self.clock.get() + 1)
    }

    /// Records a call as one without a response, which it remains if its future is dropped.
    fn begin(&self, key: usize, register_op: RegisterOp) -> impl FnOnce(RegisterOp) {
        let call = Call { start: self.now(), end: NO_RESPONSE, register_op };
        let index = self.calls[key].borrow().len();
        self.calls[key].borrow_mut().push(call);
        move |register_op| {
            self.calls[key].borrow_mut()[index] = Call { end: self.now(), register_op, ..call };
        }
    }

    /// Makes and records a call. Returns `None` if it has failed.
    async fn call(&self, kv: &impl Kv, action: Action, key: usize) -> Option<()> {
        let name = self.keys[key].as_str();
        let start = self.now();
        let put = Put::new(name, start.to_string());
        match action {
            Action::Read => {
                let found = value(kv.execute(Get::new(name).into()).await.ok()?);
                let call = Call { start, end: self.now(), register_op: RegisterOp::Read(found) };
                self.calls[key].borrow_mut().push(call);
            }
            Action::Put => self.write(kv, put.into(), &[key], Some(start)).await?,
            Action::Delete => self.write(kv, Delete::new(name).into(), &[key], None).await?,
            Action::DeletePrefix => {
                self.write(kv, Delete::new(self.keys[0].as_str()).prefix().into(), &[0, 1], None)
                    .await?;
            }
            Action::Create => {
                let end = self.begin(key, RegisterOp::Swap(None, Some(start), None));
                let is_missing = Compare::version(name, Comparison::Equal, 0);
                let txn = Txn::new().when(is_missing).then(put).otherwise(Get::new(name));
                let OpResponse::Txn(mut txn) = kv.execute(txn.into()).await.ok()? else {
                    panic!("the response to another operation");
                };
                let response = txn.responses.remove(0).try_into().expect("a response");
                let outcome = if txn.succeeded { Ok(()) } else { Err(value(response)) };
                end(RegisterOp::Swap(None, Some(start), Some(outcome)));
            }
        }
        Some(())
    }

    async fn write(&self, kv: &impl Kv, op: Op, keys: &[usize], value: Value) -> Option<()> {
        let write = RegisterOp::Write(value);
        let ends: Vec<_> = keys.iter().map(|&key| self.begin(key, write)).collect();
        kv.execute(op).await.ok()?;
        ends.into_iter().for_each(|end| end(write));
        Some(())
    }

    /// Puts a key with a TTL, reads it, and ends its lease.
    async fn expire(&self, leasing: &Leasing, key: usize) {
        let lease = self.world.direct.lease_grant(LONG_TTL).await.expect("a lease").id;
        let value = self.now();
        let put = Put::new(self.keys[key].as_str(), value.to_string()).lease(lease);
        self.write(leasing, put.into(), &[key], Some(value)).await;
        self.call(leasing, Action::Read, key).await;
        let delete_if_unchanged = RegisterOp::Swap(Some(value), None, None);
        let end = self.begin(key, delete_if_unchanged);
        self.world.direct.lease_revoke(lease).await.expect("revoke");
        end(delete_if_unchanged);
    }

    /// Reads both keys from the cluster, and then through each client.
    async fn read_everywhere(&self, clients: &[Leasing]) {
        for key in 0..2 {
            self.call(&self.world.direct, Action::Read, key).await.expect("a read");
            for leasing in clients {
                self.call(leasing, Action::Read, key).await;
            }
        }
    }

    /// Checks the history. It ends with a write, which would wait forever for a forgotten lease.
    async fn finish(&self, clients: &[Leasing], writer: &Leasing) {
        self.read_everywhere(clients).await;
        self.assert_is_linearizable();
        let write = self.call(writer, Action::DeletePrefix, 0);
        let what = format!("a write of {:?} with the seed {}", self.keys, self.world.seed);
        testkit::in_time(&what, write).await.expect("a write");
        self.read_everywhere(clients).await;
        self.assert_is_linearizable();
    }

    fn assert_is_linearizable(&self) {
        for (key, calls) in self.keys.iter().zip(&self.calls) {
            let calls = calls.borrow();
            let seed = self.world.seed;
            let failure = || shortest_failing_prefix(&calls);
            assert_eq!(is_linearizable(&calls), Ok(true), "seed {seed}, {key}: {:?}", failure());
        }
    }

    /// Checks that no value was stored twice.
    async fn assert_no_write_is_repeated(&self) {
        let watch = self.world.direct.watch(self.keys[0].as_str()).prefix().start_revision(1);
        let mut watcher = watch.await.expect("a watcher");
        let end = format!("{}/end", self.keys[0]);
        self.world.direct.put(end.as_str(), "").await.expect("put");
        let mut values = BTreeSet::new();
        loop {
            for event in watcher.next().await.expect("events").expect("no error").events {
                let kv = event.kv();
                if kv.key == end {
                    return;
                }
                assert!(kv.value.is_empty() || values.insert(kv.value.clone()), "twice: {kv:?}");
            }
        }
    }
}

fn value(response: OpResponse) -> Value {
    let found = GetResponse::try_from(response).expect("a read").kvs.pop()?;
    Some(found.value_lossy().parse().expect("a number"))
}

fn random_action(actor: &Actor) -> Action {
    match actor.below(16) {
        0..3 => Action::Put,
        3 => Action::Delete,
        4 => Action::DeletePrefix,
        5 => Action::Create,
        _ => Action::Read,
    }
}

#[test]
fn overlapping_calls_of_one_client_are_linearizable() {
    check(1, 0..8, async |world| {
        let actor = world.actor().await;
        let clients = [Leasing::new(&actor.client, PREFIX)];
        for number in 0..30 {
            let round = Round::new(world, &number.to_string());
            let task = async |_| {
                actor.pause().await;
                round.call(&clients[0], Action::Read, 0).await.expect("a read");
                round.call(&clients[0], random_action(&actor), 0).await.expect("a call");
            };
            join_all((0..4).map(task)).await;
            round.read_everywhere(&clients).await;
            round.assert_is_linearizable();
        }
    });
}

#[test]
fn calls_of_several_clients_are_linearizable_under_faults() {
    check(3, 0..3, async |world| {
        let actors = world.actors(3).await;
        let clients: Vec<_> = actors.iter().map(|it| Leasing::new(&it.client, PREFIX)).collect();
        let mut rounds = Vec::new();
        for number in 0..6 {
            let round = Round::new(world, &number.to_string());
            let task = async |task: usize| {
                // The fewer clients take part, the longer one keeps its lease.
                let client = task % (1 + number % 3);
                let actor = &actors[client];
                for _ in 0..4 {
                    let key = actor.below(2);
                    if actor.below(16) == 0 {
                        round.expire(&clients[client], key).await;
                    } else {
                        let action = random_action(actor);
                        actor.maybe_drop(round.call(&clients[client], action, key)).await;
                    }
                    actor.pause().await;
                }
            };
            join_all((0..4).map(task)).await;
            rounds.push(round);
        }
        join_all(actors.iter().map(|actor| actor.link.heal())).await;
        let writer = Leasing::new(&world.direct, PREFIX);
        join_all(rounds.iter().map(|round| round.finish(&clients, &writer))).await;
    });
}

/// Each seed stands for one action, and for the client that has cached the keys before, if any.
fn case(seed: u64) -> (Action, Option<usize>) {
    match seed % 6 {
        0 => (Action::Read, None),
        1 => (Action::Put, None),
        2 => (Action::Put, Some(0)),
        3 => (Action::DeletePrefix, Some(0)),
        4 => (Action::DeletePrefix, Some(1)),
        _ => (Action::Create, Some(1)),
    }
}

/// Begins a round in which one client may have cached both keys.
async fn prepare<'a>(world: &'a World<'a>, name: &str, holder: Option<&Leasing>) -> Round<'a> {
    let round = Round::new(world, name);
    round.call(&world.direct, Action::Put, 1).await.expect("put");
    for (key, holder) in round.keys.iter().zip(std::iter::repeat_n(holder, 2).flatten()) {
        cache(holder, key).await;
    }
    round
}

#[test]
fn a_call_can_be_dropped_at_each_await() {
    check(1, 0..6, async |world| {
        let (action, holder) = case(world.seed);
        let actor = world.actor().await;
        let clients = [&actor.client, &world.direct].map(|client| Leasing::new(client, PREFIX));
        for point in 0.. {
            let round = prepare(world, &point.to_string(), holder.map(|it| &clients[it])).await;
            let result = drop_at(point, round.call(&clients[0], action, 0)).await;
            round.read_everywhere(&clients).await;
            actor.link.heal().await;
            round.finish(&clients, &clients[1]).await;
            if result.is_some() {
                break;
            }
        }
    });
}

#[test]
fn a_close_can_be_dropped_at_each_await() {
    check(1, 0..1, async |world| {
        let writer = Leasing::new(&world.direct, PREFIX);
        for point in 0.. {
            let clients = [Leasing::new(&world.direct, PREFIX)];
            let round = prepare(world, &point.to_string(), Some(&clients[0])).await;
            let result = drop_at(point, clients[0].clone().close()).await;
            round.finish(&clients, &writer).await;
            if result.is_some() {
                break;
            }
        }
    });
}

/// The fault hits the first or second transaction of a call. A late write arrives after the client
/// has read the keys again, and a late read before that.
#[test]
fn each_request_of_a_call_can_fail_in_each_way() {
    check(1, 0..6, async |world| {
        let (action, holder) = case(world.seed);
        let actor = world.actor().await;
        let clients = [&actor.client, &world.direct].map(|client| Leasing::new(client, PREFIX));
        let faults = Fault::FAILURES.into_iter().map(|fault| vec![fault]);
        let faults =
            faults.chain([Fault::FailLate, Fault::FailAfter].map(|it| vec![Fault::None, it]));
        for (number, faults) in faults.enumerate() {
            let round = prepare(world, &number.to_string(), holder.map(|it| &clients[it])).await;
            actor.link.inject(Rpc::KvTxn, faults);
            round.call(&clients[0], action, 0).await;
            if !matches!(action, Action::Read) {
                round.read_everywhere(&clients[..1]).await;
            }
            actor.link.heal().await;
            round.finish(&clients, &clients[1]).await;
            round.assert_no_write_is_repeated().await;
        }
    });
}
