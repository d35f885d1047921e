//! Validates membership changes, and applies them to the member list and the backend.

use backend::Backend;
use known_bugs::known_bug;
use raft::{ConfChange, ConfChangeType};

use crate::denylist::PERMANENT;
use crate::member::Context;
use crate::{Cluster, JsonError, Member, persist};

/// Why a configuration change is rejected.
#[derive(Debug, thiserror::Error)]
pub enum ConfChangeError {
    /// The member with this ID was removed, and IDs are never used again.
    #[error("membership: ID removed")]
    IdRemoved,
    /// Raft reserves this ID.
    #[error("membership: ID {0:x} is reserved")]
    IdReserved(u64),
    /// There already is a member with this ID.
    #[error("membership: ID exists")]
    IdExists,
    /// There is no member with this ID.
    #[error("membership: ID not found")]
    IdNotFound,
    /// Another member has the URL.
    #[error("membership: peerURL exists")]
    PeerUrlExists,
    /// No voter would be left. This is possible although each change is checked before it is
    /// proposed.
    #[error("membership: the last voting member can't be removed")]
    LastVoter,
    /// The member to promote is already a voter.
    #[error("membership: can only promote a learner member")]
    MemberNotLearner,
    /// There would be more learners than allowed.
    #[error("membership: too many learner members in cluster")]
    TooManyLearners,
    /// The context is not the JSON of a member.
    #[error("failed to unmarshal member: {0}")]
    Context(#[from] JsonError),
    /// The context is about another member.
    #[error("got different member ID {0:x} and {1:x}")]
    OtherId(u64, u64),
}

/// What a configuration change did, for the transport.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MembershipChange {
    /// A new member, voter or learner.
    Added(Member),
    /// A learner was promoted.
    Promoted(u64),
    /// A member was removed.
    Removed(u64),
    /// A member has new peer URLs.
    Updated(Member),
}

impl Cluster {
    /// Checks a change against the current members.
    ///
    /// # Errors
    /// See [`ConfChangeError`]. A change from the log that is rejected must still be passed to
    /// Raft, with node ID 0, so that it counts as done.
    pub fn validate_conf_change(&self, change: &ConfChange) -> Result<(), ConfChangeError> {
        self.plan(change).map(drop)
    }

    /// Checks a change, and returns its effect.
    fn plan(&self, change: &ConfChange) -> Result<MembershipChange, ConfChangeError> {
        let id = change.node_id;
        if self.removed.contains(&id) {
            return Err(ConfChangeError::IdRemoved);
        }
        let current = self.members.get(&id);
        match change.change_type {
            ConfChangeType::AddNode | ConfChangeType::AddLearnerNode => {
                let context = Context::from_json(&change.context)?;
                if context.is_promote {
                    let learner = current.ok_or(ConfChangeError::IdNotFound)?;
                    if !learner.is_learner {
                        return Err(ConfChangeError::MemberNotLearner);
                    }
                    check_member_id(id, &context.member)?;
                    return Ok(MembershipChange::Promoted(id));
                }
                if current.is_some() {
                    return Err(ConfChangeError::IdExists);
                }
                // DIFF(etcd): etcd stores such a member, and its Raft ignores or misroutes it.
                if !is_member_id(id) {
                    return Err(ConfChangeError::IdReserved(id));
                }
                self.check_peer_urls_unused(&context.member)?;
                let is_learner = change.change_type == ConfChangeType::AddLearnerNode;
                if is_learner && context.member.is_learner {
                    self.check_learner_count()?;
                }
                check_member_id(id, &context.member)?;
                Ok(MembershipChange::Added(context.member))
            }
            ConfChangeType::RemoveNode => {
                current.ok_or(ConfChangeError::IdNotFound)?;
                // DIFF(etcd): in etcd, Raft panics at such a change, on every member and again at
                // each start.
                if self.is_last_voter(id) {
                    return Err(ConfChangeError::LastVoter);
                }
                Ok(MembershipChange::Removed(id))
            }
            ConfChangeType::UpdateNode => {
                let mut member = current.ok_or(ConfChangeError::IdNotFound)?.clone();
                let update = Member::from_json(&change.context)?;
                check_member_id(id, &update)?;
                self.check_peer_urls_unused(&update)?;
                // Only the URLs change: the context does not tell whether the member has a vote
                // (etcd issue 21694).
                member.peer_urls = update.peer_urls;
                if known_bug!("update-promotes-learner") {
                    member.is_learner = false;
                }
                Ok(MembershipChange::Updated(member))
            }
        }
    }

    fn check_peer_urls_unused(&self, member: &Member) -> Result<(), ConfChangeError> {
        let mut others = self.members.values().filter(|other| other.id != member.id);
        if others.any(|other| member.peer_urls.iter().any(|url| other.peer_urls.contains(url))) {
            return Err(ConfChangeError::PeerUrlExists);
        }
        Ok(())
    }

    fn check_learner_count(&self) -> Result<(), ConfChangeError> {
        let learners = self.members.values().filter(|member| member.is_learner).count();
        if learners >= self.learner_limit() {
            return Err(ConfChangeError::TooManyLearners);
        }
        Ok(())
    }

    /// Applies a committed change to the members and to the backend.
    ///
    /// # Errors
    /// As [`Cluster::validate_conf_change`]; nothing has changed then.
    pub fn apply_conf_change(
        &mut self,
        change: &ConfChange,
        backend: &mut Backend,
    ) -> Result<MembershipChange, ConfChangeError> {
        let planned = self.plan(change)?;
        match &planned {
            MembershipChange::Added(member) | MembershipChange::Updated(member) => {
                self.put_member(member.clone(), backend);
            }
            MembershipChange::Promoted(id) => {
                let member = self
                    .members
                    .get_mut(id)
                    .expect("the change was planned for an existing member");
                member.is_learner = false;
                if known_bug!("promotion-not-persisted") {
                    return Ok(planned);
                }
                persist::save_member(member, backend);
            }
            MembershipChange::Removed(id) => {
                let denylisted_member =
                    if change.context == PERMANENT { self.member(*id).cloned() } else { None };
                self.drop_member(*id, backend);
                if let Some(member) = denylisted_member {
                    self.denylist.extend(member.peer_urls);
                    self.save_denylist(backend);
                }
            }
        }
        Ok(planned)
    }
}

/// Whether a member can have this ID. Raft uses the others for no member, and for local threads.
#[must_use]
pub const fn is_member_id(id: u64) -> bool {
    id != raft::NONE && !raft::is_local_target(id)
}

fn check_member_id(id: u64, member: &Member) -> Result<(), ConfChangeError> {
    if member.id == id { Ok(()) } else { Err(ConfChangeError::OtherId(id, member.id)) }
}
