//! A standby's status report.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use cluster::{Cluster, Contact, Member, hex, hex_id, is_majority};
use known_bugs::known_bug;
use serde::{Deserialize, Serialize};

use crate::takeover::Plan;
use crate::{Announcement, FailoverRejection, Shortage};

/// The response of the `/standby` endpoint. It has the fields that [`Report`] cannot gain, because
/// that is part of the released API of `server`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportPage {
    /// The member's state.
    #[serde(flatten)]
    pub report: Report,
    /// The space that it lacks as a learner.
    #[serde(default)]
    pub shortage: Option<Shortage>,
}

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
    #[serde(default)]
    pub listings: Vec<Listing>,
    /// The cluster that replaced its own in a failover, if it knows of one.
    #[serde(default)]
    pub successor: Option<KnownSuccessor>,
    /// Why its disks would not permit a failover. It checks only while it has no quorum.
    #[serde(default)]
    pub disk_fault: Option<String>,
    /// The last switchover that was announced to it. Earlier releases take no announcements, and
    /// have `None`.
    #[serde(default)]
    pub announcement: Option<Announcement>,
}

impl Report {
    /// The entry of a member in this one's list.
    #[must_use]
    pub fn seat(&self, id: u64) -> Option<&MemberEntry> {
        self.members.iter().find(|member| member.id == id)
    }

    /// The member's name, or else its ID.
    #[must_use]
    pub fn name(&self) -> String {
        self.seat(self.id).map_or_else(|| hex(self.id), MemberEntry::to_string)
    }

    /// The failover that created its current cluster. The record of a failover can outlast the data
    /// that came from it.
    #[must_use]
    pub fn founding(&self) -> Option<&Plan> {
        self.takeover.as_ref().filter(|plan| plan.cluster_id == self.cluster_id)
    }

    /// The announcement of a switchover that is unfinished according to its list.
    pub(crate) fn unfinished_switchover(&self) -> Option<&Announcement> {
        let announcement = self.announcement.as_ref()?;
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

/// One member's view of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listing {
    /// The ID of that member.
    #[serde(with = "hex_id")]
    pub id: u64,
    /// The ID of its cluster.
    #[serde(with = "hex_id")]
    pub cluster_id: u64,
    /// Its list.
    pub members: Vec<MemberEntry>,
}

impl Listing {
    /// The listing of the member `id`, which reported this cluster.
    #[must_use]
    pub fn new(id: u64, cluster: &Cluster) -> Self {
        let members = cluster.members().cloned().map(MemberEntry::from).collect();
        Self { id, cluster_id: cluster.id(), members }
    }

    /// Whether two lists differ in IDs, peer URLs or votes.
    pub(crate) fn differs_from(&self, other: &Self) -> bool {
        if known_bug!("member-list-mismatch-ignored") {
            return false;
        }
        self.configuration() != other.configuration()
    }

    pub(crate) fn name(&self) -> String {
        let local = self.members.iter().find(|member| member.id == self.id);
        local.map_or_else(|| hex(self.id), MemberEntry::to_string)
    }

    fn configuration(&self) -> BTreeSet<MemberConfig<'_>> {
        let members = self.members.iter();
        members
            .map(|member| MemberConfig {
                id: member.id,
                is_learner: member.is_learner,
                peer_urls: member.peer_urls.iter().collect(),
            })
            .collect()
    }
}

/// The properties of a member that count when member lists are compared.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct MemberConfig<'a> {
    id: u64,
    is_learner: bool,
    peer_urls: BTreeSet<&'a String>,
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

/// A member in a list. It is displayed as its name, or else its ID.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberEntry {
    /// Its ID.
    #[serde(with = "hex_id")]
    pub id: u64,
    /// Its name; empty if it has never started.
    pub name: String,
    /// Where other members reach it.
    pub peer_urls: Vec<String>,
    /// Where clients reach it.
    pub client_urls: Vec<String>,
    /// Whether it is a learner.
    pub is_learner: bool,
    /// How its peer port has responded.
    pub contact: Contact,
}

impl MemberEntry {
    pub(crate) fn has_name_or_id(&self, name: &str) -> bool {
        name == self.to_string() || name == hex(self.id)
    }

    pub(crate) fn is_among(&self, names: &[String]) -> bool {
        names.iter().any(|name| self.has_name_or_id(name))
    }

    /// Whether two entries are about the same member, or about one that has taken the peer URL of
    /// the other.
    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        self.id == other.id || self.peer_urls.iter().any(|url| other.peer_urls.contains(url))
    }

    /// Merges several member lists, given newest first. The result is sorted by name, and has no
    /// contacts.
    pub(crate) fn merge<'a>(members: impl Iterator<Item = &'a Self>) -> Vec<Self> {
        let mut merged: Vec<Self> = Vec::new();
        for member in members {
            if !merged.iter().any(|newer| newer.overlaps(member)) {
                merged.push(Self { contact: Contact::Silent, ..member.clone() });
            }
        }
        merged.sort_by(|a, b| (&a.name, a.id).cmp(&(&b.name, b.id)));
        merged
    }
}

impl From<Member> for MemberEntry {
    fn from(Member { id, peer_urls, is_learner, name, client_urls }: Member) -> Self {
        Self { id, name, peer_urls, client_urls, is_learner, contact: Contact::Silent }
    }
}

impl From<MemberEntry> for Member {
    fn from(MemberEntry { id, name, peer_urls, client_urls, is_learner, .. }: MemberEntry) -> Self {
        Self { id, peer_urls, is_learner, name, client_urls }
    }
}

impl fmt::Display for MemberEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.name.is_empty() { write!(f, "{:x}", self.id) } else { f.write_str(&self.name) }
    }
}
