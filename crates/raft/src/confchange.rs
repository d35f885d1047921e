//! Configuration changes: one voter at a time, or through joint consensus (thesis §4).

use crate::config::is_local_target;
use crate::pb::{ConfChangeSingle, ConfChangeType, ConfChangeV2, ConfState};
use crate::tracker::{Config, Progress, ProgressMap, ProgressTracker};

/// Why a configuration change is rejected. The current configuration stays as it is.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfChangeError {
    /// The configuration is joint already. It must be left before another joint configuration is
    /// entered.
    #[error("config is already joint")]
    AlreadyJoint,
    /// The current configuration has no voters that could form the outgoing half.
    #[error("can't make a zero-voter config joint")]
    ZeroVoterJoint,
    /// Only a joint configuration can be left.
    #[error("can't leave a non-joint config")]
    NotJoint,
    /// In a joint configuration the only possible change is to leave it.
    #[error("can't apply simple config change in joint config")]
    SimpleInJoint,
    /// The change adds or removes more than one voter, so the old and the new majority might not
    /// overlap.
    #[error("more than one voter changed without entering joint config")]
    MoreThanOneVoter,
    /// The change would leave no voter.
    #[error("removed all voters")]
    RemovedAllVoters,
    /// After this entry was passed to the application, the member received a snapshot that includes
    /// the change. The current configuration is already the snapshot's.
    #[error("superseded by a snapshot that is being installed")]
    Superseded,
    /// The change is not the next one among the committed entries that the application was given.
    #[error(
        "not the next committed change; apply or reject each one once, in the order of the log"
    )]
    NotPending,
    /// The change adds [`LOCAL_APPEND_THREAD`](crate::LOCAL_APPEND_THREAD) or
    /// [`LOCAL_APPLY_THREAD`](crate::LOCAL_APPLY_THREAD).
    #[error("{0:x} is not a valid member id")]
    ReservedId(u64),
    /// A stored configuration contradicts itself.
    #[error("{0}")]
    Inconsistent(String),
}

type ChangeResult = Result<(Config, ProgressMap), ConfChangeError>;

/// Computes the configuration that results from a change, without applying it.
#[derive(Debug)]
pub struct Changer<'a> {
    /// The configuration to change.
    pub tracker: &'a ProgressTracker,
    /// Last index of the log. The leader probes new members from here.
    pub last_index: u64,
}

impl Changer<'_> {
    /// Computes a change in the way that its transition requests.
    pub fn change(&self, change: &ConfChangeV2) -> ChangeResult {
        if change.is_leave_joint() {
            self.leave_joint()
        } else if let Some(auto_leave) = change.enter_joint() {
            self.enter_joint(auto_leave, &change.changes)
        } else {
            self.simple(&change.changes)
        }
    }

    /// Enters a joint configuration: the voters change from `(1 2 3)` to `(changed)&&(1 2 3)`.
    pub fn enter_joint(&self, auto_leave: bool, changes: &[ConfChangeSingle]) -> ChangeResult {
        let mut pending = self.check_and_copy()?;
        if pending.config.voters.is_joint() {
            return Err(ConfChangeError::AlreadyJoint);
        }
        if pending.config.voters.incoming.is_empty() {
            return Err(ConfChangeError::ZeroVoterJoint);
        }
        pending.config.voters.outgoing = pending.config.voters.incoming.clone();
        pending.apply(changes)?;
        pending.config.auto_leave = auto_leave;
        pending.finish()
    }

    /// Leaves a joint configuration: the voters change from `(new)&&(old)` to `(new)`, and the
    /// members in `learners_next` become learners.
    pub fn leave_joint(&self) -> ChangeResult {
        let mut pending = self.check_and_copy()?;
        if !pending.config.voters.is_joint() {
            return Err(ConfChangeError::NotJoint);
        }
        for &id in std::mem::take(&mut pending.config.learners_next).ids() {
            pending.config.learners.insert(id);
            if let Some(progress) = pending.progress.get_mut(id) {
                progress.is_learner = true;
            }
        }
        for &id in std::mem::take(&mut pending.config.voters.outgoing).ids() {
            let is_incoming_voter = pending.config.voters.incoming.contains(id);
            if !is_incoming_voter && !pending.config.learners.contains(id) {
                pending.progress.remove(id);
            }
        }
        pending.config.auto_leave = false;
        pending.finish()
    }

    /// Makes changes that together add or remove at most one voter.
    pub fn simple(&self, changes: &[ConfChangeSingle]) -> ChangeResult {
        let mut pending = self.check_and_copy()?;
        if pending.config.voters.is_joint() {
            return Err(ConfChangeError::SimpleInJoint);
        }
        pending.apply(changes)?;
        let old_voters = &self.tracker.config.voters.incoming;
        let new_voters = &pending.config.voters.incoming;
        let removed = old_voters.ids().iter().filter(|&&id| !new_voters.contains(id)).count();
        let added = new_voters.ids().iter().filter(|&&id| !old_voters.contains(id)).count();
        if removed + added > 1 {
            return Err(ConfChangeError::MoreThanOneVoter);
        }
        pending.finish()
    }

    fn check_and_copy(&self) -> Result<PendingConfig<'_>, ConfChangeError> {
        check_invariants(&self.tracker.config, &self.tracker.progress)?;
        Ok(PendingConfig {
            changer: self,
            config: self.tracker.config.clone(),
            progress: self.tracker.progress.clone(),
        })
    }
}

/// The resulting configuration while it is being computed.
struct PendingConfig<'a> {
    changer: &'a Changer<'a>,
    config: Config,
    progress: ProgressMap,
}

impl PendingConfig<'_> {
    /// Applies the changes to the incoming half; the outgoing half stays as it is.
    fn apply(&mut self, changes: &[ConfChangeSingle]) -> Result<(), ConfChangeError> {
        for change in changes {
            let id = change.node_id;
            // etcd's server zeroes the ID of a change that it decides not to make.
            if id == 0 {
                continue;
            }
            match change.change_type {
                ConfChangeType::AddNode | ConfChangeType::AddLearnerNode if is_local_target(id) => {
                    return Err(ConfChangeError::ReservedId(id));
                }
                ConfChangeType::AddNode => self.make_voter(id),
                ConfChangeType::AddLearnerNode => self.make_learner(id),
                ConfChangeType::RemoveNode => {
                    self.remove(id);
                }
                ConfChangeType::UpdateNode => {}
            }
        }
        if self.config.voters.incoming.is_empty() {
            return Err(ConfChangeError::RemovedAllVoters);
        }
        Ok(())
    }

    fn make_voter(&mut self, id: u64) {
        let Some(progress) = self.progress.get_mut(id) else {
            self.config.voters.incoming.insert(id);
            return self.init_progress(id, false);
        };
        progress.is_learner = false;
        self.config.learners.remove(id);
        self.config.learners_next.remove(id);
        self.config.voters.incoming.insert(id);
    }

    /// A voter of the outgoing half becomes a learner only when the joint configuration is left.
    fn make_learner(&mut self, id: u64) {
        let Some(progress) = self.progress.get(id) else {
            self.config.learners.insert(id);
            return self.init_progress(id, true);
        };
        if progress.is_learner {
            return;
        }
        let removed = self.remove(id);
        if self.config.voters.outgoing.contains(id) {
            self.config.learners_next.insert(id);
        } else {
            self.config.learners.insert(id);
            if let Some(mut progress) = removed {
                progress.is_learner = true;
                self.progress.insert(id, progress);
            }
        }
    }

    /// Removes a member from the incoming half. Returns its progress unless the outgoing half still
    /// needs it.
    fn remove(&mut self, id: u64) -> Option<Progress> {
        self.config.voters.incoming.remove(id);
        self.config.learners.remove(id);
        self.config.learners_next.remove(id);
        if self.config.voters.outgoing.contains(id) { None } else { self.progress.remove(id) }
    }

    fn init_progress(&mut self, id: u64, is_learner: bool) {
        let next_index = self.changer.last_index.max(1);
        let inflights = self.changer.tracker.new_inflights();
        let mut progress = Progress::new(next_index, inflights, is_learner);
        // Otherwise CheckQuorum could depose the leader before the new member had a chance to
        // respond.
        progress.recent_active = true;
        self.progress.insert(id, progress);
    }

    fn finish(self) -> ChangeResult {
        check_invariants(&self.config, &self.progress)?;
        Ok((self.config, self.progress))
    }
}

fn check_invariants(config: &Config, progress: &ProgressMap) -> Result<(), ConfChangeError> {
    let inconsistent = |text: String| Err(ConfChangeError::Inconsistent(text));
    let Config { voters, learners, learners_next, auto_leave } = config;
    for ids in [&voters.incoming, &voters.outgoing, learners, learners_next] {
        if let Some(id) = ids.ids().iter().find(|&&id| !progress.contains(id)) {
            return inconsistent(format!("no progress for {id}"));
        }
    }
    let is_learner = |id| progress.get(id).is_some_and(|progress| progress.is_learner);
    for &id in learners_next.ids() {
        if !voters.outgoing.contains(id) {
            return inconsistent(format!("{id} is in LearnersNext, but not Voters[1]"));
        }
        if is_learner(id) {
            return inconsistent(format!(
                "{id} is in LearnersNext, but is already marked as learner"
            ));
        }
    }
    for &id in learners.ids() {
        if voters.outgoing.contains(id) {
            return inconsistent(format!("{id} is in Learners and Voters[1]"));
        }
        if voters.incoming.contains(id) {
            return inconsistent(format!("{id} is in Learners and Voters[0]"));
        }
        if !is_learner(id) {
            return inconsistent(format!("{id} is in Learners, but is not marked as learner"));
        }
    }
    if !voters.is_joint() && *auto_leave {
        return inconsistent("AutoLeave must be false when not joint".to_owned());
    }
    Ok(())
}

/// Builds the configuration that `conf_state` describes, with the limits of `tracker`.
///
/// A joint configuration is built in two steps: its outgoing half, then the transition to the joint
/// configuration. If `conf_state` contradicts itself, the result differs from it; check this with
/// [`ConfState::is_equivalent`].
pub fn restore(
    tracker: &ProgressTracker,
    last_index: u64,
    conf_state: &ConfState,
) -> Result<ProgressTracker, ConfChangeError> {
    let changes = |change_type, ids: &[u64]| -> Vec<ConfChangeSingle> {
        ids.iter().map(|&node_id| ConfChangeSingle { change_type, node_id }).collect()
    };
    let outgoing = &conf_state.voters_outgoing;
    let mut incoming = changes(ConfChangeType::RemoveNode, outgoing);
    incoming.extend(changes(ConfChangeType::AddNode, &conf_state.voters));
    incoming.extend(changes(ConfChangeType::AddLearnerNode, &conf_state.learners));
    incoming.extend(changes(ConfChangeType::AddLearnerNode, &conf_state.learners_next));

    let mut restored = tracker.cleared();
    let changer = Changer { tracker: &restored, last_index };
    let mut pending = changer.check_and_copy()?;
    if !outgoing.is_empty() {
        pending.apply(&changes(ConfChangeType::AddNode, outgoing))?;
        pending.config.voters.outgoing = pending.config.voters.incoming.clone();
        pending.config.auto_leave = conf_state.is_auto_leave();
    }
    if !incoming.is_empty() {
        pending.apply(&incoming)?;
    }
    let (config, progress) = pending.finish()?;
    restored.config = config;
    restored.progress = progress;
    Ok(restored)
}
