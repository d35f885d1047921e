//! etcd's corruption checks. They make the leader compare at intervals, and raise the CORRUPT
//! alarm, under which the cluster rejects writes.

use std::time::Duration;

use cluster::{Cluster, LeaderTimer};
use mvcc::Reader;

use super::{Options, View};
use crate::{Comparison, Effect, Notice, Plan, Purpose};

/// One comparison of a check.
#[derive(Clone, Copy, Debug)]
pub(super) enum Check {
    Periodic,
    /// That of the compaction at this revision.
    Compaction(i64),
}

impl Check {
    pub(super) fn purpose(self) -> Purpose {
        match self {
            Self::Periodic => Purpose::Newest,
            Self::Compaction(_) => Purpose::Compaction,
        }
    }

    pub(super) fn plan(self, reader: &Reader) -> Plan {
        let plan = match self {
            Self::Periodic => Plan::newest(reader),
            Self::Compaction(revision) => Plan::at(revision),
        };
        Plan { is_etcd_check: true, ..plan }
    }
}

#[derive(Debug, Default)]
pub(super) struct EtcdChecks {
    periodic_timer: Option<LeaderTimer>,
    compaction_timer: Option<LeaderTimer>,
    is_periodic_pending: bool,
    /// The compactions that are left in the running check, which takes the newest first, until a
    /// comparison is conclusive.
    compactions: Vec<i64>,
    /// How many it has compared.
    compared: usize,
    /// All members agree on the compactions up to this revision.
    verified_revision: i64,
}

impl EtcdChecks {
    pub(super) fn new(options: &Options) -> Self {
        Self {
            periodic_timer: options.periodic_check.map(LeaderTimer::new),
            compaction_timer: options.compaction_check.map(LeaderTimer::new),
            ..Self::default()
        }
    }

    pub(super) fn due_at(&self, now: Duration) -> Option<Duration> {
        let timers = [&self.periodic_timer, &self.compaction_timer].into_iter().flatten();
        timers.map(|timer| timer.next_poll(now)).min()
    }

    /// The next comparison of a check that has begun.
    pub(super) fn pending(&mut self, view: View<'_>, out: &mut Vec<Effect>) -> Option<Check> {
        if view.leader != view.cluster.local_id() {
            self.is_periodic_pending = false;
            if !self.compactions.is_empty() {
                self.end_compaction_check(out);
            }
        }
        let compaction = self.compactions.last().copied().map(Check::Compaction);
        compaction.or(self.is_periodic_pending.then_some(Check::Periodic))
    }

    /// Begins the checks that are due, and returns the first comparison.
    pub(super) fn poll(&mut self, view: View<'_>, out: &mut Vec<Effect>) -> Option<Check> {
        let is_leader = view.leader == view.cluster.local_id();
        let is_due = |timer: &mut Option<LeaderTimer>| {
            timer.as_mut().is_some_and(|timer| timer.poll(view.uptime, view.term, is_leader))
        };
        self.is_periodic_pending = is_due(&mut self.periodic_timer);
        if is_due(&mut self.compaction_timer) {
            out.push(Effect::Notice(Notice::CompactionCheckBegun));
            let revisions = view.reader.compaction_hashes().into_iter().map(|hash| hash.revision);
            self.compactions = revisions.filter(|it| *it > self.verified_revision).collect();
            if self.compactions.is_empty() {
                self.end_compaction_check(out);
            }
        }
        self.pending(view, out)
    }

    /// Takes the comparison of a check. With a new suspect it stays pending, and so is repeated.
    pub(super) fn finish(
        &mut self,
        check: Check,
        comparison: Option<&Comparison>,
        has_new_suspect: bool,
        cluster: &Cluster,
        out: &mut Vec<Effect>,
    ) {
        if has_new_suspect {
            return;
        }
        let mut is_conclusive = false;
        if let Some(comparison) = comparison {
            let ids = comparison.alarms(cluster);
            is_conclusive = !ids.is_empty();
            if is_conclusive {
                out.push(Effect::RaiseAlarm(ids, check.purpose(), Box::new(comparison.clone())));
            } else if let Check::Compaction(revision) = check {
                is_conclusive = self.record_agreement(revision, comparison, cluster, out);
            }
        }
        if let Check::Periodic = check {
            self.is_periodic_pending = false;
            let responses = comparison.iter().flat_map(|it| it.responses.values());
            let peers = responses.filter(|peer| peer.hash.is_some()).count();
            return out.push(Effect::Notice(Notice::PeriodicCheckEnded(peers)));
        }
        self.compactions.pop();
        self.compared += 1;
        if is_conclusive || self.compactions.is_empty() {
            self.end_compaction_check(out);
        }
    }

    /// Returns whether all voters have confirmed the hash of a compaction.
    fn record_agreement(
        &mut self,
        revision: i64,
        comparison: &Comparison,
        cluster: &Cluster,
        out: &mut Vec<Effect>,
    ) -> bool {
        let is_complete = cluster.voters().all(|voter| comparison.has_voted(voter.id, cluster));
        let hash = comparison.local.hash;
        let peers = comparison.peer_data().count();
        out.push(Effect::Notice(Notice::CompactionChecked { hash, peers, is_complete }));
        // A learner that differs or has not responded is compared again.
        if peers + 1 == cluster.members().len() && comparison.differing_peers().next().is_none() {
            self.verified_revision = revision;
        }
        is_complete
    }

    fn end_compaction_check(&mut self, out: &mut Vec<Effect>) {
        self.compactions.clear();
        out.push(Effect::Notice(Notice::CompactionCheckEnded(std::mem::take(&mut self.compared))));
    }
}
