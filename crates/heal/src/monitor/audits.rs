//! Takes the result of an audit, and decides whether the member goes on, raises an alarm or stops
//! to be repaired.

use std::io;

use audit::{Audit, Comparison, Evidence, LocalState, Relation, UNIDENTIFIED_MEMBER, Verdict};
use cluster::Cluster;
use known_bugs::known_bug;
use platform::Disk;

use super::{Action, Alarm, MemberState, Monitor, RESUME_BACKOFF, RESUME_DOUBLINGS_MAX};
use crate::{Blocker, LastAudit, LearnerLimit, Loss};

const NO_MAJORITY_ALARM: &str = "the hashes differ, and none has a majority. Start all voters. If that does not decide it, run \
                        `etcdctl doctor`, and follow docs/incidents/corruption.md#decide-a-tie";
const DRY_RUN_ADVICE: &str =
    "with --self-heal and no dry run, this member would now be repaired or replaced";
const JOURNAL_UNWRITABLE: &str = "this member cannot write its journal, so it cannot heal yet. Free some space on its disk, or repair the disk";
const HELD_BY_OTHER_HISTORY: &str = "members of another history have all of this member's data";

impl<D: Disk> Monitor<D> {
    /// Takes the result of an audit. A replacement serves and votes only when its verification is
    /// on the disk, so data that has served is never taken for an unverified copy.
    ///
    /// # Errors
    /// As [`Monitor::poll`].
    pub fn on_audit(&mut self, state: MemberState<'_>, audit: &Audit) -> io::Result<Vec<Action>> {
        let Audit { revision, verdict, .. } = *audit;
        self.status.last_audit = Some(LastAudit { time: state.time, revision, verdict });
        *self.status.audits.entry(verdict).or_default() += 1;
        self.is_verified = verdict == Verdict::Confirmed || audit.is_correct_minority;
        let Some(evidence) = &audit.evidence else {
            self.journal.desired.meta.has_known_origin = true;
            return Ok(Vec::new());
        };
        let uptime = state.view.uptime;
        if verdict < Verdict::Disputed {
            self.journal.desired.meta.copies = 0;
        }
        if evidence.is_isolated()
            && self.can_adopt_other_history(state, evidence)
            && self.journal.can_record_loss(uptime)
        {
            let resumptions = &mut self.journal.desired.meta.resumptions;
            *resumptions = resumptions.saturating_add(1);
            return Ok(vec![Action::Stop(Loss::Entries, HELD_BY_OTHER_HISTORY.to_owned())]);
        }

        let mut actions = Vec::new();
        match verdict {
            Verdict::Unknown | Verdict::Disputed if evidence.is_isolated() => {
                self.alarm = Some(Blocker::OtherHistory.into());
            }
            Verdict::Unknown => {}
            Verdict::Confirmed => actions = self.on_confirmed(state, evidence),
            Verdict::Disputed => {
                self.alarm = Some(Alarm { text: NO_MAJORITY_ALARM.to_owned(), blocker: None });
            }
            Verdict::Diverged => self.on_diverged(audit, evidence, state.view.cluster),
            Verdict::Outvoted | Verdict::Corrupted if !audit.is_repeated => {}
            Verdict::Outvoted | Verdict::Corrupted => {
                let reason = self.describe_corruption(evidence);
                let blocker = self.stop_blocker(state, evidence);
                let advice = match blocker {
                    None if self.is_dry_run() => DRY_RUN_ADVICE,
                    None if self.journal.can_record_loss(uptime) => {
                        return Ok(vec![Action::Stop(Loss::Corruption, reason)]);
                    }
                    None => JOURNAL_UNWRITABLE,
                    Some(_) => "",
                };
                self.alarm = Some(Alarm { text: format!("{reason}; {advice}"), blocker });
            }
        }
        // As a leader, a voter with other data and another history may have added its entries to
        // this member's. The history does not show that if the terms have the same number.
        if evidence.diverged_voters().any(|peer| !peer.has_hash(evidence.hash())) {
            self.journal.desired.meta.has_known_origin = false;
        }
        self.update_journal(state)?;
        Ok(actions)
    }

    /// Whether voters of another history have all of this member's data, so that it can give way to
    /// them: a majority, or any voter if the data is only a restored backup. Startup recovery may
    /// decide otherwise after the stop, so each such stop doubles the time for which the member
    /// must have run.
    fn can_adopt_other_history(&self, state: MemberState<'_>, evidence: &Evidence) -> bool {
        let matching_voters =
            evidence.diverged_voters().filter(|peer| peer.has_hash(evidence.hash())).count();
        let has_enough_matching = state.view.cluster.is_quorum(matching_voters)
            || (matching_voters > 0 && evidence.own.history.is_restored());
        let previous_stops = self.journal.desired.meta.resumptions.min(RESUME_DOUBLINGS_MAX);
        let has_run_long_enough = state.view.uptime >= RESUME_BACKOFF * ((1 << previous_stops) - 1);
        has_enough_matching && has_run_long_enough && !self.is_dry_run()
    }

    fn on_confirmed(&mut self, state: MemberState<'_>, evidence: &Evidence) -> Vec<Action> {
        let view = state.view;
        self.alarm = None;
        let meta = &mut self.journal.desired.meta;
        meta.has_known_origin = true;
        meta.confirmed_term = evidence.own.history.last_term();
        meta.resumptions = 0;
        if meta.is_provisional
            && let Some(replacement) = &mut meta.last_replacement
        {
            replacement.verified_at.get_or_insert(state.time);
        }
        meta.is_provisional = false;
        // Of two histories that contradict each other over the same data, that of the lower ID
        // prevails, if both members follow a leader. The hashes say nothing about changes since the
        // audit began.
        let is_unchanged =
            evidence.hash().is_some_and(|hash| hash.revision == view.reader.current_revision());
        let mut actions = Vec::new();
        for (id, peer) in evidence.voters.iter().filter(|(_, peer)| peer.has_hash(evidence.hash()))
        {
            let prevails = is_unchanged && *id < view.cluster.local_id() && peer.is_current;
            if prevails || !peer.conflicts_with(&evidence.own.history) {
                actions.extend(peer.report.as_ref().map(|it| Action::Adopt(it.history.clone())));
            }
        }
        if !self.is_dry_run() {
            let is_obsolete = |id: &u64| is_alarm_obsolete(*id, evidence, view.cluster);
            actions.extend(view.alarms.iter().copied().filter(is_obsolete).map(Action::ClearAlarm));
        }
        actions
    }

    /// Raises the alarm of a member that keeps its data although a majority has other data.
    fn on_diverged(&mut self, audit: &Audit, evidence: &Evidence, cluster: &Cluster) {
        let meta = &mut self.journal.desired.meta;
        let blocker = if audit.is_correct_minority {
            // A replacement regains its predecessor's vote. Only an operator can discard the data,
            // even after a restart.
            meta.is_provisional = false;
            meta.has_known_origin = false;
            Blocker::MajorityInDoubt
        } else if evidence.has_majority(Relation::Differs, cluster) {
            // The others may overtake this member, and it would then look merely corrupted.
            meta.has_known_origin = false;
            Blocker::OtherHistory
        } else {
            // A peer that only lags proves nothing.
            Blocker::Unproven
        };
        self.alarm = Some(blocker.into());
    }

    fn describe_corruption(&self, evidence: &Evidence) -> String {
        let summary = match self.is_verifying() {
            true => "the data from the leader failed verification",
            false => "the database is damaged",
        };
        let corruption = evidence.damage.as_deref();
        format!(
            "{summary}: {}",
            corruption.unwrap_or("its hash differs from that of a majority of the voters")
        )
    }

    /// What keeps a corrupted member from stopping. It stops only if it is likely to get new data,
    /// because it may be unable to start again.
    fn stop_blocker(&self, state: MemberState<'_>, evidence: &Evidence) -> Option<Blocker> {
        let cluster = state.view.cluster;
        let is_unverified_learner = self.is_verifying() && cluster.is_local_learner();
        if known_bug!("heal-breaks-quorum") {
            return None;
        }
        if is_unverified_learner {
            return None;
        }
        let mut local_state = evidence.local_state();
        local_state.has_known_origin |= self.is_verifying();
        let sources = sources(evidence, &local_state);
        if !cluster.is_quorum(sources.len()) {
            let is_unproven = evidence.lacks_proof(&local_state, cluster);
            return Some(if is_unproven { Blocker::Unproven } else { Blocker::Needed });
        }
        let gets_copy =
            !self.is_verifying() && sources.iter().any(|id| evidence.voters[id].repairs());
        if !gets_copy && let Err(error) = cluster.check_room_for_learner(state.view.releases) {
            return Some(Blocker::NoRoom(LearnerLimit::behind(error, cluster.version())));
        }
        if state.view.uptime < self.earliest_stop { Some(Blocker::Pause) } else { None }
    }
}

/// The other voters that could take this member's place: they are healthy, agree with each other,
/// and have all that it has.
fn sources(evidence: &Evidence, local_state: &LocalState<'_>) -> Vec<u64> {
    let candidates = evidence.voters.iter().filter(|(_, peer)| {
        peer.is_current && peer.is_healthy() && local_state.relation(peer) == Relation::Contains
    });
    let hashes = candidates.filter_map(|(id, peer)| Some((*id, peer.known_hash()?)));
    cluster::hashes::tally(hashes).into_iter().next().map(|(_, ids)| ids).unwrap_or_default()
}

/// Whether the CORRUPT alarm of a member no longer applies: no voter differs, and the member is
/// gone or has the same data. [`UNIDENTIFIED_MEMBER`] stands for all voters.
fn is_alarm_obsolete(id: u64, evidence: &Evidence, cluster: &Cluster) -> bool {
    let Some(newest) = &evidence.comparison else { return false };
    let counts = |peer: u64| peer == id || cluster.voters().any(|voter| voter.id == peer);
    let differs = |it: &Comparison| it.differing_peers().any(|(peer, _)| counts(peer));
    let mut alarmed = cluster
        .members()
        .filter(|member| member.id == id || (id == UNIDENTIFIED_MEMBER && !member.is_learner));
    !differs(newest)
        && !evidence.earlier.iter().any(differs)
        && alarmed.all(|member| newest.has_voted(member.id, cluster))
}
