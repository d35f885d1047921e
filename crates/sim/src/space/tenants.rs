//! Tenants that write below `t/`, and a reference model of what their quotas must count and reject.

use std::collections::BTreeMap;

use api::internal::OpRef;
use api::key_value::KeyValueRef;
use api::range::prefix_end;
use api::service::Rpc;
use api::{Error, etcdserverpb as pb};
use bytes::Bytes;
use gate::{Decision, Need};
use mvcc::quota::{QueuePosition, QuotaDecision, QuotaReservation, Rules, Sharing, Usage, puts};
use mvcc::{RangeArgs, Reader};
use pb::request_op::Request;
use prost::Message as _;

use crate::process::Process;
use crate::rng::Rng;
use crate::world::World;

const PREFIXES: [&str; 4] = ["t/a/", "t/b/", "t/c/", "t/"];
/// The prefixes of the sets of rules that the operator chooses from.
const RULE_PREFIX_SETS: [&[&str]; 6] =
    [&[], &["t/*"], &["t/a/", "t/*"], &["t/b/", "t/*"], &["t/a/", "t/b/"], &["t/"]];
const LIMITS: [&str; 6] = [
    "bytes=3000",
    "bytes=20000",
    "keys=2",
    "written=6000/1s",
    "bytes=1GB keys=1000",
    "keys=1 report-only",
];
const VALUE_BYTES_MAX: u64 = 8000;
/// Stands for `--max-request-bytes`.
const REQUEST_BYTES_MAX: u64 = VALUE_BYTES_MAX + 100;
/// The puts that a tenant sends at once.
const BURST: u64 = 6;

/// A write that waits for earlier ones to its prefix, in the process with this incarnation.
#[derive(Debug)]
struct QueuedWrite {
    node: usize,
    incarnation: u64,
    queue_slot: QueuePosition,
    request: Request,
}

#[derive(Debug)]
pub(crate) struct Tenants {
    rng: Rng,
    /// The keys of each prefix. With many, the current keys fill the database.
    keys: u64,
    queued_writes: Vec<QueuedWrite>,
    /// The prefixes of all rules that were drawn, by their checksum.
    prefixes_by_checksum: BTreeMap<u32, &'static [&'static str]>,
}

/// The name of the account that a key belongs to.
fn account_of(rule_prefixes: &[&str], key: &str) -> Option<String> {
    let rule = rule_prefixes.iter().find(|rule| key.starts_with(rule.trim_end_matches('*')))?;
    let child =
        PREFIXES[..3].iter().find(|prefix| rule.ends_with('*') && key.starts_with(**prefix));
    Some((*child.unwrap_or(rule)).to_owned())
}

/// The tenants' keys, each with its size.
fn stored_keys(reader: &Reader) -> Vec<(String, u64)> {
    let mut keys = Vec::new();
    let all = RangeArgs { key: b"t/", range_end: b"t0", ..RangeArgs::default() };
    let read = reader.range(&all, |record| {
        let record = KeyValueRef::decode(&record).expect("a row");
        keys.push((
            record.key.escape_ascii().to_string(),
            (record.key.len() + record.value.len()) as u64,
        ));
    });
    read.expect("the newest revision can be read");
    keys
}

fn reader_of(world: &World, node: usize) -> Option<Reader> {
    world.nodes[node].process.as_ref().map(|process| process.reader.clone())
}

/// Returns whether the member has admitted the request.
fn send(
    world: &mut World,
    node: usize,
    op: OpRef<'_>,
    reservation: Option<QuotaReservation>,
) -> bool {
    let id = world.next_request_id(node);
    world.check_gate(node, Need::of(Rpc::KvTxn, false)) == Decision::Serve
        && world.admit_request(node, id, op, reservation)
}

fn delete(world: &mut World, node: usize, prefix: &str) {
    let range_end = prefix_end(prefix.as_bytes());
    let delete =
        pb::DeleteRangeRequest { key: prefix.to_owned().into(), range_end, prev_kv: false };
    send(world, node, OpRef::DeleteRange(&delete.encode_to_vec()), None);
}

fn branch(request: Request) -> Vec<pb::RequestOp> {
    vec![pb::RequestOp { request: Some(request) }]
}

fn put_of(key: &str, value: &Bytes) -> pb::PutRequest {
    pb::PutRequest { key: key.to_owned().into(), value: value.clone(), ..Default::default() }
}

/// How close an account is to its limits.
#[derive(Debug, Default)]
struct QuotaState {
    /// Whether an enforced limit is reached.
    is_full: bool,
    /// Whether a byte limit is exceeded by a tenth.
    is_beyond_margin: bool,
}

fn quota_state(usage: &Usage) -> QuotaState {
    let limits = usage.limits;
    let has_bytes = |tenths: u64| {
        limits.bytes.is_some_and(|limit| usage.bytes * 10 >= limit * tenths)
            || limits.written.is_some_and(|(limit, _)| usage.written * 10 >= limit * tenths)
    };
    let is_full = has_bytes(10) || limits.keys.is_some_and(|limit| usage.keys >= limit);
    QuotaState { is_full: is_full && !limits.is_report_only, is_beyond_margin: has_bytes(11) }
}

impl Tenants {
    pub(crate) fn new(mut rng: Rng) -> Self {
        Self {
            keys: *rng.pick(&[2, 4, 30]),
            rng,
            queued_writes: Vec::new(),
            prefixes_by_checksum: BTreeMap::new(),
        }
    }

    pub(crate) fn draw_rules(&mut self) -> Rules {
        let rule_prefixes = *self.rng.pick(&RULE_PREFIX_SETS);
        let rule = |prefix| format!("{prefix} {}", self.rng.pick(&LIMITS));
        let rules =
            Rules::parse(&rule_prefixes.iter().map(rule).collect::<Vec<_>>()).expect("valid rules");
        self.prefixes_by_checksum.insert(rules.checksum(), rule_prefixes);
        rules
    }

    /// Lets a tenant put or delete through any member.
    pub(crate) fn write(&mut self, world: &mut World) {
        let serving = world.serving();
        if serving.is_empty() {
            return;
        }
        serving.iter().for_each(|node| world.probe_in_doubt_reservations(*node));
        self.resume(world, &serving);
        let node = *self.rng.pick(&serving);
        let prefix = *self.rng.pick(&PREFIXES);
        let key = format!("{prefix}{}", self.rng.below(self.keys));
        let value = Bytes::from(vec![b'.'; self.rng.below(VALUE_BYTES_MAX) as usize]);
        match self.rng.below(30) {
            0 => delete(world, node, prefix),
            1..=3 => delete(world, node, &key),
            4..=7 => self.check_quota_usage(world, node),
            8..=13 => self.transact(world, node, &key, &value),
            14 => self.burst(world, node, &key),
            _ => {
                self.submit(world, node, Request::RequestPut(put_of(&key, &value)), None, None);
            }
        }
    }

    /// Rechecks the queued writes that are due.
    fn resume(&mut self, world: &mut World, serving: &[usize]) {
        for queued in std::mem::take(&mut self.queued_writes) {
            if world.nodes[queued.node].incarnation != queued.incarnation {
                continue;
            }
            if serving.contains(&queued.node) && queued.queue_slot.is_due() {
                self.submit(world, queued.node, queued.request, Some(queued.queue_slot), None);
            } else {
                self.queued_writes.push(queued);
            }
        }
    }

    /// Sends a transaction that puts `key`, and has a put of any tenant's key in its other branch.
    fn transact(&mut self, world: &mut World, node: usize, key: &str, value: &Bytes) {
        let other = format!("{}{}", self.rng.pick(&PREFIXES), self.rng.below(self.keys));
        let put = |key: &str| branch(Request::RequestPut(put_of(key, value)));
        let mut txn =
            pb::TxnRequest { success: put(key), failure: put(&other), compare: Vec::new() };
        for _ in 0..self.rng.below(3) {
            txn =
                pb::TxnRequest { success: branch(Request::RequestTxn(txn)), ..Default::default() };
        }
        let forbidden_key = if self.rng.chance(200_000) { Some(other.as_bytes()) } else { None };
        self.submit(world, node, Request::RequestTxn(txn), None, forbidden_key);
    }

    /// Creates several keys at once, or stores one value several times. Together they must get no
    /// more than one could take.
    fn burst(&mut self, world: &mut World, node: usize, key: &str) {
        let Some(reader) = reader_of(world, node) else { return };
        let sizes: BTreeMap<String, u64> = stored_keys(&reader).into_iter().collect();
        let ignore_value = self.rng.chance(500_000);
        let mut created = 0;
        let mut copied = 0;
        for number in 0..BURST {
            let key = if ignore_value { key.to_owned() } else { format!("{key}-{number}") };
            let put = pb::PutRequest { ignore_value, ..put_of(&key, &Bytes::new()) };
            if self.submit(world, node, Request::RequestPut(put), None, None) {
                match sizes.get(&key) {
                    Some(size) if ignore_value => copied += *size,
                    None if !ignore_value => created += 1,
                    _ => {}
                }
            }
        }
        let Some(usage) = self.usage_of(&reader, key) else { return };
        let limits = usage.limits;
        if limits.is_report_only {
            return;
        }
        if limits.keys.is_some_and(|limit| created > limit.saturating_sub(usage.keys))
            || limits.written.is_some_and(|(limit, _)| copied > limit * 11 / 10 + REQUEST_BYTES_MAX)
        {
            let what = format!("{created} new keys and {copied} bytes of copies at once");
            world.observer.violation(format!("m{node} admits {what}, with {usage:?}"));
        }
    }

    /// Runs a member's quota check on a put or a transaction, as its RPC layer does, and verifies
    /// the result. The user may not write the key `forbidden_key`. Returns whether the request is
    /// in flight.
    fn submit(
        &mut self,
        world: &mut World,
        node: usize,
        request: Request,
        queue_slot: Option<QueuePosition>,
        forbidden_key: Option<&[u8]>,
    ) -> bool {
        let Some(process) = &world.nodes[node].process else { return false };
        let reader = process.reader.clone();
        let members = process.applier.cluster().members().len().max(1) as u64;
        let wrapper = pb::TxnRequest { success: branch(request.clone()), ..Default::default() };
        let puts = puts(&wrapper);
        let is_within_quota =
            puts.iter().all(|put| self.is_admitted(world, node, put.key, put.value));
        let sharing = Sharing { members, request_bytes_max: REQUEST_BYTES_MAX };
        let check_write = |key: &[u8]| match forbidden_key == Some(key) {
            true => Err(Error::PermissionDenied),
            false => Ok(()),
        };
        let decision = match reader.has_quotas() {
            true => reader.admit(&puts, queue_slot, sharing, check_write),
            false => Ok(QuotaDecision::Go(None)),
        };
        match (decision, request) {
            (Ok(QuotaDecision::Go(reservation)), Request::RequestPut(put)) if is_within_quota => {
                return send(world, node, OpRef::Put(&put.encode_to_vec()), reservation);
            }
            (Ok(QuotaDecision::Go(reservation)), Request::RequestTxn(txn)) if is_within_quota => {
                return send(world, node, OpRef::Txn(&txn.encode_to_vec()), reservation);
            }
            (Ok(QuotaDecision::Wait(queue_slot)), request)
                if is_within_quota && forbidden_key.is_none() =>
            {
                self.queued_writes.push(QueuedWrite {
                    node,
                    incarnation: world.nodes[node].incarnation,
                    queue_slot,
                    request,
                });
                world.count_event("write queued for its prefix");
            }
            (Err(Error::NoSpace), _) if !is_within_quota && forbidden_key.is_none() => {
                let is_put = puts.len() == 1;
                world.count_event(if is_put {
                    "put rejected by a quota"
                } else {
                    "transaction rejected by a quota"
                });
            }
            (Err(Error::PermissionDenied), _) if !is_within_quota && forbidden_key.is_some() => {
                world.count_event("quota rejection hidden from another tenant");
            }
            (decision, _) => {
                let keys: Vec<_> =
                    puts.iter().map(|put| String::from_utf8_lossy(put.key)).collect();
                world.observer.violation(format!("m{node} answers {decision:?} for {keys:?}"));
            }
        }
        false
    }

    pub(super) fn delete_all(world: &mut World) {
        let process = |node: &usize| world.nodes[*node].process.as_ref();
        let has_keys = |node: &usize| {
            process(node).is_some_and(|process| !stored_keys(&process.reader).is_empty())
        };
        if let Some(leader) = world.leader().filter(has_keys) {
            delete(world, leader, "t/");
        }
    }

    /// The usage of the account that a key belongs to.
    fn usage_of(&self, reader: &Reader, key: &str) -> Option<Usage> {
        let report = reader.quotas()?;
        let name = account_of(self.prefixes_by_checksum[&report.rules_checksum], key)?;
        report.usages.into_iter().find(|usage| usage.name() == name)
    }

    /// Queries whether what a member has applied leaves enough quota for a put, and checks the
    /// response against the member's own usage counters.
    fn is_admitted(&self, world: &mut World, node: usize, key: &[u8], value: &[u8]) -> bool {
        let Some(reader) = reader_of(world, node) else { return false };
        let is_admitted = reader.admits(key, value);
        let key = String::from_utf8_lossy(key);
        let usage = self.usage_of(&reader, &key);
        let QuotaState { is_full, is_beyond_margin } =
            usage.as_ref().map(quota_state).unwrap_or_default();
        let exists = reader.get(key.as_bytes()).is_ok_and(|record| record.is_some());
        let is_correct = match (is_full, exists) {
            (false, _) => is_admitted,
            (true, false) => !is_admitted,
            (true, true) => is_admitted || is_beyond_margin,
        };
        if !is_correct {
            world
                .observer
                .violation(format!("m{node} admits {key}: {is_admitted}, with {usage:?}"));
        } else if is_full && is_admitted {
            world.count_event("update within the margin");
        }
        is_admitted
    }

    pub(super) fn check_quota_usage(&self, world: &mut World, node: usize) {
        let Some(process) = &world.nodes[node].process else { return };
        match self.compare_quota_usage(process) {
            Ok(true) => world.count_event("quota usage checked"),
            Ok(false) => {}
            Err(difference) => world.observer.violation(format!("m{node} is wrong: {difference}")),
        }
    }

    /// Compares a member's usage counters with its keys. Returns false if it has none, or is in the
    /// middle of counting or deleting keys.
    pub(crate) fn compare_quota_usage(&self, process: &Process) -> Result<bool, String> {
        let reader = &process.reader;
        let Some(report) = reader.quotas() else { return Ok(false) };
        if report.is_counting || process.applier.is_deleting() {
            return Ok(false);
        }
        let mut expected: BTreeMap<String, (u64, u64)> = BTreeMap::new();
        for (key, size) in stored_keys(reader) {
            if let Some(name) = account_of(self.prefixes_by_checksum[&report.rules_checksum], &key)
            {
                let (keys, bytes) = expected.entry(name).or_default();
                *keys += 1;
                *bytes += size;
            }
        }
        let used = report.usages.iter().filter(|usage| usage.keys + usage.bytes > 0);
        let actual: BTreeMap<_, _> =
            used.map(|usage| (usage.name(), (usage.keys, usage.bytes))).collect();
        if actual != expected {
            return Err(format!("it counts {actual:?}, but stores {expected:?}"));
        }
        Ok(true)
    }
}
