//! One machine of a site, and what the server's module `standby` does on it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::key_value::KeyValueRef;
use cluster::standby::takeover::Plan;
use cluster::standby::{Contact, Lag, Refusal};
use mvcc::RangeArgs;
use platform::MemDisk;
use replica::heal::Files;
use replica::standby::StandbyFiles;

use super::space::key_of;
use crate::observer::Observer;
use crate::process::{Death, Identity, Manner, Output, Process, STAGES, Settings, Stage};

pub(super) const STALENESS_MAX: Duration = Duration::from_secs(2);

pub(super) struct Machine {
    pub(super) identity: Identity,
    pub(super) disk: MemDisk,
    pub(super) is_disk_full: bool,
    pub(super) running: Option<Running>,
    /// When a supervisor starts the member, if it is down.
    pub(super) starts_at: Option<Duration>,
    /// The answer to the last plan that it has refused.
    pub(super) refusal: Option<Refusal>,
}

/// A member's process. Its clock is that of the world.
pub(super) struct Running {
    pub(super) process: Box<Process>,
    pub(super) lag: Lag,
    /// When the last message has arrived.
    pub(super) heard_at: Duration,
    /// When each open read began, by its id.
    pub(super) reads: BTreeMap<u64, Duration>,
    /// The puts whose clients wait. A restart answers earlier ones again.
    pub(super) puts: BTreeSet<u64>,
    pub(super) takeover: Option<Plan>,
    /// The plan that it is busy with.
    pub(super) offer: Option<(Plan, Decision)>,
}

/// How far a member has come with a plan.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Decision {
    /// It has asked the others at this time.
    Asking(Duration),
    /// It waits until the database's file has everything.
    Writing,
    Written,
    Recorded,
}

impl Machine {
    pub(super) fn new(identity: Identity) -> Self {
        Self {
            identity,
            disk: MemDisk::new(),
            is_disk_full: false,
            running: None,
            starts_at: None,
            refusal: None,
        }
    }

    pub(super) fn id(&self) -> u64 {
        self.identity.metadata.node_id
    }

    pub(super) fn files(&self) -> StandbyFiles<MemDisk> {
        let disk = self.disk.clone();
        StandbyFiles(Files {
            disk,
            member_dir: "/data/member".into(),
            wal_dir: "/data/member/wal".into(),
        })
    }

    pub(super) fn start(
        &mut self,
        settings: &Settings,
        seed: u64,
        now: Duration,
    ) -> Result<(), Death> {
        let options =
            wal::Options { segment_bytes: settings.segment_bytes, ..wal::Options::default() };
        let takeover =
            self.files().complete(options, |_| ()).map_err(|err| Death::Disk(err.to_string()))?;
        let identity = self.identity.clone();
        let process =
            Process::boot_in(Manner::AsLogged, &self.disk, identity, settings, seed, now)?;
        self.running = Some(Running {
            process: Box::new(process),
            lag: Lag::new(STALENESS_MAX, None),
            heard_at: now,
            reads: BTreeMap::new(),
            puts: BTreeSet::new(),
            takeover,
            offer: None,
        });
        Ok(())
    }
}

impl Running {
    pub(super) fn cluster(&self) -> &cluster::Cluster {
        self.process.applier.cluster()
    }

    pub(super) fn revision(&self) -> i64 {
        self.process.reader.current_revision()
    }

    /// The revision at which a key was written, if it is there.
    pub(super) fn revision_of(&self, key: u64) -> Option<i64> {
        let mut revision = None;
        let args = RangeArgs { key: &key_of(key), ..RangeArgs::default() };
        let read = self.process.reader.range(&args, |row| {
            revision = KeyValueRef::decode(&row).ok().map(|row| row.mod_revision);
        });
        read.ok().and(revision)
    }

    /// Whether its ports for clients are open.
    pub(super) fn serves(&self) -> bool {
        self.cluster().member(self.process.id).is_some_and(cluster::Member::is_published)
    }

    /// Whether neither apply nor the database's file has work left.
    pub(super) fn is_written(&self) -> bool {
        !self.process.has_work(Stage::Apply) && !self.process.has_work(Stage::Commit)
    }

    /// Whether a read has succeeded that began at `since` or later.
    pub(super) fn has_read(&self, since: Duration, now: Duration) -> bool {
        self.lag.age(now).is_some_and(|age| age <= now - since)
    }

    pub(super) fn contact(&self) -> Contact {
        if self.offer.is_some() { Contact::Busy } else { Contact::Standby(self.cluster().id()) }
    }

    /// Runs the stages until none has work. The database is written only if `commits` is set, so that a crash finds it behind.
    pub(super) fn work(
        &mut self,
        now: Duration,
        commits: bool,
        out: &mut Vec<Output>,
        observer: &mut Observer,
    ) -> Result<(), Death> {
        let stages = STAGES.into_iter().filter(|stage| commits || *stage != Stage::Commit);
        while let Some(stage) = stages.clone().find(|stage| self.process.has_work(*stage)) {
            self.process.run(stage, 64, now, out, observer)?;
        }
        Ok(())
    }
}
