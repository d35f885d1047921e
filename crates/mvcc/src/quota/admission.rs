//! Admission control: decides whether a write is proposed, queued or rejected.
//!
//! A write is rejected only on applied usage. If in-flight writes could change the decision, it
//! waits for them. A reservation ([`QuotaReservation`]) may therefore be too high, as for a
//! transaction, without causing an error. A member knows only its own reservations, and keeps them
//! within its share of the remaining quota.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::Error;
use api::etcdserverpb as pb;
use api::range::prefix_end;
use api::request::PutRequestRef;
use known_bugs::known_bug;
use pb::request_op::Request;

use super::account::{Account, with_margin};
use super::accounting::Accounting;
use super::reservations::{QueuePosition, QuotaReservation, Reservation};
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
pub enum QuotaDecision {
    /// It is admitted, and may be proposed. It holds a reservation if an enforced quota applies.
    Go(Option<QuotaReservation>),
    /// It is queued, and must be checked again when it [is due](QueuePosition::is_due).
    Wait(QueuePosition),
}

/// What a put does to the usage of its prefix.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Effect {
    #[default]
    NoGrowth,
    Grows,
    Creates,
}

/// What a request may put below one prefix.
#[derive(Debug, Default)]
struct PrefixDemand<'a> {
    /// One of the keys.
    key: &'a [u8],
    reservation: Reservation,
    effect: Effect,
    /// The present sizes of the records that `ignore_value` stores again: their sum, and the
    /// largest.
    copied_bytes: u64,
    copied_bytes_max: u64,
}

/// The puts of a transaction, in all branches and at any depth.
#[must_use]
pub fn puts(request: &pb::TxnRequest) -> Vec<PutRequestRef<'_>> {
    let mut all_puts = Vec::new();
    for op in request.success.iter().chain(&request.failure) {
        match &op.request {
            Some(Request::RequestPut(put)) => all_puts.push(PutRequestRef::from(put)),
            Some(Request::RequestTxn(nested)) => all_puts.extend(puts(nested)),
            _ => {}
        }
    }
    all_puts
}

impl Reader {
    /// Decides whether to admit a request that may make these puts. `queue_position` is its queue
    /// position, if it has waited. `check_write` checks the user's permission for a key.
    ///
    /// # Errors
    /// If a quota does not admit one of the puts: the first error of `check_write`, or else
    /// [`Error::NoSpace`].
    #[inline]
    pub fn admit(
        &self,
        puts: &[PutRequestRef<'_>],
        queue_position: Option<QueuePosition>,
        sharing: Sharing,
        mut check_write: impl FnMut(&[u8]) -> Result<(), Error>,
    ) -> Result<QuotaDecision, Error> {
        if let Err(error) = puts.iter().try_for_each(|put| check_write(put.key)) {
            // Apply will reject it. It must neither delay the tenant, nor learn whether the
            // tenant's keys exist.
            let is_admitted = puts.iter().all(|put| self.admits(put.key, put.value));
            return if is_admitted { Ok(QuotaDecision::Go(None)) } else { Err(error) };
        }
        // A large transaction that will be rejected must not hold the accounting lock exclusively.
        if puts.len() > 1
            && self.has_full_prefix()
            && let Some(put) = puts.iter().find(|put| !self.admits(put.key, put.value))
        {
            return Err(self.shared.quotas.accounting.write().reject(put.key));
        }
        let mut accounting = self.shared.quotas.accounting.write();
        if let [put] = puts
            && !put.ignore_value
            && queue_position.is_none()
        {
            match accounting.find(put.key) {
                None => return Ok(QuotaDecision::Go(None)),
                // Far from the limits it does not matter whether the key exists, which only the
                // index could tell.
                Some((account, None)) if has_ample_headroom(account, sharing) => {
                    let reservation =
                        QuotaReservation::of_put(&account.queue, size(put.key, put.value));
                    return Ok(QuotaDecision::Go(Some(reservation)));
                }
                Some(_) => {}
            }
        }
        self.check_puts(&mut accounting, puts, queue_position, sharing)
    }

    #[inline(never)]
    fn check_puts(
        &self,
        accounting: &mut Accounting,
        puts: &[PutRequestRef<'_>],
        queue_position: Option<QueuePosition>,
        sharing: Sharing,
    ) -> Result<QuotaDecision, Error> {
        // No other write is checked until this one has its new queue position.
        let sequence = queue_position.map(QueuePosition::into_sequence);
        let demands = match demands(accounting, puts, |key| self.latest_rev(key)) {
            Ok(demands) => demands,
            Err(key) => return Err(accounting.reject(key)),
        };
        let mut reservations = Vec::new();
        for demand in demands.into_values() {
            let new_account = accounting.new_child(demand.key);
            let account = new_account.as_ref().or_else(|| accounting.account(demand.key));
            let account = account.expect("the key is under a quota");
            if exceeds_write_limit_by_copies(account, &demand) {
                return Err(accounting.reject(demand.key));
            }
            let queue = Arc::clone(&account.queue);
            let reserved = queue.load();
            let is_next = match sequence {
                Some(sequence) => queue.is_next(sequence),
                None => !queue.has_waiters(),
            };
            // The write that crosses a limit succeeds, but may copy only one value with
            // `ignore_value`.
            let copies = reserved.copies + demand.reservation.copies.saturating_sub(1);
            let fits = reserved.puts == 0
                || has_headroom(
                    account,
                    Reservation { copies, ..reserved },
                    demand.effect,
                    sharing,
                );
            if !(is_next && fits) {
                let sequence = sequence.unwrap_or_else(|| accounting.queues.next_sequence());
                let blocked_by = if is_next { Some(reserved) } else { None };
                return Ok(QuotaDecision::Wait(QueuePosition::new(queue, sequence, blocked_by)));
            }
            reservations.push((queue, demand.reservation));
        }
        let reservation =
            if reservations.is_empty() { None } else { Some(QuotaReservation::of(reservations)) };
        Ok(QuotaDecision::Go(reservation))
    }

    /// Decides whether to admit a LeaseGrant, which belongs to no prefix but takes space.
    ///
    /// # Errors
    /// [`Error::NoSpace`] if the user may write only to full prefixes, and so has no new key for
    /// the lease.
    pub fn admit_lease(&self, users: &auth::Reader, user: &auth::Identity) -> Result<(), Error> {
        let ranges = users.writable_ranges(user);
        let Some((first, _)) = ranges.first() else { return Ok(()) };
        let mut accounting = self.shared.quotas.accounting.write();
        let are_all_full = ranges.iter().all(|(from, end)| is_full(&accounting, from, end));
        if are_all_full { Err(accounting.reject(first)) } else { Ok(()) }
    }
}

/// Adds up the puts by their prefixes. The error is a key that its prefix does not admit.
fn demands<'a>(
    accounting: &Accounting,
    puts: &[PutRequestRef<'a>],
    find_latest_rev: impl Fn(&[u8]) -> Option<Rev>,
) -> Result<BTreeMap<&'a [u8], PrefixDemand<'a>>, &'a [u8]> {
    let mut demands = BTreeMap::new();
    for &PutRequestRef { key, value, ignore_value, .. } in puts {
        let Some((owner, new_child)) = accounting.find(key) else { continue };
        let account = if new_child.is_none() { Some(owner) } else { None };
        let put_size = size(key, value);
        if account.is_some_and(|account| !account.admits(put_size, || find_latest_rev(key))) {
            return Err(key);
        }
        if owner.usage.limits.is_report_only {
            continue;
        }
        let latest_rev = find_latest_rev(key);
        let stored_size = match (account, latest_rev) {
            (Some(account), Some(rev)) => account.size_of(rev).unwrap_or(0),
            _ => 0,
        };
        let prefix = new_child.unwrap_or(&key[..owner.prefix().len()]);
        let demand =
            demands.entry(prefix).or_insert(PrefixDemand { key, ..PrefixDemand::default() });
        demand.reservation.bytes += u64::from(put_size);
        demand.reservation.puts += 1;
        let mut copies_value = ignore_value;
        if known_bug!("ignore-value-under-reserved") {
            copies_value = false;
        }
        if copies_value {
            demand.reservation.copies += 1;
            demand.copied_bytes += u64::from(stored_size);
            demand.copied_bytes_max = demand.copied_bytes_max.max(stored_size.into());
        } else if latest_rev.is_none() {
            demand.effect = Effect::Creates;
        } else if put_size > stored_size {
            demand.effect = demand.effect.max(Effect::Grows);
        }
    }
    Ok(demands)
}

/// Whether the values that a request stores again would use up `written=` even without the largest
/// of them.
fn exceeds_write_limit_by_copies(account: &Account, demand: &PrefixDemand<'_>) -> bool {
    let written = account.usage.written + demand.copied_bytes - demand.copied_bytes_max;
    account.usage.limits.written.is_some_and(|(limit, _)| written >= with_margin(limit))
}

/// Whether the account admits any put now.
#[inline]
fn has_ample_headroom(account: &Account, sharing: Sharing) -> bool {
    !account.queue.has_waiters()
        && !account.is_full()
        && has_headroom(account, account.queue.load(), Effect::Creates, sharing)
}

/// Whether the account would still admit a write with this effect if each member added `reserved`.
#[inline]
fn has_headroom(
    account: &Account,
    reserved: Reservation,
    effect: Effect,
    sharing: Sharing,
) -> bool {
    let Sharing { members, request_bytes_max } = sharing;
    let usage = &account.usage;
    let fits = |reserved: u64, used: u64, hard_limit: u64| {
        reserved.saturating_mul(members) < hard_limit.saturating_sub(used)
    };
    let fits_bytes = |limit: u64| match effect {
        Effect::Creates => fits(reserved.bytes, usage.bytes, limit),
        Effect::Grows => {
            fits(reserved.bytes, usage.bytes, account.hard_limit.unwrap_or(with_margin(limit)))
        }
        Effect::NoGrowth => reserved.bytes < request_bytes_max || fits(reserved.bytes, 0, limit),
    };
    let fits_keys = |limit: u64| match effect {
        Effect::Creates => fits(reserved.puts, usage.keys, limit),
        Effect::Grows | Effect::NoGrowth => {
            reserved.puts < UPDATES_MIN || fits(reserved.puts, 0, limit)
        }
    };
    let fits_written = |limit: u64| {
        // A put through any member can enlarge a value before it is stored again.
        let bytes =
            reserved.copies.saturating_mul(request_bytes_max).saturating_add(reserved.bytes);
        let hard_limit = if effect == Effect::Creates { limit } else { with_margin(limit) };
        fits(bytes, usage.written, hard_limit)
    };
    if known_bug!("quota-not-reserved") {
        return true;
    }
    usage.limits.bytes.is_none_or(fits_bytes)
        && usage.limits.keys.is_none_or(fits_keys)
        && usage.limits.written.is_none_or(|(limit, _)| fits_written(limit))
}

/// Whether all keys from `from` on, and before `end` unless that is empty, are in full prefixes.
fn is_full(accounting: &Accounting, from: &[u8], end: &[u8]) -> bool {
    let mut from = from.to_vec();
    while end.is_empty() || from.as_slice() < end {
        let Some(account) = accounting.account(&from).filter(|account| account.is_full()) else {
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
    use testkit::eventually;

    use super::{PutRequestRef, Sharing};
    use crate::Store;
    use crate::quota::Rules;

    #[test]
    fn a_transaction_releases_the_accounting_lock_before_it_reaches_the_rejected_put() {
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

        let accounting = &reader.shared.quotas.accounting;
        thread::scope(|scope| {
            // The transaction stops at its first put, where it needs the index.
            let index = reader.shared.index.write();
            let transaction = scope.spawn(is_admitted);
            eventually("the transaction to lock the accounting", || {
                accounting.is_locked() || transaction.is_finished()
            });
            // A writer that waits keeps further readers out.
            let writer = scope.spawn(|| accounting.write().set_rules(&Rules::default()));
            eventually("the writer to wait for the accounting", || {
                accounting.try_read().is_none() || writer.is_finished()
            });
            drop(index);
            assert!(transaction.join().expect("no panic"), "the rule has ended between the puts");
        });
    }
}
