//! The faults that self-healing has to repair.

use std::error::Error;
use std::path::Path;

use api::etcdserverpb::alarm_request::AlarmAction;
use api::mvccpb::KeyValue;
use backend::Bucket;
use bytes::Bytes;
use platform::{Disk, File, MemDisk, Open};
use prost::Message as _;

use crate::plan::MS;
use crate::world::{Action, Node, World};

const DATABASE: &str = "/data/member/snap/db";
/// The key of a record that simulates silent corruption. It changes the hash, no compaction removes
/// it, and no client reads it, so all checks of the clients stay in force.
const CORRUPT_KEY: &[u8] = b"!";
/// The revision of that record: 1, which never has a change.
const CORRUPT_REVISION: &[u8] = b"\0\0\0\0\0\0\0\x01_\0\0\0\0\0\0\0\0";

/// Whether a store has silent corruption.
pub(crate) fn has_corrupt_record(reader: &mvcc::Reader) -> bool {
    contains_corrupt_record(reader.backend())
}

fn contains_corrupt_record(backend_reader: &backend::Reader) -> bool {
    backend_reader.get(Bucket::Key, CORRUPT_REVISION).is_ok_and(|record| record.is_some())
}

impl Node {
    /// Whether its member has silent corruption, while it runs or waits for its startup recovery.
    pub(super) fn has_silent_corruption(&self) -> bool {
        self.records().is_some_and(|backend_reader| contains_corrupt_record(&backend_reader))
    }
}

fn add_corrupt_record(disk: &MemDisk, path: &Path) -> Result<(), Box<dyn Error>> {
    let options =
        bolt::Options { map_bytes: 64 << 20, alloc_bytes: 64 << 10, ..Default::default() };
    let mut db = bolt::Db::open(disk.clone(), path, options)?;
    let key = Bytes::from_static(CORRUPT_KEY);
    let record =
        KeyValue { key, create_revision: 1, mod_revision: 1, version: 1, ..Default::default() };
    let mut tx = db.begin_write()?;
    tx.bucket(Bucket::Key.name())?
        .ok_or("no keys")?
        .put(CORRUPT_REVISION, &record.encode_to_vec())?;
    tx.commit()?;
    Ok(())
}

fn with_corrupt_record(database: &[u8]) -> Result<Bytes, Box<dyn Error>> {
    let disk = MemDisk::new();
    let path = Path::new("/copy/db");
    disk.create_dir_all(Path::new("/copy"), 0o700)?;
    let file = disk.open(path, Open::Create(0o600))?;
    file.write_all_at(database, 0)?;
    add_corrupt_record(&disk, path)?;
    let mut bytes = vec![0; file.len()? as usize];
    file.read_exact_at(&mut bytes, 0)?;
    Ok(bytes.into())
}

/// Overwrites some bytes of a page that is in use. `random_value` is a random number.
fn overwrite_page(disk: &MemDisk, random_value: u64) -> Result<(), Box<dyn Error>> {
    let path = Path::new(DATABASE);
    let tx = bolt::open_read_only(disk, path)?;
    let free = bolt::free_pages(&tx)?;
    let size = u64::from(tx.page_size());
    let file = disk.open(path, Open::ReadWrite)?;
    // An overflow page has no header, which would begin with the page ID.
    let has_header = |page: &u64| {
        let mut id = [0; 8];
        file.read_exact_at(&mut id, page * size).is_ok() && id == page.to_le_bytes()
    };
    let used = (2..tx.size() / size).filter(|page| !free.contains(page));
    let used: Vec<u64> = used.filter(has_header).collect();
    drop(tx);
    let page = used.get(random_value as usize % used.len().max(1)).ok_or("no pages")?;
    let offset = (random_value >> 32) % 4 * (size - 64) / 3;
    file.write_all_at(&[0xa5; 64], page * size + offset)?;
    Ok(file.sync_all()?)
}

fn remove_wal(disk: &MemDisk) -> std::io::Result<()> {
    let dir = Path::new("/data/member/wal");
    disk.list(dir)?.iter().try_for_each(|name| disk.remove(&dir.join(name)))?;
    disk.sync_dir(dir)
}

impl World {
    /// Makes an initial member or a standby lose data in one of several ways, if a majority keeps
    /// its own. Returns whether it did.
    pub(crate) fn lose_data(&mut self, node: usize) -> bool {
        if !self.may_lose_data(node) {
            return false;
        }
        let is_repeated = std::mem::replace(&mut self.nodes[node].healing.has_lost_data, true);
        self.kill(node);
        self.repair_disk(node);
        let disk = self.nodes[node].disk.clone();
        let kind = if !self.has_learner_slot_for(node) {
            // Page corruption is the only kind of loss that never needs a member replacement.
            self.rng.between(4, 6)
        } else {
            self.rng.below(if is_repeated { 3 } else { 10 })
        };
        let (name, is_done) = match kind {
            0 | 1 => {
                self.wipe_disk(node);
                ("wiped data directory", true)
            }
            2 => {
                self.mark_wal_lost(node);
                ("wiped WAL", remove_wal(&disk).is_ok())
            }
            3 => {
                self.nodes[node].healing.has_lost_wal = true;
                ("flipped bit", self.flip_bit(node))
            }
            4..=6 => ("corrupted page", overwrite_page(&disk, self.rng.draw()).is_ok()),
            _ => {
                self.raise_alarm(node);
                ("silent corruption", add_corrupt_record(&disk, Path::new(DATABASE)).is_ok())
            }
        };
        if is_done {
            self.count_event(name);
            self.trace.log(self.now, || format!("m{node} suffers: {name}"));
        }
        let max_delay = *self.rng.pick(&[10 * MS, 100 * MS, 2000 * MS]);
        let delay = self.rng.below(max_delay);
        self.after(delay, Action::Boot(node));
        true
    }

    /// Kills the process of a node, and changes its database so that only a hash reveals it.
    pub fn corrupt_silently(&mut self, node: usize) {
        self.kill(node);
        let host = &mut self.nodes[node];
        host.healing.has_lost_data = true;
        add_corrupt_record(&host.disk, Path::new(DATABASE)).expect("the disk works");
    }

    /// Excludes the two windows in which a wiped member cannot be recognized: before the others
    /// have persisted the bootstrap, and between its removal and its return.
    fn may_lose_data(&self, node: usize) -> bool {
        let is_at_risk = |other: &usize| *other != node && self.nodes[*other].is_at_risk();
        let host = &self.nodes[node];
        let initial_members = self.plan.members;
        (node < initial_members || host.standby.is_enabled())
            && (!host.healing.has_lost_data || self.has_learner_slot_for(node))
            && host.process.is_some()
            && host.healing.is_persisted_by_peers
            && (0..initial_members).filter(is_at_risk).count() < (initial_members - 1) / 2
    }

    /// Whether the standbys leave a learner slot for a member's replacement. Otherwise the member
    /// needs an operator if it loses its WAL.
    pub(crate) fn has_learner_slot_for(&self, node: usize) -> bool {
        let limit = if self.has_etcd() { 1 } else { self.plan.learner_limit() };
        self.plan.standbys.saturating_sub(usize::from(node >= self.plan.members)) < limit
    }

    /// Kills the process of a node, and gives it a new disk.
    pub fn wipe_disk(&mut self, node: usize) {
        self.kill(node);
        self.mark_wal_lost(node);
        self.nodes[node].disk = MemDisk::new();
    }

    /// Sometimes raises the alarm as etcd's checks do: for the corrupted member, for a wrong one,
    /// or for all.
    fn raise_alarm(&mut self, corrupted: usize) {
        let Some(&other) = self.running().first() else { return };
        if self.rng.chance(500_000) {
            let [corrupted_id, healthy_id] = [corrupted, other].map(|peer| self.nodes[peer].id());
            let id = *self.rng.pick(&[corrupted_id, corrupted_id, healthy_id, 0]);
            self.propose_corrupt_alarm(other, AlarmAction::Activate, id);
        }
    }

    /// Sometimes corrupts the first snapshot of a replacement member in transit.
    pub(crate) fn maybe_corrupt_snapshot(&mut self, to: usize, database: Bytes) -> Bytes {
        let host = &self.nodes[to];
        let is_first =
            host.process.as_ref().is_some_and(|process| process.applier.applied_index() == 0);
        let has_lost_data = host.healing.has_lost_data || self.has_operator_errors();
        let is_eligible = self.faults_enabled && has_lost_data && is_first && !host.is_admitted();
        if !is_eligible || !self.rng.chance(200_000) {
            return database;
        }
        // No record can be inserted into a database with a corrupted page.
        with_corrupt_record(&database)
            .inspect(|_| self.count_event("corrupted snapshot"))
            .unwrap_or(database)
    }

    /// Sometimes makes a donor send a database that is truncated or has a corrupted record.
    pub(super) fn maybe_corrupt_copy(&mut self, database: Bytes) -> Bytes {
        match self.rng.below(8) {
            0 if self.faults_enabled => with_corrupt_record(&database).unwrap_or(database),
            1 if self.faults_enabled => {
                database.slice(..self.rng.below(database.len() as u64) as usize)
            }
            _ => database,
        }
    }

    /// Sometimes kills the process while it replaces its database with a copy.
    pub(super) fn maybe_interrupt_copy(&mut self, node: usize) {
        if self.faults_enabled && self.rng.chance(200_000) {
            self.count_event("startup recovery interrupted");
            let with_power_loss = self.rng.chance(500_000);
            self.kill_during_io(node, 80, with_power_loss);
        }
    }

    /// Sometimes interrupts a replacement between two steps, or within the next one.
    pub(super) fn maybe_interrupt_recovery(&mut self, node: usize) {
        if self.faults_enabled && self.rng.chance(100_000) {
            self.count_event("startup recovery interrupted");
            let with_power_loss = self.rng.chance(500_000);
            match self.rng.chance(300_000) {
                true => self.kill_and_restart(node, with_power_loss),
                false => self.kill_during_io(node, 40, with_power_loss),
            }
        }
    }
}
