//! A takeover: the standbys become the voters of a new cluster, with the data of the most recent one, the *source*.
//!
//! The command makes a [`Plan`] with [`begin`], and gives it to the members that [`Plan::next_step`] names: first to the source, then
//! to the *followers*. Each checks it again with [`Plan::accept`]. All of them vote from the start, and each leaves the old cluster only
//! once, so two plans with the same members cannot both get a quorum.
//!
//! A member answers as [`Contact::Busy`] before it asks the others. Of two sources, at least one therefore sees the other, and refuses.

use std::collections::BTreeSet;
use std::time::Duration;

use known_bugs::known_bug;
use serde::{Deserialize, Serialize};

use super::report::hex_id;
use super::{Contact, Refusal, Report, Seat, Survey, is_majority};
use crate::{Cluster, Member, cluster_id, hex, parse_urls};

/// The least rise of the revision.
const RISE_MIN: i64 = 1_000_000_000;
/// The further rise for each second in which the first site may have gone on alone.
const RISE_PER_SECOND: i64 = 100_000;
/// The age that counts for the rise if the true one is unknown or greater.
const AGE_MAX: Duration = Duration::from_secs(365 * 24 * 3600);
/// The highest new revision. Readers of JSON round greater numbers.
pub const REVISION_MAX: i64 = 1 << 53;

/// A takeover, as the operator confirms it and each member records it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// The id of the cluster that is left.
    #[serde(with = "hex_id")]
    pub old_cluster_id: u64,
    /// The id of the new cluster.
    #[serde(with = "hex_id")]
    pub cluster_id: u64,
    /// The member whose data the new cluster gets.
    #[serde(with = "hex_id")]
    pub source: u64,
    /// The last revision of the old cluster that is kept.
    pub kept_revision: i64,
    /// The first revision of the new cluster, which is also its compact revision.
    pub new_revision: i64,
    /// The members of the new cluster. They keep their ids.
    pub members: Vec<Seat>,
}

/// How the command begins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Beginning {
    /// With a new takeover, which the operator must confirm.
    New(Plan),
    /// With one that its source has carried out already.
    Resumed(Plan),
}

/// What the command does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Give the plan to the source. If that refuses, nothing has changed, and the command ends.
    Found,
    /// Give the plan to these members.
    Follow(Vec<u64>),
    /// Ask again, since members are restarting or receiving the data.
    Wait,
    /// All given members serve in the new cluster.
    Done,
}

/// Plans a takeover, or finds the one that has begun. `without` names the learners that are left out, and `seed` must differ for each
/// command.
///
/// # Errors
/// If a takeover is not needed, or may lose more than it has to.
pub fn begin(survey: &Survey, without: &[String], seed: u64) -> Result<Beginning, Refusal> {
    let reports = &survey.reports;
    if let Some(plan) = plan_to_resume(survey) {
        return Ok(Beginning::Resumed(plan.clone()));
    }
    let newest = survey.check(without)?;
    let recency = |it: &&Report| (if known_bug!("standby-source") { 0 } else { it.applied }, it.id);
    let sound = reports.iter().filter(|report| !report.is_damaged);
    let source = sound.max_by_key(recency).ok_or_else(|| Refusal::Damaged(newest.name()))?;
    let seconds = source.age.unwrap_or(AGE_MAX).min(AGE_MAX).as_secs().cast_signed();
    let members = newest.members.iter().filter(|seat| survey.report(seat.id).is_some());
    let as_voter =
        |seat: &Seat| Seat { is_learner: false, contact: Contact::Silent, ..seat.clone() };
    let plan = Plan {
        old_cluster_id: source.cluster_id,
        cluster_id: cluster_id([source.cluster_id, source.id, seed]),
        source: source.id,
        kept_revision: source.revision,
        new_revision: newest.revision.saturating_add(RISE_MIN + seconds * RISE_PER_SECOND),
        members: members.map(as_voter).collect(),
    };
    if survey.is_quorum() {
        return Err(Refusal::HasQuorum);
    }
    reports.iter().try_for_each(|report| plan.check_silence(report))?;
    Ok(Beginning::New(plan))
}

/// The takeover that all given members belong to, unless they are too few for the cluster that it has made.
fn plan_to_resume(survey: &Survey) -> Option<&Plan> {
    let mut plans = survey.reports.iter().filter_map(|report| report.takeover.as_ref());
    let plan = plans.find(|plan| survey.reports.iter().all(|report| plan.covers(report)))?;
    let is_unfinished = survey.reports.iter().any(|it| it.cluster_id != plan.cluster_id);
    (is_unfinished || survey.has_gaps || survey.is_quorum()).then_some(plan)
}

impl Plan {
    /// The command's next step.
    ///
    /// # Errors
    /// If a member has gone to another cluster, or the takeover has to be abandoned.
    pub fn next_step(&self, survey: &Survey) -> Result<Step, Refusal> {
        if let Some(stranger) = survey.reports.iter().find(|report| !self.covers(report)) {
            return Err(Refusal::Overtaken(stranger.name()));
        }
        let remaining = survey.reports.iter().filter(|it| it.cluster_id == self.old_cluster_id);
        let remaining: Vec<u64> = remaining.map(|report| report.id).collect();
        let is_founded = remaining.len() < survey.reports.len();
        Ok(if !is_founded {
            if remaining.contains(&self.source) { Step::Found } else { Step::Wait }
        } else if !remaining.is_empty() {
            // One follower could make a majority, after which the newer data of another would be lost.
            let verdicts = remaining
                .iter()
                .filter_map(|id| survey.report(*id))
                .map(|it| self.accept_as_follower(it));
            if let Some(refusal) = verdicts.filter_map(Result::err).find(Refusal::abandons_takeover)
            {
                return Err(refusal);
            }
            Step::Follow(remaining)
        } else if survey.has_gaps || survey.reports.iter().any(|report| !report.has_quorum) {
            Step::Wait
        } else {
            Step::Done
        })
    }

    /// The members that a member asks for [`Plan::accept`]: those that it knows, and those of this plan.
    #[must_use]
    pub fn members_to_ask(&self, known: &Cluster) -> Vec<Seat> {
        let others = known.members().filter(|member| !self.has(member.id));
        others.cloned().map(Seat::from).chain(self.members.iter().cloned()).collect()
    }

    /// Decides whether a member leaves its cluster for this plan. It must have made `own` while it answered as [`Contact::Busy`].
    ///
    /// # Errors
    /// If it stays.
    pub fn accept(&self, own: &Report) -> Result<(), Refusal> {
        if !self.is_valid() || !self.has(own.id) {
            return Err(Refusal::Invalid);
        }
        if own.cluster_id != self.old_cluster_id {
            return Err(Refusal::Overtaken(own.name()));
        }
        if own.id == self.source {
            self.accept_as_source(own)
        } else {
            self.accept_as_follower(own)
        }
    }

    fn accept_as_source(&self, own: &Report) -> Result<(), Refusal> {
        self.check_silence(own)?;
        if own.revision != self.kept_revision || own.is_damaged {
            return Err(Refusal::Changed(own.name()));
        }
        self.partners(own).try_for_each(|seat| match seat.contact {
            Contact::Standby(id) if id == self.old_cluster_id => Ok(()),
            _ if known_bug!("standby-twice") => Ok(()),
            Contact::Standby(_) | Contact::Busy => Err(Refusal::Overtaken(seat.to_string())),
            Contact::Silent | Contact::Ordinary => {
                Err(Refusal::Unreachable(own.name(), seat.to_string()))
            }
        })
    }

    fn accept_as_follower(&self, own: &Report) -> Result<(), Refusal> {
        let has_moved = |seat: &&Seat| seat.contact == Contact::Standby(self.cluster_id);
        match self.partners(own).filter(has_moved).count() {
            0 => Err(Refusal::NotFounded(own.name())),
            // The new cluster serves already, so it no longer matters whether the first site is back.
            moved if is_majority(moved, self.members.len()) => Ok(()),
            _ => self.check_not_outdated(own),
        }
    }

    /// Checks that the first site has not come back since the source left it.
    fn check_not_outdated(&self, own: &Report) -> Result<(), Refusal> {
        let refusal = if self.check_silence(own).is_err() {
            Refusal::SiteIsBack(self.source_name())
        } else if self.drops_data_of(own) && !own.is_damaged && !known_bug!("standby-newer") {
            Refusal::Newer(own.name(), self.source_name())
        } else {
            return Ok(());
        };
        // Only a cluster that has never had a majority can be abandoned without a loss.
        let has_stayed = |seat: &&Seat| seat.contact == Contact::Standby(self.old_cluster_id);
        let stayed = 1 + self.partners(own).filter(has_stayed).count();
        let may_have_served =
            is_majority(self.members.len().saturating_sub(stayed), self.members.len());
        Err(if may_have_served { Refusal::InDoubt(own.name()) } else { refusal })
    }

    /// Whether a member has revisions of the old cluster that the new one lacks.
    #[must_use]
    pub fn drops_data_of(&self, report: &Report) -> bool {
        report.cluster_id == self.old_cluster_id && report.revision > self.kept_revision
    }

    /// Checks that a member has heard from none of those that are left behind.
    fn check_silence(&self, report: &Report) -> Result<(), Refusal> {
        let answers = |seat: &&Seat| !self.has(seat.id) && seat.contact != Contact::Silent;
        match report.members.iter().find(answers) {
            Some(seat) => Err(Refusal::Answers(seat.to_string())),
            None if report.has_quorum => Err(Refusal::HasQuorum),
            None => Ok(()),
        }
    }

    /// Whether a cluster can be made from this plan. It may come from the network or from a file.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        let ids: BTreeSet<u64> = self.members.iter().map(|seat| seat.id).collect();
        let is_usable = |seat: &Seat| {
            // Raft has its own uses for the lowest and the two highest ids.
            (1..u64::MAX - 1).contains(&seat.id)
                && !seat.is_learner
                && parse_urls(&seat.peer_urls).is_ok()
        };
        ids.len() == self.members.len()
            && ids.contains(&self.source)
            && self.members.iter().all(is_usable)
            && ![0, self.old_cluster_id].contains(&self.cluster_id)
            && (self.kept_revision.saturating_add(RISE_MIN)..=REVISION_MAX)
                .contains(&self.new_revision)
    }

    /// The new cluster, as the member `local` sees it.
    #[must_use]
    pub fn cluster(&self, local: u64) -> Cluster {
        let members = self.members.iter().cloned().map(Member::from);
        let mut cluster = Cluster::from_members(self.cluster_id, members);
        cluster.set_ids(local, self.cluster_id);
        cluster
    }

    /// Whether a confirmation of `other` holds for this plan, too.
    #[must_use]
    pub fn keeps_the_same(&self, other: &Self) -> bool {
        *self == Self { new_revision: self.new_revision, ..other.clone() }
    }

    /// The name of the source.
    #[must_use]
    pub fn source_name(&self) -> String {
        let source = self.members.iter().find(|seat| seat.id == self.source);
        source.map_or_else(|| hex(self.source), Seat::to_string)
    }

    fn partners<'a>(&self, own: &'a Report) -> impl Iterator<Item = &'a Seat> {
        own.members.iter().filter(|seat| seat.id != own.id && self.has(seat.id))
    }

    pub(super) fn has(&self, id: u64) -> bool {
        self.members.iter().any(|seat| seat.id == id)
    }

    /// Whether a member is in the new cluster, or is still to go there.
    fn covers(&self, report: &Report) -> bool {
        report.cluster_id == self.cluster_id
            || (report.cluster_id == self.old_cluster_id && self.has(report.id))
    }
}
