//! Evaluates the findings of a hash check, and decides whether the member goes on, raises an alarm
//! or stops.

use std::io;

use cluster::{Cluster, PeerRelease};
use known_bugs::known_bug;
use platform::Disk;
use replica::comparison::{Comparison, Verdict};

use super::{Action, Alarm, MemberState, Monitor, RESUME_BACKOFF, RESUME_DOUBLINGS_MAX};
use crate::peer_report::{LocalState, Relation};
use crate::{Blocker, HashCheck, HashCheckResult, LastHashCheck, LearnerLimit, Loss};

const NO_MAJORITY_ALARM: &str = "the hashes differ, and none has a majority. Start all voters. If that does not decide it, run \
                        `etcdctl doctor`, and follow docs/incidents/corruption.md#decide-a-tie";
const DRY_RUN_ADVICE: &str =
    "with --self-heal and no dry run, this member would now be repaired or replaced";
const JOURNAL_UNWRITABLE: &str = "this member cannot write its journal, so it cannot heal yet. Free some space on its disk, or repair the disk";
const HELD_BY_OTHER_HISTORY: &str = "members of another history have all of this member's data";

impl<D: Disk> Monitor<D> {
    /// Takes the findings of a hash check. A successor serves and votes only when its verification
    /// is on the disk, so data that has served is never taken for an unverified copy.
    ///
    /// This may set [`Comparison::ruling`]. The comparator takes the comparison afterwards, and
    /// before the actions are performed.
    ///
    /// # Errors
    /// As [`Monitor::poll`].
    pub fn on_hash_check(
        &mut self,
        state: MemberState<'_>,
        hash_check: &mut HashCheck,
    ) -> io::Result<Vec<Action>> {
        self.add_other_corruption(state, hash_check);
        let actions = self.act(state, hash_check)?;
        let ruling = match self.last_result() {
            _ if self.is_correct_minority => Some(Verdict::Confirmed),
            Some(HashCheckResult::Confirmed) => Some(Verdict::Confirmed),
            Some(HashCheckResult::Outvoted | HashCheckResult::Diverged) => Some(Verdict::Outvoted),
            // A corrupted page is no reason to stop serving, since reads detect it.
            _ => None,
        };
        if let Some(comparison) = &mut hash_check.comparison {
            let verdict = comparison.verdict(state.cluster);
            comparison.ruling = ruling.filter(|ruling| *ruling != verdict);
        }
        Ok(actions)
    }

    /// Takes a comparison of the hashes that a compaction has recorded. It confirms the data in
    /// place of a hash check if the majority needs members of etcd, which hash no large database.
    pub fn on_compaction(&mut self, state: MemberState<'_>, comparison: &Comparison) {
        let is_etcd = |release: &PeerRelease| matches!(release, PeerRelease::Other(_));
        if state.releases.values().any(is_etcd)
            && self.last_result() == Some(HashCheckResult::Unknown)
            && comparison.verdict(state.cluster) == Verdict::Confirmed
            && self.alarm.is_none()
            && !self.is_verifying()
        {
            self.journal.desired.meta.has_known_origin = true;
            self.record_result(state, comparison.local.revision, HashCheckResult::Confirmed);
        }
    }

    fn record_result(&mut self, state: MemberState<'_>, revision: i64, result: HashCheckResult) {
        self.status.last_hash_check = Some(LastHashCheck { time: state.time, revision, result });
        *self.status.hash_checks.entry(result).or_default() += 1;
    }

    fn act(&mut self, state: MemberState<'_>, hash_check: &HashCheck) -> io::Result<Vec<Action>> {
        let cluster = state.cluster;
        let local_state = self.local_state(hash_check);
        let was_healthy = self.is_sound();
        let mut result = self.evaluate(hash_check, &local_state, cluster);
        self.is_correct_minority = result == HashCheckResult::Outvoted
            && !was_healthy
            && self.is_proven_correct(hash_check, cluster);
        let is_unproven = result == HashCheckResult::Outvoted
            && !self.is_verifying()
            && hash_check.lacks_proof_from_healthy_voters(&local_state, cluster);
        if self.is_correct_minority || is_unproven {
            result = HashCheckResult::Diverged;
        }
        let revision =
            hash_check.hash().map_or(state.reader.current_revision(), |hash| hash.revision);
        self.record_result(state, revision, result);

        if result < HashCheckResult::Disputed {
            self.journal.desired.meta.copies = 0;
        }
        // Voters with a different history, whose messages this member rejects, matter only if it
        // has no quorum without them.
        let is_isolated =
            !hash_check.is_current && hash_check.diverged_voters(cluster).next().is_some();
        if is_isolated
            && self.can_adopt_other_history(state, hash_check)
            && self.journal.can_record_loss(state.uptime)
        {
            self.journal.desired.meta.resumptions =
                self.journal.desired.meta.resumptions.saturating_add(1);
            return Ok(vec![Action::Stop(Loss::Entries, HELD_BY_OTHER_HISTORY.to_owned())]);
        }

        let mut actions = Vec::new();
        match result {
            HashCheckResult::Unknown | HashCheckResult::Disputed if is_isolated => {
                self.alarm = Some(Blocker::OtherHistory.into());
            }
            HashCheckResult::Unknown => {}
            HashCheckResult::Confirmed => actions = self.on_confirmed(state, hash_check),
            HashCheckResult::Disputed => {
                self.alarm = Some(Alarm { text: NO_MAJORITY_ALARM.to_owned(), blocker: None });
            }
            HashCheckResult::Diverged => self.on_diverged(hash_check, &local_state, cluster),
            // Only a second such result stops the member, because the hash of an etcd member can be
            // wrong during a compaction.
            HashCheckResult::Outvoted | HashCheckResult::Corrupted if was_healthy => {}
            HashCheckResult::Outvoted | HashCheckResult::Corrupted => {
                let reason = self.describe_corruption(hash_check);
                let blocker = self.stop_blocker(state, hash_check, &local_state);
                let advice = match blocker {
                    None if self.options.is_dry_run => DRY_RUN_ADVICE,
                    None if self.journal.can_record_loss(state.uptime) => {
                        return Ok(vec![Action::Stop(Loss::Corruption, reason)]);
                    }
                    None => JOURNAL_UNWRITABLE,
                    Some(_) => "",
                };
                self.alarm = Some(Alarm { text: format!("{reason}; {advice}"), blocker });
            }
        }
        if hash_check.has_diverged_voter() {
            self.journal.desired.meta.has_known_origin = false;
        }
        actions.extend(self.snapshots.release(
            hash_check,
            &local_state,
            result,
            self.is_correct_minority,
            cluster,
        ));
        self.update_journal(state)?;
        Ok(actions)
    }

    /// Adds corruption that was detected outside a hash check, or in a tie by the member's files.
    fn add_other_corruption(&mut self, state: MemberState<'_>, hash_check: &mut HashCheck) {
        let other_corruption = self.corruption_outside_hash_checks(state).map(str::to_owned);
        let damage = hash_check.damage.take().or(other_corruption);
        self.is_corrupted = damage.is_some();
        let flaw = hash_check.comparison.as_ref().and_then(|comparison| comparison.flaw);
        hash_check.damage = damage.or(flaw.map(|flaw| flaw.to_string()));
    }

    /// Whether voters of another history have all of this member's data, so that it can give way to
    /// them: a majority, or any voter if the data is only a restored backup. Startup recovery may
    /// decide otherwise after the stop, so each such stop doubles the time for which the member
    /// must have run.
    fn can_adopt_other_history(&self, state: MemberState<'_>, hash_check: &HashCheck) -> bool {
        let hash = hash_check.hash();
        let matching_voters =
            hash_check.diverged_voters(state.cluster).filter(|peer| peer.has_hash(hash)).count();
        let has_enough_matching = state.cluster.is_quorum(matching_voters)
            || (matching_voters > 0 && hash_check.own.history.is_restored());
        let previous_stops = self.journal.desired.meta.resumptions.min(RESUME_DOUBLINGS_MAX);
        let has_run_long_enough = state.uptime >= RESUME_BACKOFF * ((1 << previous_stops) - 1);
        has_enough_matching && has_run_long_enough && !self.options.is_dry_run
    }

    fn local_state<'a>(&self, hash_check: &'a HashCheck) -> LocalState<'a> {
        let meta = &self.journal.desired.meta;
        // Members without self-healing show no history. But histories fork only at elections, so
        // they still share this member's if the term has not changed since a majority confirmed the
        // data.
        let is_same_term = meta.confirmed_term == hash_check.own.history.last_term();
        let is_presumed = is_same_term || hash_check.damage.is_some() || self.is_verifying();
        LocalState {
            index: hash_check.own.index,
            history: &hash_check.own.history,
            hash: hash_check.hash(),
            has_known_origin: meta.has_known_origin,
            default_relation: if is_presumed { Relation::Contains } else { Relation::Unknown },
        }
    }

    fn evaluate(
        &self,
        hash_check: &HashCheck,
        local_state: &LocalState<'_>,
        cluster: &Cluster,
    ) -> HashCheckResult {
        let result = hash_check.evaluate(cluster);
        let has_majority = |relation| hash_check.has_majority(local_state, relation, cluster);
        match result {
            // An unverified copy from the leader has no changes that the others could lack, so it
            // never counts as diverged.
            _ if self.is_verifying() => result,
            HashCheckResult::Confirmed => result,
            _ if has_majority(Relation::Differs) => HashCheckResult::Diverged,
            HashCheckResult::Outvoted if !has_majority(Relation::Contains) => {
                HashCheckResult::Diverged
            }
            _ => result,
        }
    }

    /// Whether the data is correct although it is outvoted, which happens if several members have
    /// the same corruption. A successor knows that if it has built its data from the Raft log.
    /// Others know it if a confirmed hash has changed only on the other side.
    fn is_proven_correct(&self, hash_check: &HashCheck, cluster: &Cluster) -> bool {
        (self.is_verifying() && hash_check.own.history.is_from_start())
            || hash_check.has_majority_changed(cluster)
    }

    fn on_confirmed(&mut self, state: MemberState<'_>, hash_check: &HashCheck) -> Vec<Action> {
        self.alarm = None;
        self.was_correct_minority = false;
        let meta = &mut self.journal.desired.meta;
        meta.has_known_origin = true;
        meta.confirmed_term = hash_check.own.history.last_term();
        meta.resumptions = 0;
        if meta.is_provisional
            && let Some(replacement) = &mut meta.last_replacement
        {
            replacement.verified_at.get_or_insert(state.time);
        }
        meta.is_provisional = false;
        // Of two histories that contradict each other over the same data, that of the lower ID
        // prevails, if both members follow a leader. The hashes say nothing about changes since the
        // hash check began.
        let is_unchanged =
            hash_check.hash().is_some_and(|hash| hash.revision == state.reader.current_revision());
        let local_id = state.cluster.local_id();
        let adoptable_peers = hash_check.peers_with_same_hash().filter(|(id, report)| {
            let prevails =
                is_unchanged && *id < local_id && hash_check.peer_responses[id].is_current;
            prevails || !report.history.conflicts_with(&hash_check.own.history)
        });
        let mut actions: Vec<_> =
            adoptable_peers.map(|(_, report)| Action::Adopt(report.history.clone())).collect();
        if !self.options.is_dry_run {
            let obsolete_alarms =
                self.alarms.iter().filter(|id| hash_check.is_alarm_obsolete(**id, state.cluster));
            actions.extend(obsolete_alarms.copied().map(Action::ClearAlarm));
        }
        actions
    }

    /// Raises the alarm of a member that keeps its data although a majority has other data.
    fn on_diverged(
        &mut self,
        hash_check: &HashCheck,
        local_state: &LocalState<'_>,
        cluster: &Cluster,
    ) {
        let meta = &mut self.journal.desired.meta;
        let blocker = if self.is_correct_minority {
            // A successor regains its predecessor's vote. Only an operator can discard the data,
            // even after a restart.
            meta.is_provisional = false;
            meta.has_known_origin = false;
            self.was_correct_minority = true;
            Blocker::MajorityInDoubt
        } else if self.was_correct_minority {
            self.is_correct_minority = true;
            Blocker::MajorityInDoubt
        } else if hash_check.has_majority(local_state, Relation::Differs, cluster) {
            // The others may overtake this member, and it would then look merely corrupted.
            meta.has_known_origin = false;
            Blocker::OtherHistory
        } else {
            // A peer that only lags proves nothing.
            Blocker::Unproven
        };
        self.alarm = Some(blocker.into());
    }

    fn describe_corruption(&self, hash_check: &HashCheck) -> String {
        let summary = match self.is_verifying() {
            true => "the data from the leader failed verification",
            false => "the database is damaged",
        };
        let corruption = hash_check.damage.as_deref();
        format!(
            "{summary}: {}",
            corruption.unwrap_or("its hash differs from that of a majority of the voters")
        )
    }

    /// What keeps a corrupted member from stopping. It stops only if it is likely to get new data,
    /// because it may be unable to start again.
    fn stop_blocker(
        &self,
        state: MemberState<'_>,
        hash_check: &HashCheck,
        local_state: &LocalState<'_>,
    ) -> Option<Blocker> {
        let cluster = state.cluster;
        let is_unverified_learner = self.is_verifying() && cluster.is_local_learner();
        if known_bug!("heal-breaks-quorum") {
            return None;
        }
        if is_unverified_learner {
            return None;
        }
        let local_state = LocalState {
            has_known_origin: local_state.has_known_origin || self.is_verifying(),
            ..*local_state
        };
        let sources = hash_check.sources(&local_state, cluster);
        if !cluster.is_quorum(sources.len()) {
            let is_unproven = hash_check.lacks_proof_from_healthy_voters(&local_state, cluster);
            return Some(if is_unproven { Blocker::Unproven } else { Blocker::Needed });
        }
        let gets_copy = !self.is_verifying()
            && sources.iter().any(|id| hash_check.peer_responses[id].repairs());
        if !gets_copy && let Err(error) = cluster.check_room_for_learner(state.releases) {
            return Some(Blocker::NoRoom(LearnerLimit::behind(error, cluster.version())));
        }
        if state.uptime < self.earliest_stop { Some(Blocker::Pause) } else { None }
    }
}
