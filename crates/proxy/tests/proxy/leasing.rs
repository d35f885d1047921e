//! `--experimental-leasing-prefix`.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use client::Client;
use fastrand::Rng;
use sim::check::linearizability::{
    Call, NO_RESPONSE, RegisterOp, is_linearizable, shortest_failing_prefix,
};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::security::{add_users, with_token};
use crate::support::{Link, Result, eventually, proxy, run, started};

const LEASING: &[&str] = &["--experimental-leasing-prefix=l/"];

/// The calls on one key, with the times of a logical clock.
#[derive(Default)]
struct Register {
    key: String,
    clock: Cell<u64>,
    calls: RefCell<Vec<Call>>,
}

impl Register {
    fn now(&self) -> u64 {
        self.clock.replace(self.clock.get() + 1)
    }

    async fn read(&self, client: &Client) -> Result {
        let start = self.now();
        let found = client.get(self.key.as_str()).await?.kvs.pop();
        let value = found.map(|kv| kv.value_lossy().parse()).transpose()?;
        let call = Call { start, end: self.now(), register_op: RegisterOp::Read(value) };
        self.calls.borrow_mut().push(call);
        Ok(())
    }

    /// Makes a random call. Some writes are given up early, and may take effect later.
    async fn call(&self, client: &Client, rng: &mut Rng) {
        let start = self.now();
        let client = match rng.u8(..4) {
            0 => client.with_timeout(Duration::from_millis(rng.u64(..3))),
            _ => client.clone(),
        };
        let key = self.key.as_str();
        let (value, is_acknowledged) = match rng.u8(..8) {
            0 => (None, client.delete(key).prefix().await.is_ok()),
            1 | 2 => (Some(start), client.put(key, start.to_string()).await.is_ok()),
            // A read that has failed says nothing.
            _ => return self.read(&client).await.unwrap_or(()),
        };
        let end = if is_acknowledged { self.now() } else { NO_RESPONSE };
        self.calls.borrow_mut().push(Call { start, end, register_op: RegisterOp::Write(value) });
    }
}

/// Lets each client read a new key at about the same time, and then make random calls on it.
async fn contend(register: Rc<Register>, clients: [Client; 4], mut rng: Rng) {
    let mut workers = JoinSet::new();
    for client in clients {
        let register = Rc::clone(&register);
        let mut rng = rng.fork();
        workers.spawn_local(async move {
            sleep(Duration::from_millis(rng.u64(..6))).await;
            register.read(&client).await.expect("a read");
            for _ in 0..2 {
                register.call(&client, &mut rng).await;
            }
        });
    }
    workers.join_all().await;
}

#[test]
fn reads_through_leasing_proxies_are_linearizable() {
    run(async |setup| {
        let slow = Link::new(&setup.member, true).await?;
        let (_, one) = proxy(&format!("{},{}", setup.member, slow.address), LEASING).await?;
        let (_, other) = proxy(&setup.member, LEASING).await?;
        let mut rng = Rng::with_seed(1);
        for round in 0..8 {
            let mut keys = JoinSet::new();
            for number in 0..10 {
                let key = format!("k{round}/{number}/");
                let register = Rc::new(Register { key, ..Register::default() });
                // For every other key, a single proxy has all calls, and so keeps its lease.
                let last = if number % 2 == 0 { &one } else { &other };
                let clients = [&one, &one, &one, last].map(Client::clone);
                let readers = [&setup.direct_client, &one, &other, &one].map(Client::clone);
                let calls = contend(Rc::clone(&register), clients, rng.fork());
                keys.spawn_local(async move {
                    calls.await;
                    for client in readers {
                        register.read(&client).await.expect("a read");
                    }
                    register.calls.take()
                });
            }
            for _ in 0..4 {
                slow.pause_responses();
                sleep(Duration::from_millis(rng.u64(..10))).await;
            }
            slow.resume_responses();
            for calls in keys.join_all().await {
                let failure = || shortest_failing_prefix(&calls);
                assert_eq!(is_linearizable(&calls), Ok(true), "{:?}", failure());
            }
        }
        // The proxy still caches.
        one.get("new").await?;
        let kv_calls =
            async || Result::Ok(started(setup, "Txn").await? + started(setup, "Range").await?);
        let before = kv_calls().await?;
        for _ in 0..50 {
            one.get("new").await?;
        }
        // A few calls may belong to earlier rounds, or to the proxies' checks of authentication.
        assert!(kv_calls().await? < before + 50);
        Ok(())
    });
}

#[test]
fn a_write_with_a_token_respects_leases_once_authentication_is_off() {
    run(async |setup| {
        let [root, ..] = add_users(&setup.direct_client).await?;
        with_token(&setup.member, &root).await?.auth_disable().await?;
        let (address, anonymous) = proxy(&setup.member, LEASING).await?;
        eventually("a lease on the key", async || {
            anonymous.get("k").await?;
            Ok(setup.direct_client.get("l/k").await?.count == 1)
        })
        .await?;
        with_token(&address, &root).await?.put("k", "v").await?;
        assert_eq!(anonymous.get("k").await?.count, 1);

        // The proxy is not told that authentication is on again.
        setup.direct_client.auth_enable().await?;
        let root = setup.direct_client.authenticate("root", "password").await?.token;
        let written = with_token(&address, &root).await?.put("k", "w").prev_kv().await?;
        assert_eq!(written.prev_kv.map(|kv| kv.version), Some(1));
        Ok(())
    });
}

#[test]
fn a_proxy_that_has_not_noticed_the_end_of_authentication_respects_the_leases_of_another() {
    run(async |setup| {
        let [root, ..] = add_users(&setup.direct_client).await?;
        let (address, writer) = proxy(&setup.member, LEASING).await?;
        with_token(&address, &root).await?.put("k", "old").await?;
        with_token(&setup.member, &root).await?.auth_disable().await?;
        let (_, reader) = proxy(&setup.member, LEASING).await?;
        eventually("a lease on the key", async || {
            reader.get("k").await?;
            Ok(setup.direct_client.get("l/k").await?.count == 1)
        })
        .await?;
        writer.put("k", "new").await?;
        assert_eq!(reader.get("k").await?.kvs[0].value, "new");
        Ok(())
    });
}
