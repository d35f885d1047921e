//! Corrects stored members that releases of etcd before 3.7 have left wrong.
//!
//! Those releases use the members in the WAL and in `.snap` files, and only write the records of
//! the database in addition. Some of them got these records wrong: `snapshot restore` of 3.4 left
//! the old cluster's members there and did not add the new ones, `--force-new-cluster` kept members
//! that it had removed, up to 3.5.19 a promoted learner stayed a learner, an updated learner became
//! a voter, and early releases of 3.5 never stored a new name or URL. Releases since 3.7 use the
//! records, so the records are corrected first.
//!
//! The WAL also has the changes that were rejected when they were applied, and does not say which.
//! A change that may be one of them corrects nothing.

use std::collections::{BTreeMap, BTreeSet};

use backend::{Backend, Reader};
use raft::{ConfChange, ConfChangeType, ConfState};

use crate::member::Context;
use crate::{Attributes, Cluster, Member, RestoreError, Version, persist, v2store};

/// The first release of etcd that uses the members in the database.
const BACKEND_MEMBERS_SINCE: Version = Version::new(3, 7, 0);

/// The members according to the WAL: those of a snapshot, with the changes since then.
#[derive(Clone, Debug, Default)]
pub struct LoggedMembers {
    voters: BTreeSet<u64>,
    learners: BTreeSet<u64>,
    /// Names and URLs, as far as they are known.
    details: BTreeMap<u64, Member>,
    /// The members whose addition or new peer URLs may have been rejected. They are described with
    /// all URLs that they may have.
    unconfirmed_members: BTreeSet<u64>,
}

/// How a wrong record was corrected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Correction {
    /// A member was in the WAL, but not in the database.
    Added(Member),
    /// A member was still stored as a learner, although it had been promoted.
    Promoted(u64),
    /// A learner was stored as a voter, because its peer URLs had been updated.
    Demoted(u64),
    /// A member was in the database, but not in the WAL.
    Removed(Member),
}

impl LoggedMembers {
    /// Whether the release that wrote this database takes its membership from the WAL.
    ///
    /// # Errors
    /// If the database is corrupted.
    pub fn count_in(reader: &Reader) -> Result<bool, RestoreError> {
        let version = persist::load_storage_version(reader)?;
        Ok(version.is_none_or(|version| version < BACKEND_MEMBERS_SINCE))
    }

    /// The members of a snapshot. `data` is that of the `.snap` file; it may be empty.
    #[must_use]
    pub fn new(conf_state: &ConfState, data: &[u8]) -> Self {
        let members = v2store::members(data);
        Self {
            voters: conf_state.voters.iter().copied().collect(),
            learners: conf_state.learners.iter().copied().collect(),
            details: members.into_iter().map(|member| (member.id, member)).collect(),
            unconfirmed_members: BTreeSet::new(),
        }
    }

    /// Applies a change that came after the snapshot.
    pub fn change(&mut self, change: &ConfChange) {
        let id = change.node_id;
        let is_member = self.voters.contains(&id) || self.learners.contains(&id);
        match change.change_type {
            ConfChangeType::AddNode | ConfChangeType::AddLearnerNode => {
                let Ok(context) = Context::from_json(&change.context) else { return };
                if context.is_promote {
                    if self.learners.remove(&id) {
                        self.voters.insert(id);
                    }
                } else if !is_member {
                    let is_learner = change.change_type == ConfChangeType::AddLearnerNode;
                    // The limit is one learner at version 3.5, and later by default.
                    if self.may_have_url_conflict(id, &context.member)
                        || is_learner && !self.learners.is_empty()
                    {
                        self.unconfirmed_members.insert(id);
                    }
                    if is_learner { &mut self.learners } else { &mut self.voters }.insert(id);
                    self.details.insert(id, context.member);
                }
            }
            ConfChangeType::RemoveNode => {
                self.voters.remove(&id);
                self.learners.remove(&id);
            }
            ConfChangeType::UpdateNode => {
                let Ok(update) = Member::from_json(&change.context) else { return };
                let may_have_url_conflict = self.may_have_url_conflict(id, &update);
                let Some(member) = self.details.get_mut(&id) else { return };
                if may_have_url_conflict {
                    self.unconfirmed_members.insert(id);
                } else {
                    member.peer_urls.clear();
                }
                member.peer_urls.extend(update.peer_urls);
            }
        }
    }

    /// Takes the changes of entries that are not at hand from a database that has applied them.
    /// Only the records that no change can explain remain to be corrected.
    pub fn follow(&mut self, stored: &Cluster) {
        self.voters.retain(|id| !stored.is_removed(*id));
        self.learners.retain(|id| !stored.is_removed(*id));
        for member in stored.members() {
            if !member.is_learner {
                self.learners.remove(&member.id);
                self.voters.insert(member.id);
            } else if !self.voters.contains(&member.id) {
                self.learners.insert(member.id);
            }
            self.details.remove(&member.id);
        }
    }

    /// Applies the attributes that a member has published after the snapshot.
    pub fn publish(&mut self, id: u64, attributes: Attributes) {
        if let Some(member) = self.details.get_mut(&id) {
            member.name = attributes.name;
            member.client_urls = attributes.client_urls;
        }
    }

    /// Whether a member other than `id` may have one of the peer URLs of `member`.
    fn may_have_url_conflict(&self, id: u64, member: &Member) -> bool {
        let has_url =
            |other: &Member| other.peer_urls.iter().any(|url| member.peer_urls.contains(url));
        let mut others = self.voters.union(&self.learners).filter(|other| **other != id);
        others.any(|other| self.details.get(other).is_none_or(has_url))
    }

    /// A stored member with the name and the URLs that it has in the WAL, as far as those are
    /// certain.
    fn update(&self, stored: &Member) -> Member {
        let mut member = stored.clone();
        let Some(from_wal) = self.details.get(&stored.id) else { return member };
        if from_wal.is_published() {
            member.name.clone_from(&from_wal.name);
            member.client_urls.clone_from(&from_wal.client_urls);
        }
        if !from_wal.peer_urls.is_empty() && !self.unconfirmed_members.contains(&stored.id) {
            member.peer_urls.clone_from(&from_wal.peer_urls);
        }
        member
    }
}

impl Cluster {
    /// Corrects the stored members from those in the WAL, which must be as of the backend's last
    /// applied entry. Members that are missing are added first. If no stored member is then a voter
    /// in the WAL, the WAL belongs to another cluster, and nothing else is changed. Databases of
    /// 3.7 and later are left alone.
    ///
    /// Names and URLs are updated, too, but not reported: the old etcd has shown the same ones.
    ///
    /// # Errors
    /// If the database is corrupted.
    pub fn correct(
        &mut self,
        from_wal: &LoggedMembers,
        backend: &mut Backend,
    ) -> Result<Vec<Correction>, RestoreError> {
        if !LoggedMembers::count_in(&backend.reader())? {
            return Ok(Vec::new());
        }
        let mut corrections = Vec::new();
        for id in from_wal.voters.iter().chain(&from_wal.learners) {
            let Some(member) = from_wal.details.get(id) else { continue };
            if self.member(*id).is_none()
                && !self.is_removed(*id)
                && !from_wal.unconfirmed_members.contains(id)
            {
                let is_learner = from_wal.learners.contains(id);
                let member = Member { is_learner, ..member.clone() };
                self.put_member(member.clone(), backend);
                corrections.push(Correction::Added(member));
            }
        }
        if !self.members().any(|member| from_wal.voters.contains(&member.id)) {
            return Ok(corrections);
        }
        let stored: Vec<Member> = self.members().cloned().collect();
        for member in stored {
            if from_wal.voters.contains(&member.id) {
                if member.is_learner {
                    corrections.push(Correction::Promoted(member.id));
                    self.put_member(Member { is_learner: false, ..member }, backend);
                }
            } else if !from_wal.learners.contains(&member.id) {
                self.drop_member(member.id, backend);
                corrections.push(Correction::Removed(member));
            } else if !member.is_learner && !from_wal.unconfirmed_members.contains(&member.id) {
                corrections.push(Correction::Demoted(member.id));
                self.put_member(Member { is_learner: true, ..member }, backend);
            }
        }
        let updates = self.members().map(|stored| (stored, from_wal.update(stored)));
        let updates = updates.filter_map(|(stored, member)| (*stored != member).then_some(member));
        for member in updates.collect::<Vec<_>>() {
            self.put_member(member, backend);
        }
        Ok(corrections)
    }
}
