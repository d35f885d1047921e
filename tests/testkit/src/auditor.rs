//! Runs an auditor, and answers its tasks at once with what a test has set.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use audit::{
    Auditor, Effect, Event, Healing, LocalHash, Options, Outcome, PeerReport, Response, Task, View,
};
use cluster::{Cluster, PeerRelease};
use datadir::DataDir;
use datadir::flaw::Flaw;
use mvcc::{KvHash, Reader};
use platform::MemDisk;

/// A member that has begun no audit in this time has stopped its audits.
const IDLE_MAX: Duration = Duration::from_secs(5 * 60 * 60);

#[derive(Debug)]
pub struct Driver {
    pub auditor: Auditor<MemDisk>,
    pub member: MemberFacts,
    pub is_current: bool,
    pub local: LocalHash,
    pub report: PeerReport,
    pub responses: BTreeMap<u64, Response>,
    pub damage: Option<String>,
    pub flaw: Option<Flaw>,
}

/// What the auditor sees.
#[derive(Debug)]
pub struct MemberFacts {
    pub uptime: Duration,
    pub cluster: Cluster,
    pub releases: BTreeMap<u64, PeerRelease>,
    pub alarms: Vec<u64>,
    pub reader: Reader,
    pub database_bytes: u64,
    pub healing: Healing,
}

impl MemberFacts {
    /// The member leads, and has applied the entry 9.
    pub fn view(&self) -> View<'_> {
        View {
            uptime: self.uptime,
            term: 2,
            leader: self.cluster.local_id(),
            committed: 9,
            applied: 9,
            cluster: &self.cluster,
            releases: &self.releases,
            connected: 3,
            alarms: &self.alarms,
            reader: &self.reader,
            database_bytes: self.database_bytes,
            healing: self.healing,
        }
    }
}

impl Driver {
    pub fn new(
        files: DataDir<MemDisk>,
        reader: Reader,
        cluster: Cluster,
        hash: KvHash,
        options: Options,
    ) -> Self {
        Self {
            auditor: Auditor::new(files, &cluster, options).0,
            member: MemberFacts {
                uptime: Duration::ZERO,
                cluster,
                releases: BTreeMap::new(),
                alarms: Vec::new(),
                reader,
                database_bytes: 0,
                healing: Healing::default(),
            },
            is_current: true,
            local: LocalHash { hash, is_ambiguous: false },
            report: PeerReport::default(),
            responses: BTreeMap::new(),
            damage: None,
            flaw: None,
        }
    }

    /// Handles an event and the outcomes of the tasks that follow from it, and returns all effects.
    pub fn handle(&mut self, event: Event) -> Vec<Effect> {
        let mut effects = Vec::new();
        let mut events = VecDeque::from([event]);
        while let Some(event) = events.pop_front() {
            let known = effects.len();
            self.auditor.handle(event, self.member.view(), &mut effects);
            events.extend(tasks(&effects[known..]).map(|task| Event::Done(self.perform(task))));
        }
        // A failure only shows in the files.
        let _ = self.auditor.store();
        effects
    }

    /// Lets the time pass until an audit has run, and returns its effects.
    pub fn next_audit(&mut self) -> Vec<Effect> {
        let deadline = self.member.uptime + IDLE_MAX;
        let mut effects = Vec::new();
        while tasks(&effects).next().is_none() && self.member.uptime < deadline {
            self.member.uptime += self.auditor.idle_time(self.member.uptime);
            effects.extend(self.handle(Event::Wake));
        }
        effects
    }

    fn perform(&self, task: Task) -> Outcome {
        let standings = self.responses.iter().map(|(id, peer)| (*id, peer.standing));
        match task {
            Task::AskStandings => Outcome::Standings(standings.collect()),
            Task::CheckPages => Outcome::Pages(self.damage.clone()),
            Task::Read => Outcome::Read(self.is_current),
            Task::Report => Outcome::Report(Some(self.report.clone())),
            Task::Compare(_) => Outcome::Hashes(Some(self.local), self.responses.clone()),
            Task::Search(_) => Outcome::Searched(self.flaw),
        }
    }
}

/// The tasks among these effects.
pub fn tasks(effects: &[Effect]) -> impl Iterator<Item = Task> {
    effects.iter().filter_map(|effect| match effect {
        Effect::Perform(task) => Some(*task),
        _ => None,
    })
}
