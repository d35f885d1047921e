//! The command `stm`: software transactional memory, alone or under a lock.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};

use client::Client;
use client::concurrency::{self, Isolation, Session, Stm};

use crate::keys;
use crate::load::run_load;
use crate::session::{self, Failure};

const LOCK: &str = "stmlock";
const KEY_SIZE: usize = 16;

/// Whether the client library or the server's lock service implements the lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LockKind {
    Client,
    Rpc,
}

/// How a client acquires the lock.
#[derive(Debug)]
enum Lock {
    Client(concurrency::Mutex),
    /// With the server's lock service, for the lease of this session.
    Rpc(Session),
}

/// The unused locks, one per client, each with its own lease.
#[derive(Clone, Debug)]
struct Locks(Arc<Mutex<Vec<Lock>>>);

impl Locks {
    async fn new(clients: &[Client], kind: LockKind) -> client::Result<Self> {
        let mut idle_locks = Vec::new();
        for client in clients {
            let session = client.session().await?;
            idle_locks.push(if kind == LockKind::Rpc {
                Lock::Rpc(session)
            } else {
                Lock::Client(concurrency::Mutex::new(&session, LOCK))
            });
        }
        Ok(Self(Arc::new(Mutex::new(idle_locks))))
    }

    fn idle_locks(&self) -> std::sync::MutexGuard<'_, Vec<Lock>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn with_lock(&self, run: impl Future<Output = client::Result<()>>) -> client::Result<()> {
        let mut lock = self.idle_locks().pop().expect("no more requests at a time than clients");
        let result = lock.run_locked(run).await;
        self.idle_locks().push(lock);
        result
    }
}

impl Lock {
    /// Takes the lock, runs the transaction, and releases the lock even if the transaction fails.
    async fn run_locked(
        &mut self,
        run: impl Future<Output = client::Result<()>>,
    ) -> client::Result<()> {
        match self {
            Self::Client(mutex) => {
                mutex.lock().await?;
                let result = run.await;
                result.and(mutex.unlock().await)
            }
            Self::Rpc(session) => {
                let key = session.client().lock(LOCK, session.lease()).await?.key;
                let result = run.await;
                result.and(session.client().unlock(key).await.map(drop))
            }
        }
    }
}

pub(crate) async fn stm(session: &session::Session) -> Result<(), Failure> {
    let key_space = session.positive("keys")?;
    let keys_per_txn = session.number("keys-per-txn")?;
    if keys_per_txn > key_space {
        return Err(Failure::from(format!(
            "expected --keys-per-txn between 0 and {key_space}, got ({keys_per_txn})"
        )));
    }
    let write_percent = session.number("txn-wr-percent")?;
    if write_percent > 100 {
        return Err(Failure::from(format!(
            "expected [0, 100] --txn-wr-percent, got ({write_percent})"
        )));
    }
    let isolation = match session.input.text("isolation").as_str() {
        "c" => Isolation::ReadCommitted,
        "r" => Isolation::RepeatableReads,
        "s" => Isolation::Serializable,
        "ss" => Isolation::SerializableSnapshot,
        other => return Err(Failure::from(format!("unknown --isolation {other:?}"))),
    };
    let lock_kind = match session.input.text("stm-locker").as_str() {
        "stm" => None,
        "lock-client" => Some(LockKind::Client),
        "lock-rpc" => Some(LockKind::Rpc),
        other => return Err(Failure::from(format!("unexpected stm locker {other:?}"))),
    };
    let value_size = session.size("val-size")?;
    let workload = session.workload("total", "rate")?;
    let clients = session.clients().await?;
    let writes = keys_per_txn * write_percent / 100;
    let locks = match lock_kind {
        Some(kind) => Some(Locks::new(&clients, kind).await?),
        None => None,
    };
    let report = run_load(&clients, workload, session.per_second_stats(), move |client, _| {
        let keys = choose_keys(key_space, keys_per_txn);
        let locks = locks.clone();
        async move {
            let run = transaction(&client, isolation, keys, writes, value_size);
            match locks {
                Some(locks) => locks.with_lock(run).await,
                None => run.await,
            }
        }
    });
    session.report("", "stm", &report.await?);
    Ok(())
}

fn choose_keys(key_space: u64, count: u64) -> Vec<Vec<u8>> {
    let mut numbers = BTreeSet::new();
    while (numbers.len() as u64) < count {
        numbers.insert(fastrand::u64(..key_space));
    }
    numbers.into_iter().map(|number| keys::key(number, KEY_SIZE)).collect()
}

async fn transaction(
    client: &Client,
    isolation: Isolation,
    keys: Vec<Vec<u8>>,
    writes: u64,
    value_size: usize,
) -> client::Result<()> {
    let keys = Arc::new(keys);
    let apply = |txn: concurrency::StmTxn| {
        let keys = Arc::clone(&keys);
        async move {
            for (key, number) in keys.iter().zip(0..) {
                txn.get(key.clone()).await?;
                if number < writes {
                    txn.put(key.clone(), keys::random(value_size));
                }
            }
            Ok(())
        }
    };
    Stm::new(client).isolation(isolation).run(apply).await.map(drop)
}
