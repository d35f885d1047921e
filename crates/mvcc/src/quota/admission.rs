//! Admission control: decides whether a write is proposed, queued or rejected.
//!
//! A write is rejected only on applied usage. If in-flight writes could change the decision, it
//! waits for them. A reservation ([`Claim`]) may therefore be too high, as for a transaction,
//! without causing an error. A member knows only its own reservations, and keeps them within its
//! share of the remaining quota.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::Error;
use api::etcdserverpb as pb;
use api::range::prefix_end;
use api::request::PutRequestRef;
use known_bugs::known_bug;
use pb::request_op::Request;

use super::account::{Account, with_margin};
use super::claims::{Claim, Load, Place};
use super::ledger::Ledger;
use super::size;
use crate::{Reader, Rev};

/// This many updates may be in flight regardless of `keys=`. An update can recreate a key that is
/// deleted through another member.
pub const UPDATES_MIN: u64 = 1000;

/// What admission must know about the cluster.
#[derive(Clone, Copy, Debug)]
pub struct Sharing {
    /// The number of members that share the remaining quota of a prefix.
    pub members: u64,
    /// The size of the largest request, and so of the largest value.
    pub request_bytes_max: u64,
}

/// The admission result of a write that is not rejected.
#[derive(Debug)]
pub enum Verdict {
    /// It may be proposed. It holds a reservation if an enforced quota applies.
    Go(Option<Claim>),
    /// It is queued, and must be checked again when it [is due](Place::is_due).
    Wait(Place),
}

/// What a put does to the usage of its prefix.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Effect {
    #[default]
    Keeps,
    Grows,
    Creates,
}

/// What a request may put below one prefix.
#[derive(Debug, Default)]
struct Demand<'a> {
    /// One of the keys.
    key: &'a [u8],
    load: Load,
    effect: Effect,
    /// The present sizes of the records that `ignore_value` stores again: their sum, and the
    /// largest.
    copied: u64,
    copied_max: u64,
}

/// The puts of a transaction, in all branches and at any depth.
#[must_use]
pub fn puts(request: &pb::TxnRequest) -> Vec<PutRequestRef<'_>> {
    let mut found = Vec::new();
    for op in request.success.iter().chain(&request.failure) {
        match &op.request {
            Some(Request::RequestPut(put)) => found.push(PutRequestRef::from(put)),
            Some(Request::RequestTxn(nested)) => found.extend(puts(nested)),
            _ => {}
        }
    }
    found
}

impl Reader {
    /// Decides whether to admit a request that may make these puts. `place` is its queue position,
    /// if it has waited. `check_write` checks the user's permission for a key.
    ///
    /// # Errors
    /// If a quota does not admit one of the puts: the first error of `check_write`, or else
    /// [`Error::NoSpace`].
    #[inline]
    pub fn admit(
        &self,
        puts: &[PutRequestRef<'_>],
        place: Option<Place>,
        sharing: Sharing,
        mut check_write: impl FnMut(&[u8]) -> Result<(), Error>,
    ) -> Result<Verdict, Error> {
        if let Err(error) = puts.iter().try_for_each(|put| check_write(put.key)) {
            // Apply will reject it. It must neither delay the tenant, nor learn whether the
            // tenant's keys exist.
            let fits = puts.iter().all(|put| self.admits(put.key, put.value));
            return if fits { Ok(Verdict::Go(None)) } else { Err(error) };
        }
        // A large transaction that will be rejected must not hold the accounting lock exclusively.
        if puts.len() > 1
            && self.has_full_prefix()
            && let Some(put) = puts.iter().find(|put| !self.admits(put.key, put.value))
        {
            return Err(self.shared.quotas.ledger.write().refuse(put.key));
        }
        let mut ledger = self.shared.quotas.ledger.write();
        if let [put] = puts
            && !put.ignore_value
            && place.is_none()
        {
            match ledger.find(put.key) {
                None => return Ok(Verdict::Go(None)),
                // Far from the limits it does not matter whether the key exists, which only the
                // index could tell.
                Some((account, None)) if has_ample_headroom(account, sharing) => {
                    let claim = Claim::of_put(&account.line, size(put.key, put.value));
                    return Ok(Verdict::Go(Some(claim)));
                }
                Some(_) => {}
            }
        }
        self.check_puts(&mut ledger, puts, place, sharing)
    }

    #[inline(never)]
    fn check_puts(
        &self,
        ledger: &mut Ledger,
        puts: &[PutRequestRef<'_>],
        place: Option<Place>,
        sharing: Sharing,
    ) -> Result<Verdict, Error> {
        // No other write is checked until this one has its new queue position.
        let number = place.map(Place::into_number);
        let demands = match demands(ledger, puts, |key| self.current_row(key)) {
            Ok(demands) => demands,
            Err(key) => return Err(ledger.refuse(key)),
        };
        let mut loads = Vec::new();
        for demand in demands.into_values() {
            let newcomer = ledger.new_child(demand.key);
            let account = newcomer.as_ref().or_else(|| ledger.account(demand.key));
            let account = account.expect("the key is under a quota");
            if copies_too_much(account, &demand) {
                return Err(ledger.refuse(demand.key));
            }
            let line = Arc::clone(&account.line);
            let claimed = line.load();
            let is_next = number.map_or(!line.has_places(), |number| line.is_next(number));
            // The write that crosses a limit succeeds, but may copy only one value with
            // `ignore_value`.
            let copies = claimed.copies + demand.load.copies.saturating_sub(1);
            let fits = claimed.puts == 0
                || has_headroom(account, Load { copies, ..claimed }, demand.effect, sharing);
            if !(is_next && fits) {
                let number = number.unwrap_or_else(|| ledger.lines.next_number());
                return Ok(Verdict::Wait(Place::new(line, number, is_next.then_some(claimed))));
            }
            loads.push((line, demand.load));
        }
        Ok(Verdict::Go((!loads.is_empty()).then(|| Claim::of(loads))))
    }

    /// Decides whether to admit a LeaseGrant, which belongs to no prefix but takes space.
    ///
    /// # Errors
    /// [`Error::NoSpace`] if the user may write only to full prefixes, and so has no new key for
    /// the lease.
    pub fn admit_lease(&self, users: &auth::Reader, user: &auth::Identity) -> Result<(), Error> {
        let ranges = users.writable_ranges(user);
        let Some((first, _)) = ranges.first() else { return Ok(()) };
        let mut ledger = self.shared.quotas.ledger.write();
        let is_shut_out = ranges.iter().all(|(from, end)| is_full(&ledger, from, end));
        if is_shut_out { Err(ledger.refuse(first)) } else { Ok(()) }
    }
}

/// Adds up the puts by their prefixes. The error is a key that its prefix does not admit.
fn demands<'a>(
    ledger: &Ledger,
    puts: &[PutRequestRef<'a>],
    current: impl Fn(&[u8]) -> Option<Rev>,
) -> Result<BTreeMap<&'a [u8], Demand<'a>>, &'a [u8]> {
    let mut demands = BTreeMap::new();
    for &PutRequestRef { key, value, ignore_value, .. } in puts {
        let Some((owner, new_child)) = ledger.find(key) else { continue };
        let account = new_child.is_none().then_some(owner);
        let sent = size(key, value);
        if account.is_some_and(|account| !account.admits(sent, || current(key))) {
            return Err(key);
        }
        if owner.usage.limits.is_report_only {
            continue;
        }
        let row = current(key);
        let stored = account.zip(row).and_then(|(account, row)| account.size_of(row)).unwrap_or(0);
        let prefix = new_child.unwrap_or(&key[..owner.prefix().len()]);
        let demand = demands.entry(prefix).or_insert(Demand { key, ..Demand::default() });
        demand.load.bytes += u64::from(sent);
        demand.load.puts += 1;
        let mut copies_value = ignore_value;
        if known_bug!("ignore-value-under-reserved") {
            copies_value = false;
        }
        if copies_value {
            demand.load.copies += 1;
            demand.copied += u64::from(stored);
            demand.copied_max = demand.copied_max.max(stored.into());
        } else if row.is_none() {
            demand.effect = Effect::Creates;
        } else if sent > stored {
            demand.effect = demand.effect.max(Effect::Grows);
        }
    }
    Ok(demands)
}

/// Whether the values that a request stores again would use up `written=` even without the largest
/// of them.
fn copies_too_much(account: &Account, demand: &Demand<'_>) -> bool {
    let written = account.usage.written + demand.copied - demand.copied_max;
    account.usage.limits.written.is_some_and(|(limit, _)| written >= with_margin(limit))
}

/// Whether the account admits any put now.
#[inline]
fn has_ample_headroom(account: &Account, sharing: Sharing) -> bool {
    !account.line.has_places()
        && !account.is_full()
        && has_headroom(account, account.line.load(), Effect::Creates, sharing)
}

/// Whether the account would still admit a write with this effect if each member added `claimed`.
#[inline]
fn has_headroom(account: &Account, claimed: Load, effect: Effect, sharing: Sharing) -> bool {
    let Sharing { members, request_bytes_max } = sharing;
    let usage = &account.usage;
    let fits = |claimed: u64, used: u64, end: u64| {
        claimed.saturating_mul(members) < end.saturating_sub(used)
    };
    let fits_bytes = |limit: u64| match effect {
        Effect::Creates => fits(claimed.bytes, usage.bytes, limit),
        Effect::Grows => {
            fits(claimed.bytes, usage.bytes, account.ceiling.unwrap_or(with_margin(limit)))
        }
        Effect::Keeps => claimed.bytes < request_bytes_max || fits(claimed.bytes, 0, limit),
    };
    let fits_keys = |limit: u64| match effect {
        Effect::Creates => fits(claimed.puts, usage.keys, limit),
        Effect::Grows | Effect::Keeps => claimed.puts < UPDATES_MIN || fits(claimed.puts, 0, limit),
    };
    let fits_written = |limit: u64| {
        // A put through any member can enlarge a value before it is stored again.
        let bytes = claimed.copies.saturating_mul(request_bytes_max).saturating_add(claimed.bytes);
        let end = if effect == Effect::Creates { limit } else { with_margin(limit) };
        fits(bytes, usage.written, end)
    };
    if known_bug!("quota-not-reserved") {
        return true;
    }
    usage.limits.bytes.is_none_or(fits_bytes)
        && usage.limits.keys.is_none_or(fits_keys)
        && usage.limits.written.is_none_or(|(limit, _)| fits_written(limit))
}

/// Whether all keys from `from` on, and before `end` unless that is empty, are in full prefixes.
fn is_full(ledger: &Ledger, from: &[u8], end: &[u8]) -> bool {
    let mut from = from.to_vec();
    while end.is_empty() || from.as_slice() < end {
        let Some(account) = ledger.account(&from).filter(|account| account.is_full()) else {
            return false;
        };
        let scope = &account.usage.scope;
        let prefix =
            if scope.is_per_child { scope.child_of(&from) } else { Some(account.prefix()) };
        // Children lie between the keys that are in no child.
        let Some(prefix) = prefix else { return end.strip_suffix(b"\0") == Some(from.as_slice()) };
        from = prefix_end(prefix).to_vec();
        if from == b"\0" {
            break;
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::thread;
    use std::time::Duration;

    use backend::Backend;
    use platform::MemDisk;

    use super::{PutRequestRef, Sharing};
    use crate::Store;
    use crate::quota::Rules;

    #[test]
    fn a_transaction_gives_the_ledger_up_before_it_reaches_the_put_that_is_refused() {
        let opened = Backend::open(MemDisk::new(), Path::new("db"), backend::Options::default());
        let (mut backend, _committer) = opened.expect("a backend");
        let (mut store, _) = Store::restore(&mut backend).expect("a store");
        store.set_quotas(&Rules::parse(&["a/ keys=1"]).expect("a rule"), Duration::ZERO);
        let mut txn = store.begin(&mut backend, false);
        txn.put(b"a/old", b"", 0, false).expect("a put");
        drop(txn.finish());

        let reader = store.reader();
        let put = |key: &'static [u8]| PutRequestRef { key, ..PutRequestRef::default() };
        let puts = [put(b"a/old"), put(b"a/new")];
        let sharing = Sharing { members: 1, request_bytes_max: 1000 };
        let is_admitted = || reader.admit(&puts, None, sharing, |_| Ok(())).is_ok();
        assert!(!is_admitted());

        let ledger = &reader.shared.quotas.ledger;
        thread::scope(|scope| {
            // The transaction stops at its first put, where it needs the index.
            let index = reader.shared.index.write();
            let transaction = scope.spawn(is_admitted);
            while !ledger.is_locked() && !transaction.is_finished() {
                thread::yield_now();
            }
            // A writer counts as holding the lock as soon as it waits only for readers.
            let writer = scope.spawn(|| ledger.write().set_rules(&Rules::default()));
            while !ledger.is_locked_exclusive() && !writer.is_finished() {
                thread::yield_now();
            }
            drop(index);
            assert!(transaction.join().expect("no panic"), "the rule has ended between the puts");
        });
    }
}
