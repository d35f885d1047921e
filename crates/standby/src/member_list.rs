//! The member lists that standbys report.

use std::collections::BTreeSet;
use std::fmt;

use cluster::{Cluster, Contact, Member, hex, hex_id};
use known_bugs::known_bug;
use serde::{Deserialize, Serialize};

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
