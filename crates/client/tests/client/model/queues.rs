//! A queue delivers each of its items exactly once, and takes nothing else.

use std::cell::RefCell;
use std::collections::BTreeSet;

use api::etcdserverpb::{AlarmMember, AlarmType};
use api::service::Rpc;
use client::auth::{KeyRange, PermissionType};
use client::concurrency::{PriorityQueue, Queue};
use client::{Bytes, Client, Result};
use futures_util::future::join_all;

use super::link::Fault;
use super::{Actor, World, check, drop_at};
use crate::support::{count, patient_config, wait_for_keys, with_member};

/// Each name is a prefix of the next ones.
const NAMES: [&str; 3] = ["q", "q/1", "q/10"];

/// Keys that begin with the name of a queue, and are no items.
const BYSTANDERS: [&str; 3] = ["q", "q/1/owner", "quota"];

const ITEMS: usize = 10;

#[derive(Clone, Copy)]
enum Kind {
    Fifo,
    Priority,
}

const KINDS: [Kind; 2] = [Kind::Fifo, Kind::Priority];

enum AnyQueue {
    Fifo(Queue),
    Priority(PriorityQueue),
}

impl AnyQueue {
    fn new(kind: Kind, client: &Client, name: &str) -> Self {
        match kind {
            Kind::Fifo => Self::Fifo(Queue::new(client, name)),
            Kind::Priority => Self::Priority(PriorityQueue::new(client, name)),
        }
    }

    async fn enqueue(&self, item: &str) -> Result<()> {
        match self {
            Self::Fifo(queue) => queue.enqueue(item).await,
            Self::Priority(queue) => queue.enqueue(item, 1).await,
        }
    }

    async fn dequeue(&self) -> Result<Bytes> {
        match self {
            Self::Fifo(queue) => queue.dequeue().await,
            Self::Priority(queue) => queue.dequeue().await,
        }
    }

    async fn drain(&self) -> Vec<Bytes> {
        self.enqueue("the end").await.expect("enqueue");
        let mut items = Vec::new();
        loop {
            match self.dequeue().await.expect("dequeue") {
                item if item == "the end" => return items,
                item => items.push(item),
            }
        }
    }
}

/// What has happened to the items of one queue.
#[derive(Default)]
struct Model {
    /// The items that may have been enqueued.
    offered: RefCell<BTreeSet<String>>,
    /// Those for which that is certain.
    accepted: RefCell<BTreeSet<String>>,
    delivered: RefCell<BTreeSet<String>>,
}

impl Model {
    fn deliver(&self, seed: u64, name: &str, item: &[u8]) {
        let item = String::from_utf8_lossy(item).into_owned();
        assert!(self.offered.borrow().contains(&item), "seed {seed}: {name} delivers {item:?}");
        assert!(self.delivered.borrow_mut().insert(item.clone()), "seed {seed}: {item:?} twice");
    }

    async fn produce(&self, actor: &Actor, queue: &AnyQueue, name: &str) {
        for number in 0..ITEMS {
            let item = format!("item {number} of {name}");
            self.offered.borrow_mut().insert(item.clone());
            if let Some(Ok(())) = actor.maybe_drop(queue.enqueue(&item)).await {
                self.accepted.borrow_mut().insert(item);
            }
            actor.pause().await;
        }
    }

    async fn consume(&self, seed: u64, actor: &Actor, queue: AnyQueue, name: &str) {
        loop {
            if let Some(Ok(item)) = actor.maybe_drop(queue.dequeue()).await {
                self.deliver(seed, name, &item);
            }
            actor.pause().await;
        }
    }
}

/// One producer and two consumers use a queue. Then it is drained.
async fn use_queue(world: &World<'_>, kind: Kind, name: &str) {
    let seed = world.seed;
    let model = Model::default();
    let actors = world.actors(3).await;
    let open = |actor: &Actor| AnyQueue::new(kind, &actor.client, name);
    let producer = open(&actors[0]);
    let consumers = actors[1..].iter().map(|actor| model.consume(seed, actor, open(actor), name));
    tokio::select! {
        () = model.produce(&actors[0], &producer, name) => {}
        _ = join_all(consumers) => {}
    }
    for actor in &actors {
        actor.link.heal().await;
        actor.settle(name).await;
    }
    for item in AnyQueue::new(kind, &world.direct, name).drain().await {
        model.deliver(seed, name, &item);
    }
    let lost = &*model.accepted.borrow() - &*model.delivered.borrow();
    assert!(lost.is_empty(), "seed {seed}: {lost:?} lost");
}

#[test]
fn a_queue_delivers_each_item_once() {
    check(1, 0..3, async |world| use_queue(world, Kind::Fifo, "q").await);
}

#[test]
fn a_priority_queue_delivers_each_item_once() {
    check(1, 0..3, async |world| use_queue(world, Kind::Priority, "q").await);
}

#[test]
fn queues_take_only_their_own_items() {
    check(1, 0..2, async |world| {
        for key in BYSTANDERS {
            world.direct.put(key, "no item").await.expect("put");
        }
        let kind = KINDS[world.seed as usize % 2];
        join_all(NAMES.map(|name| use_queue(world, kind, name))).await;
    });
}

#[test]
fn a_queue_that_is_named_like_a_priority_is_independent() {
    with_member(async |client| {
        let priorities = AnyQueue::new(Kind::Priority, &client, "m");
        let fifo = AnyQueue::new(Kind::Fifo, &client, "m/00001");
        priorities.enqueue("urgent").await.expect("enqueue");
        fifo.enqueue("plain").await.expect("enqueue");
        assert_eq!(fifo.drain().await, ["plain"]);
        fifo.enqueue("plain").await.expect("enqueue");
        assert_eq!(priorities.drain().await, ["urgent"]);
    });
}

/// The dropped call's item arrives at once, or after the queue was drained.
#[test]
fn an_enqueue_that_is_dropped_at_any_point_adds_at_most_its_item() {
    check(1, 0..4, async |world| {
        let seed = world.seed as usize;
        let kind = KINDS[seed % 2];
        let fault = [Fault::None, Fault::FailLate][seed / 2 % 2];
        let actor = world.actor().await;
        for point in 0.. {
            let name = format!("q{point}");
            actor.settle(&name).await;
            let direct = AnyQueue::new(kind, &world.direct, &name);
            direct.enqueue("before").await.expect("enqueue");
            actor.link.inject(Rpc::KvTxn, [fault]);
            let queue = AnyQueue::new(kind, &actor.client, &name);
            let result = drop_at(point, queue.enqueue("item")).await;
            direct.enqueue("after").await.expect("enqueue");
            actor.settle(&name).await;
            let mut items = direct.drain().await;
            actor.link.heal().await;
            items.extend(direct.drain().await);
            let is_allowed = if let Some(Ok(())) = result {
                items == ["before", "item", "after"]
            } else {
                items == ["before", "after"]
                    || items == ["before", "item", "after"]
                    || items == ["before", "after", "item"]
            };
            assert!(is_allowed, "seed {seed}: point {point}: {items:?}");
            queue.enqueue("again").await.expect("enqueue");
            assert_eq!(direct.drain().await, ["again"], "seed {seed}: point {point}");
            if result.is_some() {
                return;
            }
        }
    });
}

/// Drops a `dequeue` at each point in turn, while another item arrives. The consumer's transactions
/// have these faults.
async fn drop_dequeue_at_each_point(
    world: &World<'_>,
    kind: Kind,
    first_point: usize,
    faults: &[Fault],
) {
    let actor = world.actor().await;
    for point in first_point.. {
        let name = format!("q{point}");
        let direct = AnyQueue::new(kind, &world.direct, &name);
        direct.enqueue("first").await.expect("enqueue");
        actor.link.inject(Rpc::KvTxn, faults.iter().copied());
        let queue = AnyQueue::new(kind, &actor.client, &name);
        let mut call = Box::pin(queue.dequeue());
        let result = drop_at(point, &mut call).await;
        direct.enqueue("second").await.expect("enqueue");
        drop(call);
        actor.settle(&name).await;
        // A late request arrives only after the items are gone.
        let mut items: Vec<Bytes> = result.iter().flatten().cloned().collect();
        items.extend(direct.drain().await);
        actor.link.heal().await;
        items.extend(direct.drain().await);
        if let Kind::Fifo = kind {
            // An item goes back to the end of this queue.
            items.sort();
        }
        assert_eq!(items, ["first", "second"], "seed {}: point {point}, {faults:?}", world.seed);
        if result.is_some() {
            return;
        }
    }
}

#[test]
fn a_dequeue_that_is_dropped_at_any_point_loses_nothing() {
    check(1, 0..2, async |world| {
        drop_dequeue_at_each_point(world, KINDS[world.seed as usize % 2], 0, &[]).await;
        let keys = world.direct.get("").prefix().await.expect("get").kvs;
        // Only the guards of the priority queues' numbers remain, as with clientv3.
        assert!(keys.iter().all(|kv| kv.key.ends_with(b"/00001")), "{keys:?}");
    });
}

#[test]
fn a_dropped_dequeue_loses_nothing_if_any_of_its_requests_fails() {
    check(1, 0..24, async |world| {
        let seed = world.seed as usize;
        let mut faults = vec![Fault::None; seed / 6 % 4];
        faults.push(Fault::FAILURES[seed % 6]);
        // At the earlier points, the call has only read.
        drop_dequeue_at_each_point(world, Kind::Priority, 3, &faults).await;
    });
}

/// Takes the only item for a call that is dropped before it learns of that.
async fn drop_after_taking(queue: &AnyQueue, observer: &Client) {
    let mut call = Box::pin(queue.dequeue());
    while count(observer, "q/").await > 0 {
        assert!(drop_at(1, &mut call).await.is_none());
    }
}

#[test]
fn a_returned_item_has_a_key_that_clientv3_can_continue() {
    check(1, 0..1, async |world| {
        let queue = AnyQueue::new(Kind::Priority, &world.direct, "q");
        let observer = world.actor().await;
        queue.enqueue("first").await.expect("enqueue");
        let created = world.direct.get("q/").prefix().await.expect("get").kvs[0].create_revision;
        for _ in 0..2 {
            drop_after_taking(&queue, &observer.client).await;
            wait_for_keys(&world.direct, "q/", 1).await;
        }
        queue.enqueue("second").await.expect("enqueue");
        let kvs = world.direct.get("q/").prefix().await.expect("get").kvs;
        let keys: Vec<_> = kvs.iter().map(|kv| kv.key_lossy()).collect();
        let returned = format!("q/00001/-{created:019}/0000000000000000");
        assert_eq!(keys, [returned.as_str(), "q/00001/0000000000000001"]);
    });
}

#[test]
fn a_queue_can_be_drained_when_the_cluster_is_out_of_space() {
    with_member(async |client| {
        let queue = AnyQueue::new(Kind::Fifo, &client, "q");
        queue.enqueue("item").await.expect("enqueue");
        let alarm = AlarmMember { member_id: 1, alarm: AlarmType::Nospace.into() };
        client.alarm_activate(alarm).await.expect("an alarm");
        let observer = client.with_endpoint(&client.endpoints()[0]).expect("a client");
        drop_after_taking(&queue, &observer).await;
        assert_eq!(queue.dequeue().await.expect("dequeue"), "item");
    });
}

#[test]
fn a_user_needs_no_permission_outside_the_queue() {
    with_member(async |root| {
        root.role_add("worker").await.expect("a role");
        let keys = KeyRange::prefix("q/");
        root.role_grant_permission("worker", keys, PermissionType::Readwrite).await.expect("grant");
        for name in ["root", "worker"] {
            root.user_add(name, "secret").await.expect("a user");
            root.user_grant_role(name, name).await.expect("a grant");
        }
        root.auth_enable().await.expect("authentication");
        let config = patient_config(root.endpoints()).user("worker", "secret");
        let worker = Client::connect(config.clone()).await.expect("a client");
        let queue = AnyQueue::new(Kind::Fifo, &worker, "q");
        queue.enqueue("item").await.expect("enqueue");
        drop_after_taking(&queue, &Client::connect(config).await.expect("a client")).await;
        wait_for_keys(&worker, "q/", 1).await;
        assert_eq!(queue.drain().await, ["item"]);
    });
}
