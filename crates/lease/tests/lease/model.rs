//! Makes random calls and compares the results with a simple model that looks at every lease each
//! time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use backend::Backend;
use lease::{Error, Lessor, Primary, Succession};
use proptest::prelude::{Just, Strategy, any, prop, prop_oneof, proptest};

use crate::{backend, restore};

#[derive(Clone, Copy, Debug)]
enum Call {
    Grant(i64, i64),
    Revoke(i64),
    Attach(i64, u8),
    Detach(i64, u8),
    Renew(i64),
    Promote(u64),
    Wait(u64),
    Restart,
}

/// Few different IDs, including negative and extreme ones, so that calls often use the same lease.
fn id() -> impl Strategy<Value = i64> {
    prop_oneof![Just(-1), Just(0), Just(1), Just(7), Just(i64::MIN), Just(i64::MAX)]
}

fn call() -> impl Strategy<Value = Call> {
    let ttl = prop_oneof![4 => -1..20_i64, 2 => Just(1000), 1 => 8_999_999_999..9_000_000_002_i64];
    prop_oneof![
        4 => (id(), ttl).prop_map(|(id, ttl)| Call::Grant(id, ttl)),
        2 => id().prop_map(Call::Revoke),
        2 => (id(), any::<u8>()).prop_map(|(id, key)| Call::Attach(id, key)),
        1 => (id(), any::<u8>()).prop_map(|(id, key)| Call::Detach(id, key)),
        2 => id().prop_map(Call::Renew),
        2 => (0..3000_u64).prop_map(Call::Promote),
        6 => prop_oneof![6 => 0..8000_u64, 1 => Just(300_000)].prop_map(Call::Wait),
        1 => Just(Call::Restart),
    ]
}

#[derive(Clone, Debug, Default)]
struct Lease {
    ttl: i64,
    remaining: i64,
    keys: BTreeSet<u8>,
    expiry: Duration,
    /// It is not handed out again before this time.
    retry_at: Duration,
}

impl Lease {
    fn start_timer(&mut self, now: Duration) {
        let ttl = if self.remaining > 0 { self.remaining } else { self.ttl };
        self.expiry = now + Duration::from_secs(ttl as u64);
        self.retry_at = Duration::ZERO;
    }
}

struct Harness {
    backend: Backend,
    lessor: Lessor,
    primary: Primary,
    model: BTreeMap<i64, Lease>,
    now: Duration,
}

impl Harness {
    fn call(&mut self, call: Call) {
        let Self { backend, lessor, primary, model, now } = self;
        match call {
            Call::Grant(id, ttl) => {
                let expected = match ttl {
                    _ if id == 0 => Err(Error::NotFound),
                    9_000_000_001.. => Err(Error::TtlTooLarge),
                    _ if model.contains_key(&id) => Err(Error::Exists),
                    ttl => Ok(ttl.max(2)),
                };
                assert_eq!(lessor.grant(backend, id, ttl), expected);
                primary.follow(id, &lessor.table(), *now);
                if let Ok(ttl) = expected {
                    model.entry(id).or_insert(Lease { ttl, ..Lease::default() }).start_timer(*now);
                }
            }
            Call::Revoke(id) => {
                let revoked = lessor.revoke(backend, id).ok();
                primary.follow(id, &lessor.table(), *now);
                let revoked = revoked.map(|keys| keys.iter().map(|key| key[0]).collect());
                assert_eq!(revoked, model.remove(&id).map(|lease| lease.keys));
            }
            Call::Attach(id, key) => {
                let lease = model.get_mut(&id);
                assert_eq!(lessor.attach(id, &[key]), lease.is_some());
                lease.map(|lease| lease.keys.insert(key));
            }
            Call::Detach(id, key) => {
                lessor.detach(id, &[key]);
                model.get_mut(&id).map(|lease| lease.keys.remove(&key));
            }
            Call::Renew(id) => {
                primary.renew(id, *now);
                if let Some(lease) = model.get_mut(&id) {
                    lease.expiry = lease.expiry.max(*now + Duration::from_secs(lease.ttl as u64));
                }
            }
            Call::Promote(extension) => self.promote(Duration::from_millis(extension)),
            Call::Restart => {
                let mut restored = restore(backend);
                for (&id, lease) in &*model {
                    lease.keys.iter().for_each(|&key| assert!(restored.attach(id, &[key])));
                }
                lessor.replace(restored);
                self.promote(Duration::ZERO);
            }
            Call::Wait(millis) => self.wait(Duration::from_millis(millis)),
        }
    }

    fn checkpoint(&mut self, now: Duration) {
        for (id, remaining) in self.primary.take_checkpoints(Duration::ZERO, now) {
            let lease = self.model.get_mut(&id).expect("a lease that is there");
            assert_eq!(
                remaining.cast_unsigned(),
                (lease.expiry - now).as_millis().div_ceil(1000) as u64
            );
            assert!(remaining > 0 && remaining < lease.ttl);
            self.lessor.apply_checkpoint(&mut self.backend, id, remaining, true);
            lease.remaining = remaining;
        }
    }

    fn promote(&mut self, extension: Duration) {
        self.primary = Primary::new(&self.lessor.table(), true, Succession::default(), self.now);
        self.primary.extend(self.now + extension);
        self.model.values_mut().for_each(|lease| lease.start_timer(self.now + extension));
    }

    /// Advances the clock by `time`, and then by the grace period for expired leases.
    fn wait(&mut self, time: Duration) {
        let found_at = self.now + time;
        self.checkpoint(found_at);
        let is_due = |lease: &Lease| lease.expiry.max(lease.retry_at) <= found_at;
        let is_in_grace = self.primary.next_expiry().is_some_and(|due| due <= found_at);
        assert_eq!(self.primary.take_expired(&self.lessor.table(), found_at), [0; 0]);
        self.now = found_at + Duration::from_millis(100);
        let mut expected = Vec::new();
        for (&id, lease) in self.model.iter_mut().filter(|(_, lease)| is_due(lease)) {
            lease.retry_at = self.now + Duration::from_secs(3);
            expected.push(id);
        }
        let mut expired = Vec::new();
        if is_in_grace {
            expired = self.primary.take_expired(&self.lessor.table(), self.now);
        }
        expired.sort_unstable();
        assert_eq!(expired, expected);
    }

    fn compare(&self, reader: &lease::Reader) {
        let table = reader.table();
        for (&id, lease) in &self.model {
            let found = table.get(id).expect("there");
            assert_eq!((found.ttl, found.remaining_ttl), (lease.ttl, lease.remaining));
            let remaining = match lease.expiry.as_millis() as i64 - self.now.as_millis() as i64 {
                millis @ 1.. => (millis - 1) / 1000,
                millis => millis / 1000,
            };
            assert_eq!(self.primary.remaining(id, self.now), Some(remaining));
            assert!(table.keys(id).map(|key| key[0]).eq(lease.keys.iter().copied()));
        }
        let mut ids: Vec<i64> = table.ids().collect();
        assert!(ids.iter().eq(self.model.keys()));
        self.primary.sort(&mut ids);
        assert!(ids.is_sorted_by_key(|id| (self.model[id].expiry, *id)));
    }
}

proptest! {
    #[test]
    fn agrees_with_the_model(calls in prop::collection::vec(call(), 1..60)) {
        let backend = backend();
        let lessor = restore(&backend);
        let reader = lessor.reader();
        let now = Duration::from_secs(1);
        let primary = Primary::new(&reader.table(), true, Succession::default(), now);
        let mut run = Harness { backend, lessor, primary, model: BTreeMap::new(), now };
        for call in calls {
            run.call(call);
            run.compare(&reader);
        }
    }
}
