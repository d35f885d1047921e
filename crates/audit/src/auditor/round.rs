//! The steps of one audit.
//!
//! ```text
//! (pages) -> read -> (report) -> compare -> read -> search -> (compare -> read, for earlier revisions)
//! ```
//!
//! The steps in parentheses are for self-healing, which also goes on without a quorum. The first
//! read makes the member choose a revision that is current. The second makes it catch up with the
//! responses, so that a peer with a later revision proves a difference.

use datadir::flaw::Flaw;

use super::View;
use super::etcd_checks::Check;
use super::trust::Trust;
use crate::{Comparison, Evidence, Outcome, Plan, Purpose, Task, Verdict};

#[derive(Debug)]
pub(super) struct Round {
    pub(super) purpose: Purpose,
    /// The check of etcd that has triggered it.
    pub(super) check: Option<Check>,
    /// Whether it has the steps of self-healing.
    pub(super) is_thorough: bool,
    /// The applied index when the revision was chosen.
    pub(super) planned_at: Option<u64>,
    pub(super) evidence: Evidence,
    pub(super) flaw: Option<Flaw>,
    plan: Option<Plan>,
    /// The earlier revisions that are left, once the first comparison is complete.
    earlier_revisions: Option<Vec<i64>>,
}

impl Round {
    pub(super) fn new(purpose: Purpose, check: Option<Check>, heals: bool) -> Self {
        Self {
            purpose,
            check,
            is_thorough: heals && purpose == Purpose::Newest,
            planned_at: None,
            evidence: Evidence::default(),
            flaw: None,
            plan: None,
            earlier_revisions: None,
        }
    }

    pub(super) fn comparison(&self) -> Option<&Comparison> {
        self.evidence.comparison.as_ref()
    }

    /// The verdict of the hashes and of the search for a flaw.
    pub(super) fn verdict(&self, view: View<'_>) -> Verdict {
        match self.comparison() {
            _ if self.flaw.is_some() => Verdict::Outvoted,
            Some(comparison) => comparison.verdict(view.cluster),
            None if view.is_alone() => Verdict::Confirmed,
            None => Verdict::Unknown,
        }
    }

    pub(super) fn first_task(&self, view: View<'_>) -> Option<Task> {
        if self.is_thorough {
            Some(Task::CheckPages)
        } else {
            (!view.is_alone()).then_some(Task::Read)
        }
    }

    /// Takes the outcome of a task, and returns the next. `routine_plan` is what a comparison that
    /// begins now would request.
    pub(super) fn advance(
        &mut self,
        outcome: Outcome,
        routine_plan: Option<Plan>,
        trust: &mut Trust,
        view: View<'_>,
    ) -> Option<Task> {
        match outcome {
            Outcome::Pages(damage) => {
                self.evidence.damage = damage;
                Some(Task::Read)
            }
            Outcome::Read(is_current) if self.plan.is_none() => {
                self.evidence.is_current = is_current;
                if self.is_thorough {
                    return Some(Task::Report);
                }
                if is_current { self.compare(routine_plan, trust, view) } else { None }
            }
            Outcome::Report(None) => {
                self.evidence = Evidence::default();
                None
            }
            Outcome::Report(Some(report)) => {
                self.evidence.own = report;
                self.compare(routine_plan, trust, view)
            }
            Outcome::Hashes(local, responses) => {
                if self.is_thorough && self.earlier_revisions.is_none() {
                    self.evidence.record_voters(&responses, view.cluster);
                }
                let Some(local) = local else { return self.compare_earlier(trust, view) };
                let comparison = Comparison::new(local, trust.standing(), responses);
                match self.earlier_revisions {
                    Some(_) => self.evidence.earlier.push(comparison),
                    None => self.evidence.comparison = Some(comparison),
                }
                if self.evidence.is_current { Some(Task::Read) } else { self.search(trust, view) }
            }
            Outcome::Read(is_current) => {
                let Evidence { comparison, earlier, .. } = &mut self.evidence;
                if is_current && let Some(last) = earlier.last_mut().or(comparison.as_mut()) {
                    last.record_read(view.reader);
                }
                self.search(trust, view)
            }
            Outcome::Searched(flaw) => {
                self.flaw = flaw;
                self.compare_earlier(trust, view)
            }
            Outcome::Standings(_) => panic!("an audit does not ask for standings"),
        }
    }

    fn compare(
        &mut self,
        routine: Option<Plan>,
        trust: &mut Trust,
        view: View<'_>,
    ) -> Option<Task> {
        self.planned_at = Some(view.applied);
        trust.record_plan(view.reader.current_revision());
        let plan = self.check.map(|check| check.plan(view.reader)).or(routine)?;
        let awaits_peers = self.evidence.is_current;
        self.plan = Some(Plan { awaits_peers, asks_reports: self.is_thorough, ..plan });
        self.plan.map(Task::Compare)
    }

    fn search(&mut self, trust: &Trust, view: View<'_>) -> Option<Task> {
        let first = self.comparison().filter(|_| self.earlier_revisions.is_none());
        match first.and_then(|comparison| trust.flaw_search(comparison, view.cluster)) {
            Some(search) => Some(Task::Search(search)),
            None => self.compare_earlier(trust, view),
        }
    }

    /// The revision of the last compaction may have caused an alarm. That of the last confirmation
    /// shows whether it is the majority that has changed.
    fn compare_earlier(&mut self, trust: &Trust, view: View<'_>) -> Option<Task> {
        let plan = self.plan.filter(|_| self.is_thorough)?;
        self.evidence.confirmed_hash = trust.confirmed_hash();
        let is_outvoted = self.verdict(view) == Verdict::Outvoted;
        let revisions = self.earlier_revisions.get_or_insert_with(|| {
            let compaction =
                view.reader.compaction_hashes().pop().filter(|_| !view.alarms.is_empty());
            let confirmed = trust.confirmed_hash().filter(|_| is_outvoted);
            confirmed.into_iter().chain(compaction).map(|hash| hash.revision).collect()
        });
        Some(Task::Compare(Plan { revision: revisions.pop()?, ..plan }))
    }
}
