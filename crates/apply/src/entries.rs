//! Applies committed entries, or skips those that cannot be decoded.

use std::time::Duration;

use api::internal::{InternalRequestRef, OpRef};
use backend::LastRequest;
use bytes::Bytes;
use known_bugs::known_bug;
use raft::ConfChangeType::{AddLearnerNode, AddNode};
use raft::{Entry, EntryType};

use crate::execute::{ApplyResult, DecodeFailure};
use crate::message::{Output, Skipped};
use crate::{Applier, Outcome, Reply, UnfinishedReply, legacy};

/// Called for each applied entry, with the result of its request. It is meant for measurements and
/// cannot change anything.
pub type Observer<'a> = dyn FnMut(&Entry, Option<&Result<Outcome, api::Error>>) + 'a;

impl Applier {
    /// Applies committed entries, in order.
    pub(crate) fn apply_all(
        &mut self,
        entries: &[Entry],
        now: Duration,
        out: &mut Output,
        observer: &mut Observer<'_>,
    ) {
        let previous_term = self.applied.term;
        entries.iter().for_each(|entry| self.apply(entry, now, out, observer));
        if self.applied.term != previous_term {
            self.propose_first_version(out);
        }
        self.propose_snapshot();
    }

    fn apply(
        &mut self,
        entry: &Entry,
        now: Duration,
        out: &mut Output,
        observer: &mut Observer<'_>,
    ) {
        assert_eq!(
            entry.index,
            self.applied.index + 1,
            "committed entries are applied in order, each once"
        );
        if self.is_deleting() {
            self.finish_deletion_if_conflicting(entry, now, out);
        }
        if known_bug!("consistent-index-ahead-of-entry") {
            self.backend.set_consistent_index(entry.index, entry.term);
            self.flush_commits(now, out);
        }
        match entry.entry_type {
            EntryType::Normal if entry.data.is_empty() => observer(entry, None),
            EntryType::Normal => self.apply_request(entry, out, observer),
            EntryType::ConfChange | EntryType::ConfChangeV2 => {
                self.apply_conf_change(entry, out);
                observer(entry, None);
            }
        }
        self.applied = entry.id();
        self.bytes_since_snapshot += entry.data.len();
        self.backend.set_consistent_index(entry.index, entry.term);
    }

    fn apply_request(&mut self, entry: &Entry, out: &mut Output, observer: &mut Observer<'_>) {
        let last = self.options.last_replayed;
        let is_replayed = (entry.term, entry.index) <= (last.term, last.index);
        let execution = match InternalRequestRef::decode(&entry.data) {
            Ok(request) => {
                let Entry { index, term, .. } = *entry;
                self.backend.set_last_request(LastRequest { index, term, id: request.id });
                self.execute_request(&request, &entry.data, is_replayed, out).or_else(|reason| {
                    let data = Bytes::from(api::unknown_fields::blank(&entry.data).ok_or(reason)?);
                    let request = InternalRequestRef::decode(&data)?;
                    self.execute_request(&request, &data, is_replayed, out)
                })
            }
            Err(err) => match legacy::translate(&entry.data) {
                Some(data) => {
                    let request = InternalRequestRef::decode(&data).expect("written just now");
                    self.execute_request(&request, &data, is_replayed, out)
                }
                None => Err(err.into()),
            },
        };
        match execution {
            Ok((id, result)) => {
                observer(entry, result.as_ref());
                let side_effect = self.side_effect.take();
                if let Some(result) = result
                    && self.is_local(id)
                    && !is_replayed
                {
                    let reply = Reply { side_effect, ..Reply::new(id, entry.data.clone(), result) };
                    match self.deferred_ranges.take() {
                        None => out.replies.push(reply),
                        Some(scans) => {
                            out.unfinished.push(UnfinishedReply { reply, deferred_ranges: *scans })
                        }
                    }
                }
            }
            // DIFF(etcd): in etcd, such an entry crashes every member, and does so again at each
            // restart.
            Err(reason) => {
                out.skipped.push(Skipped { index: entry.index, reason: reason.to_string() });
            }
        }
    }

    /// Runs a request; returns its ID and its result.
    fn execute_request(
        &mut self,
        request: &InternalRequestRef<'_>,
        data: &Bytes,
        is_replayed: bool,
        out: &mut Output,
    ) -> Result<(u64, Option<ApplyResult>), DecodeFailure> {
        let is_awaited = self.is_local(request.id) && !is_replayed;
        let applied = self.execute(request, data, is_awaited, out)?;
        match request.op {
            Some(OpRef::ClusterVersionSet(_)) => self.snapshot_to_avoid_replay(),
            Some(OpRef::ClusterMemberAttrSet(_)) => {
                self.handle_published(request.id);
                // A member publishes its attributes at each startup, after all entries that etcd
                // has left in its Raft log.
                if self.is_local(request.id) {
                    self.snapshot_to_avoid_replay();
                }
            }
            _ => {}
        }
        Ok((request.id, applied))
    }

    /// Takes a snapshot if an older etcd may start on this member's files. On replay, it would
    /// revalidate all membership changes since the last snapshot, by its own rules.
    // DIFF(etcd): etcd takes no snapshot for this.
    fn snapshot_to_avoid_replay(&mut self) {
        if self.cluster.must_snapshot_changes() {
            self.force_snapshot();
        }
    }

    /// Whether this member may have proposed the request with this ID. The reactor of the reply
    /// makes sure by its [entry](Reply::entry).
    pub(crate) fn is_local(&self, id: u64) -> bool {
        // As in etcd, the high 16 bits of a request ID are the low 16 bits of the member ID.
        const MEMBER_PREFIX_SHIFT: u32 = 48;
        id >> MEMBER_PREFIX_SHIFT == self.options.member_id & u64::from(u16::MAX)
    }

    fn apply_conf_change(&mut self, entry: &Entry, out: &mut Output) {
        self.snapshot_to_avoid_replay();
        let change = match entry.entry_type {
            EntryType::ConfChange => {
                raft::ConfChange::decode(entry.data.clone()).map_err(|err| err.to_string())
            }
            _ => Err("joint changes of the members are not part of etcd".to_owned()),
        };
        let mut change = match change {
            Ok(change) => change,
            Err(reason) => {
                out.skipped.push(Skipped { index: entry.index, reason });
                // Raft must see every change. This one names no member, so it has no effect.
                out.conf_changes.push((entry.index, raft::ConfChange::default().to_v2()));
                return;
            }
        };
        let result = match self.cluster.apply_conf_change(&change, &mut self.backend) {
            Ok(membership_change) => {
                self.conf_state = self.cluster.conf_state();
                // The type of a change can contradict its context. Raft gets the stored role, as it
                // would after a restart.
                if matches!(change.change_type, AddNode | AddLearnerNode) {
                    let is_learner = self.conf_state.learners.contains(&change.node_id);
                    change.change_type = if is_learner { AddLearnerNode } else { AddNode };
                }
                self.cluster.save_conf_state(&mut self.backend);
                out.is_removed |=
                    membership_change == cluster::MembershipChange::Removed(self.options.member_id);
                out.membership.push(membership_change);
                Ok(())
            }
            Err(err) => {
                if matches!(err, cluster::ConfChangeError::TooManyLearners) {
                    out.refused_learners.push(change.node_id);
                }
                // Raft must see every change, but this one must have no effect.
                change.node_id = raft::NONE;
                Err(err)
            }
        };
        self.stats.cluster_changes += 1;
        out.conf_changes.push((entry.index, change.to_v2()));
        if self.is_local(change.id) {
            let revision = self.store.revision();
            let result = result.map(|()| Outcome::Done { revision }).map_err(membership_error);
            out.replies.push(Reply::new(change.id, entry.data.clone(), result));
        }
    }
}

/// The error that a client gets for a rejected membership change.
fn membership_error(err: cluster::ConfChangeError) -> api::Error {
    use cluster::ConfChangeError as E;
    match err {
        E::IdExists => api::Error::MemberExist,
        E::PeerUrlExists => api::Error::PeerUrlExist,
        E::TooManyLearners => api::Error::TooManyLearners,
        E::MemberNotLearner => api::Error::MemberNotLearner,
        E::LastVoter => api::Error::MemberNotEnoughStarted,
        _ => api::Error::MemberNotFound,
    }
}
