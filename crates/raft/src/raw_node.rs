//! The interface of the library: events go in through the methods of [`RawNode`], and work comes
//! out as a [`Ready`].

mod ready;
mod storage_messages;

use std::ops::RangeInclusive;

use bytes::Bytes;

use crate::confchange::ConfChangeError;
use crate::config::{Config, ConfigError, NONE, is_local_target};
use crate::error::{BootstrapError, Error};
use crate::logger::LogLine;
use crate::pb::{
    ConfChange, ConfChangeType, ConfChangeV2, ConfState, Entry, EntryType, HardState, Message,
    MessageType,
};
use crate::raft::Raft;
use crate::status::{BasicStatus, SoftState, StateType, Status};
use crate::storage::Storage;
use crate::trace::Tracer;
use crate::tracker::{Progress, ProgressMap};

pub use ready::Ready;

use ready::{PendingAdvance, SpareVectors};

/// An initial member of a new cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Peer {
    /// The member's ID.
    pub id: u64,
    /// The context of the configuration change that adds the member.
    pub context: Bytes,
}

/// The result of sending a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotStatus {
    /// The follower has received the snapshot.
    Finish,
    /// The snapshot did not arrive, or could not be applied.
    Failure,
}

/// One member of a Raft cluster, without a clock, disk or network of its own.
///
/// Call [`tick`](Self::tick) at a regular interval and [`step`](Self::step) with each message from
/// a peer. After each call check [`has_ready`](Self::has_ready), and handle the [`Ready`] if there
/// is one.
#[derive(Debug)]
pub struct RawNode<S> {
    pub(crate) raft: Raft<S>,
    async_storage_writes: bool,
    prev_soft_state: SoftState,
    prev_hard_state: HardState,
    /// Whether a `Ready` was returned that `advance` has not acknowledged yet.
    has_unacked_ready: bool,
    pending_advance: PendingAdvance,
    /// Empty vectors of the last `Ready`, kept for reuse.
    spare: SpareVectors,
}

impl<S: Storage> RawNode<S> {
    /// Starts a member with the state in `storage`. For a new member, this is an empty storage.
    /// Instead of calling [`bootstrap`](Self::bootstrap), all initial members may start from a
    /// snapshot that contains just the configuration. Later members then need a newer snapshot.
    ///
    /// # Errors
    /// If `config` is invalid, or the stored configuration is not the one at the applied index; see
    /// [`ConfigError`].
    pub fn new(config: Config, storage: S) -> Result<Self, ConfigError> {
        Self::start(config, storage, None)
    }

    /// Like [`new`](Self::new), with a [trace](crate::trace) of everything that the member does
    /// from its start.
    pub fn with_tracer(
        config: Config,
        storage: S,
        tracer: Box<dyn Tracer>,
    ) -> Result<Self, ConfigError> {
        Self::start(config, storage, Some(tracer))
    }

    fn start(
        config: Config,
        storage: S,
        tracer: Option<Box<dyn Tracer>>,
    ) -> Result<Self, ConfigError> {
        let async_storage_writes = config.async_storage_writes;
        let raft = Raft::new(config, storage, tracer)?;
        Ok(Self {
            prev_soft_state: raft.soft_state(),
            prev_hard_state: raft.hard_state(),
            raft,
            async_storage_writes,
            has_unacked_ready: false,
            pending_advance: PendingAdvance::default(),
            spare: SpareVectors::default(),
        })
    }

    /// Bootstraps a new cluster: appends one configuration change for each peer to the log, all
    /// committed in term 1. Each initial member must do this with the same peers in the same order.
    /// The application gets the changes as committed entries and applies them.
    ///
    /// Never call this on a member that joins later; the call cannot detect that. With more peers
    /// than the cluster began with, [`step`](Self::step) returns [`Error::LogDiverged`] until a
    /// snapshot replaces the log. Other wrong peers go unnoticed, and can split the cluster.
    pub fn bootstrap(&mut self, peers: &[Peer]) -> Result<(), BootstrapError> {
        if peers.is_empty() {
            return Err(BootstrapError::NoPeers);
        }
        let is_invalid_id = |id: &u64| *id == NONE || is_local_target(*id);
        if let Some(id) = peers.iter().map(|peer| peer.id).find(is_invalid_id) {
            return Err(BootstrapError::PeerId(id));
        }
        let is_peer = |id| peers.iter().any(|peer| peer.id == id);
        if self.raft.log.last_index() != 0 || !self.progress().iter().all(|(id, _)| is_peer(id)) {
            return Err(BootstrapError::NonemptyStorage);
        }
        // Nothing is stored yet, so the first `Ready` must contain the hard state.
        self.prev_hard_state = HardState::default();
        // A member that has voted before it got any entries must keep its term.
        self.raft.become_follower(self.raft.term().max(1), NONE);
        let change_of = |peer: &Peer| ConfChange {
            change_type: ConfChangeType::AddNode,
            node_id: peer.id,
            context: peer.context.clone(),
            id: 0,
        };
        let entries = peers.iter().zip(1..).map(|(peer, index)| Entry {
            term: 1,
            index,
            entry_type: EntryType::ConfChange,
            data: change_of(peer).encode_to_vec().into(),
        });
        let raft = &mut self.raft;
        raft.log.append(entries, 1, &mut raft.logger);
        raft.log.commit_to(peers.len() as u64);
        // Apply the changes now, so that the member can campaign at once. Applying the entries
        // later changes nothing.
        raft.pending_changes.initial_index = peers.len() as u64;
        for peer in peers {
            let result = raft.change_config(&change_of(peer).to_v2());
            assert!(result.is_ok(), "one more voter is always possible: {result:?}");
        }
        raft.log.storage.record_conf_state(0, &raft.trk.conf_state());
        Ok(())
    }

    // ---- events ----

    /// Advances the clock by one tick. A follower may start an election (thesis §3.4). A leader may
    /// send heartbeats and, with `check_quorum`, step down.
    pub fn tick(&mut self) {
        self.raft.tick();
    }

    /// Advances the clock by one tick without starting an election or sending heartbeats. This is
    /// for applications with very many Raft groups, of which some are known to be idle, as in
    /// etcd's rawnode.go. The ticks still count towards the next election timeout.
    pub const fn tick_quiesced(&mut self) {
        self.raft.tick_quiesced();
    }

    /// Starts an election now instead of after the timeout; with `pre_vote` it starts with a
    /// pre-vote. The call is ignored, with a log message, on a leader, on a non-voting member,
    /// while a snapshot is being installed, and while a committed configuration change is not
    /// applied. (etcd's `MsgHup`.)
    pub fn campaign(&mut self) -> Result<(), Error> {
        self.step_internal(Message::default())
    }

    /// Proposes an entry: thesis §3.5. A leader appends it, and a follower forwards it to its
    /// leader without learning the result. The proposal is committed when it appears in
    /// [`Ready::committed_entries`]. It may be lost before that, so give it an ID and retry after a
    /// while. A leader sends the entries of all calls since the last [`Ready`] together.
    ///
    /// # Errors
    /// [`Error::ProposalDropped`] if there is no leader, during a leadership transfer, on a leader
    /// that was removed from the configuration, on a follower that must not forward, and if too
    /// much is uncommitted.
    pub fn propose(&mut self, data: Bytes) -> Result<(), Error> {
        let entry = Entry { data, ..Entry::default() };
        if self.raft.is_leader() {
            return self.raft.append_proposal(entry);
        }
        self.propose_entries(vec![entry])
    }

    /// Proposes several entries, which are appended together or dropped together. Only their type
    /// and data are used.
    ///
    /// # Errors
    /// As for [`propose`](Self::propose), and [`Error::InvalidMessage`] if `entries` is empty or
    /// contains a malformed configuration change.
    pub fn propose_entries(&mut self, entries: Vec<Entry>) -> Result<(), Error> {
        let m = Message {
            msg_type: MessageType::Prop,
            from: self.raft.id(),
            entries,
            ..Message::default()
        };
        crate::raft::validate_proposal(&m).map_err(|reason| Error::InvalidMessage {
            msg_type: m.msg_type,
            from: m.from,
            reason,
        })?;
        self.step_internal(m)
    }

    /// Proposes a configuration change of one member. While an earlier change is not applied, the
    /// leader appends an empty entry instead, so the proposal has no effect. Two changes at a time
    /// could produce two majorities that do not overlap (thesis §4.1).
    ///
    /// # Errors
    /// As for [`propose`](Self::propose).
    pub fn propose_conf_change(&mut self, change: &ConfChange) -> Result<(), Error> {
        self.propose_change(EntryType::ConfChange, change.encode_to_vec())
    }

    /// Proposes a configuration change of any number of members. More than one is changed through a
    /// joint configuration (thesis §4.3); an empty change leaves a joint configuration. The rules
    /// of [`propose_conf_change`](Self::propose_conf_change) apply.
    ///
    /// # Errors
    /// As for [`propose`](Self::propose).
    pub fn propose_conf_change_v2(&mut self, change: &ConfChangeV2) -> Result<(), Error> {
        self.propose_change(EntryType::ConfChangeV2, change.encode_to_vec())
    }

    fn propose_change(&mut self, entry_type: EntryType, data: Vec<u8>) -> Result<(), Error> {
        let entry = Entry { entry_type, data: data.into(), ..Entry::default() };
        self.step_internal(Message {
            msg_type: MessageType::Prop,
            entries: vec![entry],
            ..Message::default()
        })
    }

    /// Applies a committed configuration change. The application must call this once for each such
    /// entry, in the order of the log; [`Entry::decode_conf_change`] returns it. Until then, this
    /// member appends no further change as a leader, and does not campaign if its log has one.
    /// Returns the configuration for a snapshot from this entry up to the next change. A new member
    /// [may need that snapshot now](crate#adding-a-member-after-a-compaction).
    ///
    /// To reject the change, which all members must do alike, pass one that names no member:
    /// `ConfChange::default().to_v2()`.
    ///
    /// # Errors
    /// [`ConfChangeError::Superseded`] may be ignored. `NotPending` is a mistake of the
    /// application. Any other error means that the change is impossible and has no effect. The
    /// leader rejects only some impossible changes when they are proposed: it does not check, for
    /// example, that a voter remains.
    pub fn apply_conf_change(
        &mut self,
        change: &ConfChangeV2,
    ) -> Result<ConfState, ConfChangeError> {
        self.raft.apply_conf_change(change)
    }

    /// Handles a message from a peer. Any message that can be decoded is either handled or rejected
    /// with an error. Late and duplicate messages do no harm.
    ///
    /// # Errors
    /// See [`Error`]. A rejected message changes neither the log nor the commit index nor the
    /// configuration. After [`Error::LogLost`] the member must not continue. Do not ignore
    /// [`Error::LogDiverged`] either.
    #[inline]
    pub fn step(&mut self, mut m: Message) -> Result<(), Error> {
        self.raft.validate(&m)?;
        self.raft.step(&mut m)
    }

    /// Handles one of the `responses` of a storage message that is addressed to this member. Call
    /// this once the work of the storage message is done. Never pass a peer's message: its content
    /// is not checked.
    ///
    /// # Errors
    /// [`Error::StepPeerNotFound`] if this member was removed in the meantime.
    ///
    /// # Panics
    /// If the message is not a response.
    pub fn step_local(&mut self, mut m: Message) -> Result<(), Error> {
        assert!(m.msg_type.is_response(), "{} is not a response from a storage thread", m.msg_type);
        // This is a vote or an acknowledgement of this member, which was removed in the meantime.
        if !is_local_target(m.from) && !self.raft.trk.progress.contains(m.from) {
            return Err(Error::StepPeerNotFound);
        }
        self.raft.step(&mut m)
    }

    fn step_internal(&mut self, mut m: Message) -> Result<(), Error> {
        self.raft.step(&mut m)
    }

    /// Reports that a message to `id` could not be sent. The leader then sends that member one
    /// append at a time until it responds. On a follower, or for an unknown member, the call has no
    /// effect.
    pub fn report_unreachable(&mut self, id: u64) {
        self.report(MessageType::Unreachable, id, false);
    }

    /// Reports how sending a snapshot to `id` ended. Report each outcome. Otherwise the leader
    /// never sends that member entries again if the snapshot was lost or refused, or if the log was
    /// compacted beyond it in the meantime.
    pub fn report_snapshot(&mut self, id: u64, status: SnapshotStatus) {
        self.report(MessageType::SnapStatus, id, status == SnapshotStatus::Failure);
    }

    /// Asks the leader to transfer leadership to `transferee`, which starts an election as soon as
    /// its log is up to date (thesis §3.10). The leader drops proposals meanwhile, and gives up
    /// after an election timeout. A follower forwards the request to the leader.
    pub fn transfer_leader(&mut self, transferee: u64) {
        self.report(MessageType::TransferLeader, transferee, false);
    }

    /// Makes a follower forget its leader. It may then vote for another candidate at once, although
    /// it has heard from the leader recently. This is for applications that know by other means
    /// that the leader is gone. Ignored by a leader and with lease-based reads.
    pub fn forget_leader(&mut self) -> Result<(), Error> {
        self.step_internal(Message { msg_type: MessageType::ForgetLeader, ..Message::default() })
    }

    /// Requests an index at which a read is linearizable: thesis §6.4. The result is a
    /// [`ReadState`](crate::ReadState) with the same `request_ctx` in a later [`Ready`]. It never
    /// comes if there is no leader or a message is lost, so retry after a while.
    /// [`Config::read_only_option`] determines how the leader confirms the index.
    pub fn read_index(&mut self, request_ctx: Bytes) {
        let entry = Entry { data: request_ctx, ..Entry::default() };
        // without a leader the request is dropped, which is not an error
        let _ = self.step_internal(Message {
            msg_type: MessageType::ReadIndex,
            entries: vec![entry],
            ..Message::default()
        });
    }

    /// Tells a leader that its storage has loaded the entries that follower `id` needs; see
    /// [`Storage::is_loaded`].
    pub fn resume_appends(&mut self, id: u64) {
        self.raft.resume_appends(id);
    }

    fn report(&mut self, msg_type: MessageType, from: u64, reject: bool) {
        // these messages cannot fail
        let _ = self.step_internal(Message { msg_type, from, reject, ..Message::default() });
    }

    // ---- inspection ----

    /// Returns the indexes of the log's entries, including those that are not on stable storage
    /// yet.
    pub fn log_indexes(&self) -> RangeInclusive<u64> {
        self.raft.log.first_index()..=self.raft.log.last_index()
    }

    /// Returns the term of the entry at `index`, which may not be on stable storage yet. Also works
    /// for the entry before the first. `None` outside of the log.
    pub fn log_term(&self, index: u64) -> Option<u64> {
        self.raft.log.term(index).ok()
    }

    /// Returns the storage for reading.
    pub const fn storage(&self) -> &S {
        &self.raft.log.storage
    }

    /// Returns the storage, to write what a [`Ready`] contains.
    pub const fn storage_mut(&mut self) -> &mut S {
        &mut self.raft.log.storage
    }

    /// Returns this member's state. Does not allocate.
    pub const fn basic_status(&self) -> BasicStatus {
        BasicStatus {
            id: self.raft.id(),
            hard_state: self.raft.hard_state(),
            soft_state: self.raft.soft_state(),
            applied: self.raft.log.applied,
            lead_transferee: self.raft.lead_transferee(),
        }
    }

    /// Returns this member's state with its view of the others. Does not allocate.
    pub fn status(&self) -> Status<'_> {
        let basic = self.basic_status();
        let is_leader = basic.soft_state.raft_state == StateType::Leader;
        let progress = if is_leader { Some(&self.raft.trk.progress) } else { None };
        Status { basic, config: &self.raft.trk.config, progress }
    }

    /// The progress of all members.
    #[doc(hidden)]
    pub const fn progress(&self) -> &ProgressMap {
        &self.raft.trk.progress
    }

    /// Calls `visit` with the progress of each member in the order of IDs. Does not allocate.
    pub fn with_progress(&self, mut visit: impl FnMut(u64, &Progress)) {
        self.raft.trk.progress.iter().for_each(|(id, progress)| visit(id, progress));
    }

    /// On a leader, returns the members that may not catch up with the storage's snapshot, because
    /// it does not list them, is older than the compacted entries or is missing; see [the
    /// remedy](crate#adding-a-member-after-a-compaction). A member leaves the list when it is sent
    /// a newer snapshot, catches up or is removed. The list is empty on other members.
    pub fn members_needing_newer_snapshot(&self) -> Vec<u64> {
        self.raft.members_needing_newer_snapshot()
    }

    /// Returns how many snapshots this member has refused since its start because they did not list
    /// it. While the count rises, the leader [needs a newer
    /// snapshot](crate#adding-a-member-after-a-compaction).
    pub const fn refused_snapshots(&self) -> u64 {
        self.raft.refused_snapshots
    }

    /// Returns the tracer that this member was started with.
    pub fn tracer_mut(&mut self) -> Option<&mut (dyn Tracer + 'static)> {
        self.raft.tracer_mut()
    }

    /// Returns the log lines since the last call; see [`Config::log_level`].
    pub fn take_log_lines(&mut self) -> Vec<LogLine> {
        self.raft.logger.take()
    }

    /// Lets this member win an election without its own vote, as in etcd, because the replayed
    /// scripts show the moment of the election. This is not safe with `async_storage_writes`.
    pub(crate) const fn allow_win_without_own_vote(&mut self) {
        self.raft.needs_own_vote = false;
    }

    /// Sets the election timeout until the next change of role, for tests in which a certain member
    /// must win.
    pub const fn set_randomized_election_timeout(&mut self, ticks: u32) {
        self.raft.set_randomized_election_timeout(ticks);
    }
}
