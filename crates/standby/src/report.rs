//! A standby's status report.

use std::time::Duration;

use cluster::{Contact, hex, hex_id, is_majority};
use serde::{Deserialize, Serialize};

use crate::plan::Plan;
use crate::{Announcement, FailoverRejection, Listing, MemberEntry, Shortage};

/// The state of a member with `--standby`, as `/standby` reports it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// Its ID.
    #[serde(with = "hex_id")]
    pub id: u64,
    /// The ID of its cluster.
    #[serde(with = "hex_id")]
    pub cluster_id: u64,
    /// The index of the last entry that it has applied.
    pub applied: u64,
    /// The revision of its store.
    pub revision: i64,
    /// See [`Lag::age`](crate::Lag::age).
    pub age: Option<Duration>,
    /// See [`Lag::revisions`](crate::Lag::revisions).
    pub revisions_behind: Option<u64>,
    /// Whether it has just completed a linearizable read.
    pub has_quorum: bool,
    /// Whether its data is known to be corrupted.
    pub is_damaged: bool,
    /// Whether any member has an alarm.
    pub has_alarm: bool,
    /// The members, each with the result of the latest probe.
    pub members: Vec<MemberEntry>,
    /// The failover that created its cluster, if it took part.
    pub takeover: Option<Plan>,
    /// The other members' latest responses from their `/members` peer endpoint.
    pub listings: Vec<Listing>,
    /// The cluster that replaced its own in a failover, if it knows of one.
    pub successor: Option<KnownSuccessor>,
    /// Why its disks would not permit a failover. It checks only while it has no quorum.
    pub disk_fault: Option<String>,
    /// The last switchover that was announced to it.
    pub announcement: Announcement,
    /// The space that it lacks as a learner.
    pub shortage: Option<Shortage>,
}

impl Report {
    /// The entry of a member in this one's list.
    #[must_use]
    pub fn member(&self, id: u64) -> Option<&MemberEntry> {
        self.members.iter().find(|member| member.id == id)
    }

    /// The member's name, or else its ID.
    #[must_use]
    pub fn name(&self) -> String {
        self.member(self.id).map_or_else(|| hex(self.id), MemberEntry::to_string)
    }

    /// The failover that created its current cluster. The record of a failover can outlast the data
    /// that came from it.
    #[must_use]
    pub fn founding(&self) -> Option<&Plan> {
        self.takeover.as_ref().filter(|plan| plan.cluster_id == self.cluster_id)
    }

    /// The announcement of a switchover that is unfinished according to its list.
    pub(crate) fn unfinished_switchover(&self) -> Option<&Announcement> {
        let announcement = &self.announcement;
        let is_unfinished = self.members.iter().any(|member| announcement.is_leaving(member.id));
        if is_unfinished { Some(announcement) } else { None }
    }

    /// The cluster ID that a member has reported to this one, if any.
    pub(crate) fn cluster_of(&self, member: &MemberEntry) -> Option<u64> {
        match member.contact {
            Contact::Standby(id) => Some(id),
            _ => self
                .listings
                .iter()
                .find(|listing| listing.id == member.id)
                .map(|listing| listing.cluster_id),
        }
    }

    pub(crate) fn check_disks(&self) -> Result<(), FailoverRejection> {
        match &self.disk_fault {
            Some(fault) => Err(FailoverRejection::Disk(self.name(), fault.clone())),
            None => Ok(()),
        }
    }

    pub(crate) fn to_listing(&self) -> Listing {
        Listing { id: self.id, cluster_id: self.cluster_id, members: self.members.clone() }
    }
}

/// What a member knows of the cluster that replaced its own in a failover.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownSuccessor {
    /// The ID of that cluster.
    #[serde(with = "hex_id")]
    pub cluster_id: u64,
    /// The peer URLs of its voters. If the member has only been notified of it, they are those to
    /// which an unfinished switchover goes, or none.
    pub peer_urls: Vec<String>,
}

impl KnownSuccessor {
    /// Whether it can have had a majority without the `members` for which `is_non_participant`
    /// holds.
    /// If its voters are not known, all standbys count as such.
    pub(crate) fn may_have_served(
        &self,
        members: &[MemberEntry],
        is_non_participant: impl Fn(&MemberEntry) -> bool,
    ) -> bool {
        let (mut non_participants, others): (Vec<&MemberEntry>, Vec<&MemberEntry>) =
            members.iter().partition(|member| is_non_participant(member));
        let possible_voters = if self.peer_urls.is_empty() {
            others.iter().filter(|member| member.is_learner).count()
        } else {
            non_participants
                .retain(|member| member.peer_urls.iter().any(|url| self.peer_urls.contains(url)));
            let is_non_participant_url =
                |url: &String| non_participants.iter().any(|member| member.peer_urls.contains(url));
            self.peer_urls.iter().filter(|url| !is_non_participant_url(url)).count()
        };
        is_majority(possible_voters, possible_voters + non_participants.len())
    }
}
