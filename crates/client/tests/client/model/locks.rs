//! A lock or a leadership has one holder at a time, apart from readers, and nothing that was given
//! up blocks another client.

use std::cell::RefCell;
use std::future::pending;

use api::service::Rpc;
use client::concurrency::{Election, Mutex, RwMutex, Session};
use client::{Error, Result};
use futures_util::future::join_all;
use testkit::eventually_async;

use super::link::Fault;
use super::{Actor, World, check, drop_at};
use crate::support::{LONG_TTL, count, wait_for_keys, with_member};

/// The locks that the clients compete for.
const NAMES: [&str; 2] = ["l", "l1"];

/// Locks whose keys begin like those of the first. They are held all the time.
const NESTED_NAMES: [&str; 2] = ["l/1", "l/write/1"];

const ROUNDS: usize = 6;

#[derive(Clone, Copy, Debug)]
enum Kind {
    Mutex,
    RwMutex,
    Election,
}

const KINDS: [Kind; 3] = [Kind::Mutex, Kind::RwMutex, Kind::Election];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Access {
    Shared,
    Exclusive,
}

enum Lock {
    Mutex(Mutex),
    Rw(RwMutex),
    Election(Election),
}

impl Lock {
    fn new(kind: Kind, session: &Session, name: &str) -> Self {
        match kind {
            Kind::Mutex => Self::Mutex(Mutex::new(session, name)),
            Kind::RwMutex => Self::Rw(RwMutex::new(session, name)),
            Kind::Election => Self::Election(Election::new(session, name)),
        }
    }

    /// `is_variant` selects `try_lock` or `read_lock`. `holder` is the value of a candidate.
    async fn acquire(&mut self, is_variant: bool, holder: &str) -> Result<Access> {
        match self {
            Self::Mutex(mutex) if is_variant => mutex.try_lock().await?,
            Self::Mutex(mutex) => mutex.lock().await?,
            Self::Rw(mutex) if is_variant => {
                return mutex.read_lock().await.map(|()| Access::Shared);
            }
            Self::Rw(mutex) => mutex.lock().await?,
            Self::Election(election) => election.campaign(holder).await?,
        }
        Ok(Access::Exclusive)
    }

    async fn release(&mut self) -> Result<()> {
        match self {
            Self::Mutex(mutex) => mutex.unlock().await,
            Self::Rw(mutex) => mutex.unlock().await,
            Self::Election(election) => election.resign().await,
        }
    }

    /// Whether the cluster confirms that this is the holder, as far as a client can ask.
    async fn is_confirmed(&self, referee: &Session, name: &str, holder: &str) -> bool {
        match self {
            Self::Mutex(mutex) => {
                referee.client().txn().when(mutex.is_owner()).await.expect("txn").succeeded
            }
            Self::Rw(_) => true,
            Self::Election(election) => {
                let leader = Election::new(referee, name).leader().await.expect("a leader");
                election.lead() == Some((&leader.key, leader.create_revision))
                    && leader.value == holder
            }
        }
    }
}

/// Tracks the clients that are in the critical section of each lock.
struct Model<'a> {
    world: &'a World<'a>,
    kind: Kind,
    referee: Session,
    holders: [RefCell<Vec<Access>>; 2],
}

impl Model<'_> {
    /// Acquires and releases locks. It uses the same values in each round.
    async fn work(&self, actor: &Actor, session: &Session) {
        let seed = self.world.seed;
        let holder = session.lease().to_string();
        let mut locks = NAMES.map(|name| Lock::new(self.kind, session, name));
        for _ in 0..ROUNDS {
            let index = usize::from(actor.below(4) == 0);
            let lock = &mut locks[index];
            let acquiring = lock.acquire(actor.below(3) == 0, &holder);
            let Some(Ok(access)) = actor.maybe_drop(acquiring).await else { continue };
            let holders = &self.holders[index];
            holders.borrow_mut().push(access);
            let is_shared = holders.borrow().iter().all(|access| *access == Access::Shared);
            assert!(is_shared || holders.borrow().len() == 1, "seed {seed}: held by {holders:?}");
            actor.pause().await;
            let is_confirmed = lock.is_confirmed(&self.referee, NAMES[index], &holder).await;
            assert!(is_confirmed, "seed {seed}: the cluster has another holder");
            holders.borrow_mut().pop();
            // The lock is released even if this is dropped or fails.
            actor.maybe_drop(lock.release()).await;
        }
    }
}

/// Three sessions compete, each with two values for each lock.
async fn compete(world: &World<'_>, kind: Kind) {
    let referee = world.session().await;
    let mut nested = NESTED_NAMES.map(|name| Lock::new(kind, &referee, name));
    for lock in &mut nested {
        lock.acquire(false, "nested").await.expect("a free lock");
    }
    let model = Model { world, kind, referee, holders: Default::default() };
    let actors = world.actors(3).await;
    let sessions = join_all(actors.iter().map(Actor::session)).await;
    let workers = actors.iter().zip(&sessions).cycle().take(2 * actors.len());
    join_all(workers.map(|(actor, session)| model.work(actor, session))).await;
    for actor in &actors {
        actor.link.heal().await;
    }
    wait_for_keys(&world.direct, "", NESTED_NAMES.len() as i64).await;
}

#[test]
fn a_mutex_has_one_holder() {
    check(1, 0..3, async |world| compete(world, Kind::Mutex).await);
}

#[test]
fn a_writer_excludes_readers_and_writers() {
    check(1, 0..3, async |world| compete(world, Kind::RwMutex).await);
}

#[test]
fn an_election_has_one_leader() {
    check(1, 0..3, async |world| compete(world, Kind::Election).await);
}

#[test]
fn an_acquisition_that_is_dropped_at_any_point_leaves_nothing() {
    check(1, 0..6, async |world| {
        let seed = world.seed;
        let kind = KINDS[seed as usize % 3];
        let actor = world.actor().await;
        let session = actor.session().await;
        let mut lock = Lock::new(kind, &session, "l");
        let mut rival = Lock::new(kind, &world.session().await, "l");
        for point in 0.. {
            rival.acquire(false, "rival").await.expect("a free lock");
            let handover = async {
                wait_for_keys(&world.direct, "l/", 2).await;
                rival.release().await.expect("release");
                pending().await
            };
            let result = tokio::select! {
                result = drop_at(point, lock.acquire(seed >= 3, "actor")) => result,
                result = handover => result,
            };
            assert!(matches!(rival.release().await, Ok(()) | Err(Error::LockReleased)));
            actor.settle("l/").await;
            let is_held = matches!(result, Some(Ok(_)));
            let keys = count(&world.direct, "l/").await;
            assert_eq!(keys, i64::from(is_held), "seed {seed}: point {point}");
            if result.is_some() {
                return;
            }
        }
    });
}

#[test]
fn a_release_that_is_dropped_at_any_point_or_fails_is_completed() {
    check(1, 0..7, async |world| {
        let seed = world.seed;
        let kind = KINDS[seed as usize % 3];
        let fault = Fault::FAILURES.get(seed as usize % 7).copied();
        let actor = world.actor().await;
        let session = actor.session().await;
        let mut lock = Lock::new(kind, &session, "l");
        let mut rival = Lock::new(kind, &world.session().await, "l");
        for point in 0.. {
            lock.acquire(false, "actor").await.expect("a free lock");
            assert_eq!(count(&world.direct, "l/").await, 1, "seed {seed}: point {point}");
            actor.link.inject(Rpc::KvTxn, fault);
            let result = drop_at(point, lock.release()).await;
            rival.acquire(false, "rival").await.expect("a free lock");
            rival.release().await.expect("release");
            actor.link.heal().await;
            if result.is_some() {
                return;
            }
        }
    });
}

#[test]
fn a_key_that_a_late_request_creates_is_deleted() {
    check(1, 0..3, async |world| {
        let actor = world.actor().await;
        let session = actor.session().await;
        let mut lock = Lock::new(KINDS[world.seed as usize % 3], &session, "l");
        actor.link.inject(Rpc::KvTxn, [Fault::FailLate, Fault::FailLate]);
        lock.acquire(false, "actor").await.expect("a free lock");
        lock.release().await.expect("release");
        actor.link.heal().await;
        wait_for_keys(&world.direct, "l/", 0).await;
    });
}

#[test]
fn a_key_whose_creation_exceeds_the_quota_is_deleted() {
    check(1, 0..3, async |world| {
        let actor = world.actor().await;
        let session = actor.session().await;
        let mut lock = Lock::new(KINDS[world.seed as usize % 3], &session, "l");
        actor.link.inject(Rpc::KvTxn, [Fault::ExceedQuota]);
        let error = lock.acquire(false, "actor").await.expect_err("no space");
        assert!(error.is(api::Error::NoSpace), "{error}");
        actor.settle("l/").await;
        assert_eq!(count(&world.direct, "l/").await, 0, "seed {}", world.seed);
    });
}

#[test]
fn an_election_that_is_resumed_with_another_revision_leaves_the_leader_alone() {
    with_member(async |client| {
        let session = client.session().ttl(LONG_TTL).await.expect("a session");
        let mut leader = Election::new(&session, "l");
        leader.campaign("leader").await.expect("campaign");
        let (key, created) = leader.lead().expect("a leadership");
        let stranger = client.session().ttl(LONG_TTL).await.expect("a session");
        for revision in [i64::MIN, -1, 0, created - 1, created + 1] {
            let resume = |key: &[u8]| Election::resume(&stranger, "l", key, revision);
            for key in [&key[..], b"l/missing"] {
                let result = resume(key).proclaim("stranger").await;
                assert!(matches!(result, Err(Error::ElectionNotLeader)), "{revision}: {result:?}");
                resume(key).resign().await.expect("nothing to do");
            }
            let kvs = client.get("l/").prefix().await.expect("get").kvs;
            assert_eq!(Vec::from_iter(kvs.iter().map(|kv| &kv.value)), ["leader"], "{revision}");
        }
    });
}

#[test]
fn a_release_that_is_refused_succeeds_only_when_the_key_is_gone() {
    check(1, 0..3, async |world| {
        let actor = world.actor().await;
        let session = actor.session().await;
        let mut lock = Lock::new(KINDS[world.seed as usize % 3], &session, "l");
        lock.acquire(false, "actor").await.expect("a free lock");
        actor.link.inject(Rpc::KvTxn, [Fault::Refuse; 1000]);
        for _ in 0..2 {
            let error = lock.release().await.expect_err("a refusal");
            assert!(error.is(api::Error::Corrupt), "{error}");
        }
        // Reads do not wait for the deletion.
        assert_eq!(count(&actor.client, "l/").await, 1);
        actor.link.heal().await;
        // No deletion that is still being retried takes the next key away.
        lock.acquire(false, "actor").await.expect("a free lock");
        assert!(lock.is_confirmed(&world.session().await, "l", "actor").await);
        lock.release().await.expect("release");
        assert_eq!(count(&world.direct, "l/").await, 0);
    });
}

#[test]
fn a_session_does_not_outlive_a_lease_whose_grant_was_slow() {
    with_member(async |client| {
        client.get("l").await.expect("a connection");
        let mut starting = client.session().ttl(1).into_future();
        assert!(drop_at(1, &mut starting).await.is_none());
        eventually_async("the lease to expire", async || {
            client.leases().await.expect("leases").leases.is_empty()
        })
        .await;
        assert!(starting.await.expect("a session").is_done());
    });
}
