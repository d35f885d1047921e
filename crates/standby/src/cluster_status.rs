//! The state that a command has collected from the standbys in `--endpoints` (the *given* members),
//! and from the other members.
//!
//! The standbys may list different members, because one is behind or has skipped a learner. So a
//! check covers all lists together.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use cluster::lineage::succeeds;
use cluster::{Contact, is_majority};
use known_bugs::known_bug;

use crate::{FailoverRejection, MemberEntry, Report};

/// What the command has found. It gathers a new one before each step.
#[derive(Clone, Debug, Default)]
pub struct ClusterStatus {
    /// The responses of the given endpoints.
    pub reports: Vec<Report>,
    /// How many of them have not responded.
    pub gaps: usize,
    /// The responses at [`ClusterStatus::urls_to_ask`].
    pub probes: Vec<ProbeResponse>,
}

/// A response that the command received directly from a client URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProbeResponse {
    /// The URL.
    pub url: String,
    /// The ID of the member that has responded; `None` if it requires authentication.
    pub member_id: Option<u64>,
    /// The ID of its cluster, likewise.
    pub cluster_id: Option<u64>,
}

impl ClusterStatus {
    /// The response of a member.
    #[must_use]
    pub fn report(&self, id: u64) -> Option<&Report> {
        self.reports.iter().find(|report| report.id == id)
    }

    /// The client URLs of the members that are not given. The command queries them itself, because
    /// they may be partitioned from the standbys, and still serve clients.
    #[must_use]
    pub fn urls_to_ask(&self) -> Vec<String> {
        let listed = self.reports.iter().flat_map(|report| &report.members);
        let plans = self.reports.iter().filter_map(Report::founding);
        let members = listed.chain(plans.flat_map(|plan| &plan.left_behind));
        let mut urls: BTreeSet<&String> = members.flat_map(|member| &member.client_urls).collect();
        let reporting = self.reports.iter().filter_map(|report| report.member(report.id));
        for url in reporting.flat_map(|member| &member.client_urls) {
            urls.remove(url);
        }
        urls.into_iter().cloned().collect()
    }

    /// The members on any list and those in `earlier_members`, each as the newest list has it.
    pub(crate) fn members(&self, earlier_members: &[MemberEntry]) -> Vec<MemberEntry> {
        // A failover starts a new Raft log, so its indexes are lower.
        let has_failed_over = |report: &Report| {
            let old_cluster_id = report.founding().map(|plan| plan.old_cluster_id);
            self.reports.iter().any(|other| Some(other.cluster_id) == old_cluster_id)
        };
        let mut reports: Vec<&Report> = self.reports.iter().collect();
        reports.sort_by_key(|report| Reverse((has_failed_over(report), report.applied, report.id)));
        if known_bug!("member-list-mismatch-ignored") {
            reports.truncate(1);
        }
        MemberEntry::merge(
            reports.into_iter().flat_map(|report| &report.members).chain(earlier_members),
        )
    }

    /// Those of [`Self::members`] that are not given.
    pub(crate) fn absent(&self, earlier_members: &[MemberEntry]) -> Vec<MemberEntry> {
        let mut members = self.members(earlier_members);
        members.retain(|member| self.report(member.id).is_none());
        members
    }

    /// The responses that the standbys and the command have got from the URLs of a member, each
    /// with the cluster's ID if it shows that.
    pub(crate) fn responses_of(&self, member: &MemberEntry) -> Vec<Option<u64>> {
        let mut responses = Vec::new();
        let mut urls: Vec<&String> = member.client_urls.iter().collect();
        for report in &self.reports {
            for entry in report.members.iter().filter(|other| other.overlaps(member)) {
                urls.extend(&entry.client_urls);
                if entry.contact != Contact::Silent {
                    responses.push(report.cluster_of(entry));
                }
            }
        }
        let is_relevant = |response: &&ProbeResponse| {
            urls.contains(&&response.url) && self.is_from(response, member)
        };
        responses
            .extend(self.probes.iter().filter(is_relevant).map(|response| response.cluster_id));
        responses
    }

    pub(crate) fn responds(&self, member: &MemberEntry) -> bool {
        !self.responses_of(member).is_empty()
    }

    /// Whether a response may come from this member, or from one that has replaced it. Its client
    /// URL may also lead to a given standby, or to an unrelated cluster on the operator's machine.
    fn is_from(&self, response: &ProbeResponse, member: &MemberEntry) -> bool {
        let (Some(member_id), Some(response_cluster_id)) =
            (response.member_id, response.cluster_id)
        else {
            return true;
        };
        let is_related = |report: &Report| {
            let cluster_id = report.cluster_id;
            response_cluster_id == cluster_id
                || succeeds(response_cluster_id, cluster_id)
                || succeeds(cluster_id, response_cluster_id)
        };
        member_id == member.id
            || (self.report(member_id).is_none() && self.reports.iter().any(is_related))
    }

    /// Whether the given members form a majority of the voters in each one's member list. If that
    /// holds in only some lists, they may never elect a leader.
    pub(crate) fn is_quorum(&self) -> bool {
        self.reports.iter().all(|report| {
            let voters = report.members.iter().filter(|member| !member.is_learner);
            let reporting = voters.clone().filter(|member| self.report(member.id).is_some());
            is_majority(reporting.count(), voters.count())
        })
    }

    /// Checks that all given members respond, are in one cluster, and have not been replaced.
    /// Returns the report of the one that has applied the most.
    pub(crate) fn check(&self) -> Result<&Report, FailoverRejection> {
        if self.gaps > 0 {
            return Err(FailoverRejection::Unanswered);
        }
        let newest = self.reports.iter().max_by_key(|report| report.applied);
        let newest = newest.ok_or(FailoverRejection::Unanswered)?;
        if let Some(other) =
            self.reports.iter().find(|report| report.cluster_id != newest.cluster_id)
        {
            return Err(FailoverRejection::OtherCluster(other.name(), newest.name()));
        }
        self.check_no_duplicates()?;
        let members = self.members(&[]);
        match self.reports.iter().find(|report| members.iter().all(|member| member.id != report.id))
        {
            Some(report) => Err(FailoverRejection::NotListed(report.name())),
            None => Ok(newest),
        }
    }

    /// Checks that no two endpoints lead to the same member.
    pub(crate) fn check_no_duplicates(&self) -> Result<(), FailoverRejection> {
        let mut ids = BTreeSet::new();
        match self.reports.iter().find(|report| !ids.insert(report.id)) {
            Some(report) => Err(FailoverRejection::Twice(report.name())),
            None => Ok(()),
        }
    }

    /// Checks that none of these members reports a cluster ID outside `expected`.
    pub(crate) fn check_cluster_of(
        &self,
        members: &[MemberEntry],
        expected: &[u64],
    ) -> Result<(), FailoverRejection> {
        members.iter().try_for_each(|member| {
            let mut ids = self.responses_of(member).into_iter().flatten();
            match ids.find(|id| !expected.contains(id)) {
                Some(id) => Err(FailoverRejection::Elsewhere(member.to_string(), id)),
                None => Ok(()),
            }
        })
    }
}

/// Checks that `without` names only members in `absent`, and each of those that `must_be_named`.
pub(crate) fn check_without(
    without: &[String],
    absent: &[MemberEntry],
    must_be_named: impl Fn(&MemberEntry) -> bool,
) -> Result<(), FailoverRejection> {
    if let Some(name) =
        without.iter().find(|name| !absent.iter().any(|member| member.has_name_or_id(name)))
    {
        return Err(FailoverRejection::Unknown(name.clone()));
    }
    match absent.iter().find(|member| must_be_named(member) && !member.is_among(without)) {
        Some(member) => Err(FailoverRejection::Forgotten(member.to_string())),
        None => Ok(()),
    }
}
