//! Decides which cluster gets the next timeline, once no endpoint continues the newest one.
//!
//! The newest timeline is what `latest` restores, so a cluster gets one only in these cases:
//!
//! - It is the same cluster, and the backup has a gap.
//! - It was restored from data of a timeline. Its Raft log is then too short to have made all its
//!   revisions, and the records that it has inherited agree with that timeline.
//! - It is the cluster of an earlier timeline, and is back at all endpoints.
//! - The operator has named it.
//!
//! In the second and third case, it must not be a rehearsal. In any doubt, the backup waits.

use std::collections::BTreeMap;
use std::fs::File;

use tracing::info;

use super::ancestry::{self, Evidence};
use super::members::Member;
use super::start::{self, SessionHistory};
use super::{Context, other_cluster, snapshot};
use crate::catalog::timeline_ids;
use crate::{Discontinuity, Error, Result, Timeline, TimelineId, now};

/// Why a timeline begins after another.
pub(super) struct Succession {
    pub(super) cause: Discontinuity,
    pub(super) relation: Relation,
}

/// What is known about the data of a timeline, compared with the one before it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Relation {
    /// It continues the same history. Only then may a prune remove the earlier timeline.
    Gap,
    /// It comes from the store.
    Restore,
    /// Nothing, so the cluster may have lost its data.
    Unknown,
}

/// Why a cluster gets no timeline.
#[derive(Clone, Copy, Debug, thiserror::Error)]
enum Doubt {
    #[error("another follower seems to be at work on the store")]
    OtherWriter,
    #[error("it has run beside the cluster of the backup, so it may be a rehearsal")]
    Rehearsal,
    #[error("it was replaced earlier, and its successor may be at an endpoint that does not serve")]
    Replaced,
    #[error("it does not seem to be restored, so it may have lost its data or be another cluster")]
    NotRestored,
    #[error("nothing shows that its data comes from this backup")]
    UnknownData,
    #[error("another cluster at the endpoints qualifies as well")]
    Rival,
}

type Verdict = Result<Succession, Doubt>;

/// A doubt that took a snapshot to find. It holds until the member's history is replaced.
pub(super) struct Finding {
    doubt: Doubt,
    revision: i64,
    index_offset: i64,
}

/// The members of one cluster that does not continue the timeline.
struct Candidate {
    cause: Discontinuity,
    members: Vec<Member>,
}

impl Candidate {
    fn cluster(&self) -> u64 {
        self.members[0].probe.cluster
    }

    fn rejection(&self, followed: u64, doubt: Doubt) -> Error {
        let endpoint = &self.members[0].endpoint.name;
        Error::OtherCluster(format!(
            "the cluster at {endpoint} does not continue the backup of cluster {followed:x} ({}), and {doubt}. Restore \
             the cluster, correct --endpoints, or give this one its own store. To back it up in this store as it is, \
             start the follower with --accept-cluster-id {:x}",
            self.cause,
            self.cluster()
        ))
    }
}

/// Narrows `members` to those that the session may use. Returns `None` if they continue `timeline`.
pub(super) async fn decide(
    context @ Context { options, writer, election, .. }: Context<'_>,
    timeline: &Timeline,
    members: &mut Vec<Member>,
    history: &SessionHistory,
    has_other_writer: bool,
) -> Result<Option<Succession>> {
    let followed = timeline.id.cluster;
    if members[0].probe.cluster == followed && history.discontinuity.is_none() {
        return Ok(None);
    }
    let mut candidates =
        Box::pin(split_off_candidates(context, timeline, members, history)).await?;
    if !members.is_empty() {
        let cause = history.discontinuity.clone().filter(Discontinuity::ends_timeline_anyway);
        let cause = cause.filter(|_| writer.has_claimed_store());
        return Ok(cause.map(|cause| Succession { cause, relation: Relation::Gap }));
    }
    if candidates.iter().any(|candidate| !candidate.cause.is_fork()) {
        candidates.retain(|candidate| !candidate.cause.is_fork());
    }
    let ids = timeline_ids(writer.store).await?;
    // A flag that is left over must not accept the same ID again after a loss of data.
    let is_accepted = |candidate: &Candidate| {
        let is_new = ids.iter().all(|id| id.cluster != candidate.cluster());
        options.accepted_clusters.contains(&candidate.cluster())
            && (is_new || !election.has_joined())
    };
    let has_accepted = candidates.iter().any(is_accepted);
    if has_accepted {
        candidates.retain(is_accepted);
    }
    // Only the operator's flag replaces an owner that is at work, and only at startup.
    if has_other_writer && election.has_joined() {
        return Err(start::leave_to_owner(candidates.remove(0).cause.into()));
    } else if has_other_writer && !has_accepted {
        return Err(candidates[0].rejection(followed, Doubt::OtherWriter));
    }
    let judge = Judge { context, timeline, ids: &ids, history, is_accepted: has_accepted };
    let mut chosen = None;
    let mut rejection = None;
    for candidate in candidates {
        match Box::pin(judge.verdict(&candidate)).await? {
            Ok(_) if chosen.is_some() => return Err(candidate.rejection(followed, Doubt::Rival)),
            Ok(succession) => {
                chosen = Some(succession);
                *members = candidate.members;
            }
            Err(doubt) => rejection = rejection.or(Some(candidate.rejection(followed, doubt))),
        }
    }
    chosen.map(Some).ok_or_else(|| rejection.expect("each candidate is chosen or rejected"))
}

/// Removes the members that do not continue `timeline`, and returns them by cluster. Clusters with
/// the same initial settings have the same ID, so each member is asked.
async fn split_off_candidates(
    context: Context<'_>,
    timeline: &Timeline,
    members: &mut Vec<Member>,
    history: &SessionHistory,
) -> Result<Vec<Candidate>> {
    let mut candidates = BTreeMap::new();
    let mut failure = None;
    for Member { endpoint, .. } in std::mem::take(members) {
        // The owner may have written newer revisions since the first probe.
        let checked = async {
            let member = Member::connect(&endpoint).await?;
            let cause = start::find_discontinuity(context, &member, timeline, history).await?;
            Ok((member, cause))
        };
        match Box::pin(checked).await {
            Ok((member, None)) => members.push(member),
            Ok((member, Some(cause))) => candidates
                .entry((member.probe.cluster, cause.is_fork()))
                .or_insert(Candidate { cause, members: Vec::new() })
                .members
                .push(member),
            Err(error) => failure = Some(error),
        }
    }
    match failure {
        Some(error) if members.is_empty() => Err(error),
        _ => Ok(candidates.into_values().collect()),
    }
}

#[derive(Clone, Copy)]
struct Judge<'a> {
    context: Context<'a>,
    /// The newest timeline.
    timeline: &'a Timeline,
    ids: &'a [TimelineId],
    history: &'a SessionHistory,
    /// Whether the operator has named the candidate.
    is_accepted: bool,
}

impl Judge<'_> {
    /// One member may be corrupted, so each is examined until one qualifies.
    async fn verdict(self, candidate: &Candidate) -> Result<Verdict> {
        let cause = &candidate.cause;
        if cause.is_fork() && self.is_accepted {
            return Ok(Ok(Succession { cause: cause.clone(), relation: Relation::Unknown }));
        }
        if cause.is_fork() && self.may_be_rehearsal(candidate) {
            return Ok(Err(Doubt::Rehearsal));
        }
        let mut last_doubt = Doubt::UnknownData;
        for member in &candidate.members {
            match Box::pin(self.examine(candidate, member)).await? {
                Ok(succession) => return Ok(Ok(succession)),
                Err(doubt) => last_doubt = doubt,
            }
        }
        Ok(Err(last_doubt))
    }

    /// Whether the candidate has served at the same time as the followed cluster, and at other
    /// endpoints.
    fn may_be_rehearsal(self, candidate: &Candidate) -> bool {
        let Context { sightings, election, .. } = self.context;
        let followed = self.timeline.id.cluster;
        let is_in_place = |member: &Member| sightings.had_voter(&member.endpoint.name, followed);
        if election.has_joined() && candidate.members.iter().any(is_in_place) {
            return false;
        }
        // An owner clears its deadline when it loses its cluster.
        let deadline = self.timeline.writer_info().map_or(0, |writer| writer.heartbeat_deadline);
        let first_at = sightings.first_at(candidate.cluster()).unwrap_or_else(now);
        deadline > now() || self.timeline.end().current_until > first_at
    }

    async fn examine(self, candidate: &Candidate, member: &Member) -> Result<Verdict> {
        let member = &Member::connect(&member.endpoint).await?;
        if member.probe.cluster != candidate.cluster() {
            return Err(other_cluster());
        }
        let entries = member.entries_without_revision().await?;
        let offset_bounds = member.status().await?.offset_bounds;
        let offset_max = *offset_bounds.end();
        let revision = member.probe.observed.revision;
        let key = (member.probe.cluster, member.probe.member);
        if let Some(finding) = self.history.findings.borrow().get(&key)
            && finding.revision <= revision
            && finding.index_offset <= offset_max
        {
            return Ok(Err(finding.doubt));
        }
        let cause = &candidate.cause;
        let verdict = if !cause.is_fork() {
            self.examine_gap(member, cause).await?
        } else if let Some(former) = self.former_timeline(member, offset_max).await? {
            if candidate.members.len() < self.context.options.endpoints.len() {
                return Ok(Err(Doubt::Replaced));
            }
            let file = self.fetch(member).await?;
            let evidence = ancestry::compare(self.context, &former, &file, i64::MAX).await?;
            restored_if(evidence == Evidence::Agrees, cause)
        } else {
            let inherited = entries.saturating_sub(offset_max);
            if inherited <= 1 {
                return Ok(Err(Doubt::NotRestored));
            }
            restored_if(self.has_ancestor(member, inherited).await?, cause)
        };
        if let Err(doubt) = verdict {
            let finding = Finding { doubt, revision, index_offset: *offset_bounds.start() };
            self.history.findings.borrow_mut().insert(key, finding);
        }
        Ok(verdict)
    }

    /// A cluster that was emptied may have overtaken the backup, and look like one with a gap.
    async fn examine_gap(self, member: &Member, cause: &Discontinuity) -> Result<Verdict> {
        let file = self.fetch(member).await?;
        let earlier_fork = self.history.discontinuity.clone().filter(Discontinuity::is_fork);
        let mut evidence = ancestry::compare(self.context, self.timeline, &file, i64::MAX).await?;
        if evidence == Evidence::Lacking {
            evidence =
                Box::pin(ancestry::compare_creation(self.context, self.timeline, &file)).await?;
        }
        let (cause, relation) = match (evidence, earlier_fork) {
            (Evidence::Differs(revision), _) => {
                (Discontinuity::RevisionMismatch(revision), Relation::Unknown)
            }
            (Evidence::Lacking, Some(fork)) => (fork, Relation::Unknown),
            (Evidence::Lacking, None) if self.timeline.end().revision > 1 => {
                (cause.clone(), Relation::Unknown)
            }
            _ => (cause.clone(), Relation::Gap),
        };
        if cause.is_fork() && !self.is_accepted {
            return Ok(Err(Doubt::UnknownData));
        }
        Ok(Ok(Succession { cause, relation }))
    }

    /// The last timeline of the member's cluster, if another cluster has replaced that, and the
    /// member has its revisions and its Raft log.
    async fn former_timeline(self, member: &Member, offset_max: i64) -> Result<Option<Timeline>> {
        let last = self.ids.iter().rfind(|id| id.cluster == member.probe.cluster);
        let Some(&id) = last.filter(|id| **id != self.timeline.id) else { return Ok(None) };
        let former = Timeline::load_recent(self.context.writer.store, id).await?;
        let is_continued = former.has_same_raft_log(offset_max)
            && former.end().revision <= member.probe.observed.revision;
        Ok(is_continued.then_some(former))
    }

    /// Whether the member's records up to the revision `inherited` come from a timeline.
    async fn has_ancestor(self, member: &Member, inherited: i64) -> Result<bool> {
        let file = self.fetch(member).await?;
        for &id in self.ids.iter().rev() {
            let timeline = Timeline::load(self.context.writer.store, id).await?;
            let evidence = ancestry::compare(self.context, &timeline, &file, inherited).await?;
            if evidence == Evidence::Agrees {
                info!(timeline = id.number, "the cluster was restored from data of this backup");
                return Ok(true);
            }
        }
        // A cluster that was never written to has no record to compare, nor has its restore.
        Ok(self.timeline.end().revision <= 1 && ancestry::is_empty(&file, inherited)?)
    }

    async fn fetch(self, member: &Member) -> Result<File> {
        let work_dir = &self.context.options.work_dir;
        Ok(Box::pin(snapshot::fetch(&member.client, member.probe.cluster, work_dir)).await?.0)
    }
}

fn restored_if(has_evidence: bool, cause: &Discontinuity) -> Verdict {
    let succession = Succession { cause: cause.clone(), relation: Relation::Restore };
    if has_evidence { Ok(succession) } else { Err(Doubt::UnknownData) }
}
