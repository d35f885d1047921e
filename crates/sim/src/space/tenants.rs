//! Tenants that write below `t/`, and a plain model of what their quotas must count and refuse.

use std::collections::BTreeMap;

use api::Error;
use api::etcdserverpb as pb;
use api::internal::{InternalRequestRef, OpRef};
use api::key_value::KeyValueRef;
use api::range::prefix_end;
use api::service::Rpc;
use bytes::Bytes;
use cluster::standby::{Need, Passage};
use mvcc::quota::{Rules, Usage};
use mvcc::{RangeArgs, Reader};
use pb::request_op::Request;
use prost::Message as _;
use replica::admission::Reach;

use crate::front_door::Write;
use crate::rng::Rng;
use crate::world::World;

const FOLDERS: [&str; 4] = ["t/a/", "t/b/", "t/c/", "t/"];
/// The prefixes of the sets of rules that the operator chooses from.
const LAYOUTS: [&[&str]; 6] =
    [&[], &["t/*"], &["t/a/", "t/*"], &["t/b/", "t/*"], &["t/a/", "t/b/"], &["t/"]];
const LIMITS: [&str; 6] = [
    "bytes=3000",
    "bytes=20000",
    "keys=2",
    "written=6000/1s",
    "bytes=1GB keys=1000",
    "keys=1 report-only",
];
/// The number of the tenants' connection.
const CLIENT: usize = 300;

pub(crate) struct Tenants {
    rng: Rng,
    /// The keys of each folder. With many, the current keys fill the database.
    keys: u64,
    requests: u64,
    /// The prefixes of all rules that were drawn, by their checksum.
    layouts: BTreeMap<u32, &'static [&'static str]>,
}

/// The name of the account that a key belongs to.
fn account_of(layout: &[&str], key: &str) -> Option<String> {
    let rule = layout.iter().find(|rule| key.starts_with(rule.trim_end_matches('*')))?;
    let child = FOLDERS[..3].iter().find(|it| rule.ends_with('*') && key.starts_with(**it));
    Some((*child.unwrap_or(rule)).to_owned())
}

/// The tenants' keys, each with its size.
fn stored(reader: &Reader) -> Vec<(String, u64)> {
    let mut keys = Vec::new();
    let all = RangeArgs { key: b"t/", range_end: b"t0", ..RangeArgs::default() };
    let read = reader.range(&all, |row| {
        let row = KeyValueRef::decode(&row).expect("a row");
        keys.push((row.key.escape_ascii().to_string(), (row.key.len() + row.value.len()) as u64));
    });
    read.expect("the newest revision can be read");
    keys
}

/// Whether an enforced limit is reached, and whether one of bytes is exceeded by a tenth.
fn fullness(usage: &Usage) -> (bool, bool) {
    let limits = usage.limits;
    let has_bytes = |tenths: u64| {
        limits.bytes.is_some_and(|limit| usage.bytes * 10 >= limit * tenths)
            || limits.written.is_some_and(|(limit, _)| usage.written * 10 >= limit * tenths)
    };
    let is_full = has_bytes(10) || limits.keys.is_some_and(|limit| usage.keys >= limit);
    (is_full && !limits.is_report_only, has_bytes(11))
}

impl Tenants {
    pub(crate) fn new(mut rng: Rng) -> Self {
        Self { keys: *rng.pick(&[2, 4, 30]), rng, requests: 0, layouts: BTreeMap::new() }
    }

    pub(crate) fn draw_rules(&mut self) -> Rules {
        let layout = *self.rng.pick(&LAYOUTS);
        let rule = |prefix| format!("{prefix} {}", self.rng.pick(&LIMITS));
        let rules =
            Rules::parse(&layout.iter().map(rule).collect::<Vec<_>>()).expect("valid rules");
        self.layouts.insert(rules.checksum(), layout);
        rules
    }

    /// Lets a tenant put or delete through any member.
    pub(crate) fn write(&mut self, world: &mut World) {
        let serving = world.serving();
        if serving.is_empty() {
            return;
        }
        let site = *self.rng.pick(&serving);
        let folder = *self.rng.pick(&FOLDERS);
        let key = format!("{folder}{}", self.rng.below(self.keys));
        let value = Bytes::from(vec![b'.'; self.rng.below(8000) as usize]);
        match self.rng.below(30) {
            0 => self.delete(world, site, folder),
            1..=3 => self.delete(world, site, &key),
            4..=7 => self.check_ledger(world, site),
            8..=13 => self.transact(world, site, &key, &value),
            _ if self.is_admitted(world, site, &key, &value) => {
                let put = pb::PutRequest { key: key.into(), value, ..Default::default() };
                self.send(world, site, OpRef::Put(&put.encode_to_vec()));
            }
            _ => world.count_fault("tenant refused"),
        }
    }

    /// Sends a transaction that puts `key`, and has a put of any tenant's key in its other branch.
    fn transact(&mut self, world: &mut World, site: usize, key: &str, value: &Bytes) {
        let other = format!("{}{}", self.rng.pick(&FOLDERS), self.rng.below(self.keys));
        let branch = |request| vec![pb::RequestOp { request: Some(request) }];
        let put = |key: &str| {
            let put = pb::PutRequest {
                key: key.to_owned().into(),
                value: value.clone(),
                ..Default::default()
            };
            branch(Request::RequestPut(put))
        };
        let mut txn =
            pb::TxnRequest { success: put(key), failure: put(&other), compare: Vec::new() };
        for _ in 0..self.rng.below(3) {
            txn =
                pb::TxnRequest { success: branch(Request::RequestTxn(txn)), ..Default::default() };
        }
        let is_denied = self.rng.chance(200_000);
        let check_write = |key: &[u8]| match is_denied && key == other.as_bytes() {
            true => Err(Error::PermissionDenied),
            false => Ok(()),
        };
        let fits = [key, &other].iter().all(|key| self.is_admitted(world, site, key, value));
        let Some(process) = &world.sites[site].process else { return };
        match apply::quota::check_prefixes(&process.reader, &apply::quota::puts(&txn), check_write)
        {
            Ok(()) if fits => self.send(world, site, OpRef::Txn(&txn.encode_to_vec())),
            Err(Error::NoSpace) if !fits && !is_denied => world.count_fault("transaction refused"),
            Err(Error::PermissionDenied) if !fits && is_denied => {
                world.count_fault("refusal hidden from another tenant");
            }
            answer => world
                .observer
                .violation(format!("m{site} answers {answer:?} for {key} and {other}")),
        }
    }

    pub(super) fn delete_all(&mut self, world: &mut World) {
        let process = |site: &usize| world.sites[*site].process.as_ref();
        let has_keys =
            |site: &usize| process(site).is_some_and(|it| !stored(&it.reader).is_empty());
        if let Some(leader) = world.leader().filter(has_keys) {
            self.delete(world, leader, "t/");
        }
    }

    fn delete(&mut self, world: &mut World, site: usize, prefix: &str) {
        let range_end = prefix_end(prefix.as_bytes());
        let delete =
            pb::DeleteRangeRequest { key: prefix.to_owned().into(), range_end, prev_kv: false };
        self.send(world, site, OpRef::DeleteRange(&delete.encode_to_vec()));
    }

    fn send(&mut self, world: &mut World, site: usize, op: OpRef<'_>) {
        if world.pass_gate(site, Need::of(Rpc::KvTxn, false)) != Passage::Now {
            return;
        }
        self.requests += 1;
        let id = (world.sites[site].identity.metadata.node_id << 48) | (1 << 40) | self.requests;
        let request = InternalRequestRef { id, op: Some(op), ..Default::default() };
        let data = api::wire::Encode::encode_to_vec(&request).into();
        world.admit(site, Write { id, client: CLIENT, data, reach: Reach::Keys }, "");
    }

    /// Asks a member as its front door does, and checks the answer against the member's own figures.
    fn is_admitted(&self, world: &mut World, site: usize, key: &str, value: &[u8]) -> bool {
        let Some(reader) = world.sites[site].process.as_ref().map(|it| &it.reader) else {
            return false;
        };
        let is_admitted = !reader.has_full_prefix()
            || apply::quota::check_prefixes(reader, &[(key.as_bytes(), value)], |_| Ok(())).is_ok();
        let usage = reader.quotas().and_then(|report| {
            let name = account_of(self.layouts[&report.rules_checksum], key)?;
            report.usages.into_iter().find(|usage| usage.name() == name)
        });
        let (is_full, is_beyond_margin) = usage.as_ref().map(fullness).unwrap_or_default();
        let exists = reader.get(key.as_bytes()).is_ok_and(|row| row.is_some());
        let is_right = match (is_full, exists) {
            (false, _) => is_admitted,
            (true, false) => !is_admitted,
            (true, true) => is_admitted || is_beyond_margin,
        };
        if !is_right {
            world
                .observer
                .violation(format!("m{site} admits {key}: {is_admitted}, with {usage:?}"));
        } else if is_full && is_admitted {
            world.count_fault("update within the margin");
        }
        is_admitted
    }

    /// Compares a member's figures with its keys, unless it is in the middle of counting or deleting them.
    pub(crate) fn check_ledger(&self, world: &mut World, site: usize) {
        let process = world.sites[site].process.as_ref().filter(|it| !it.applier.is_deleting());
        let Some(reader) = process.map(|it| &it.reader) else { return };
        let Some(report) = reader.quotas().filter(|report| !report.is_counting) else { return };
        let mut expected: BTreeMap<String, (u64, u64)> = BTreeMap::new();
        for (key, size) in stored(reader) {
            if let Some(name) = account_of(self.layouts[&report.rules_checksum], &key) {
                let (keys, bytes) = expected.entry(name).or_default();
                *keys += 1;
                *bytes += size;
            }
        }
        let used = report.usages.iter().filter(|usage| usage.keys + usage.bytes > 0);
        let found: BTreeMap<_, _> = used.map(|it| (it.name(), (it.keys, it.bytes))).collect();
        if found != expected {
            world.observer.violation(format!("m{site} counts {found:?}, but stores {expected:?}"));
        }
        world.count_fault("ledger checked");
    }
}
