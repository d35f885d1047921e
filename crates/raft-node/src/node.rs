//! The shared handle to a member.

use std::sync::Arc;

use bytes::Bytes;
use raft::{
    BasicStatus, ConfChange, ConfChangeV2, ConfState, Config, ConfigError, Entry, EntryType,
    LogLine, Message, MessageType, OwnedStatus, Peer, RawNode, Ready, SnapshotStatus, Storage,
};

use crate::call::{NextReady, Proposal};
use crate::error::{Error, StartError};
use crate::shared::Shared;

/// A handle to a member of a Raft cluster, for use by several threads and tasks at once. A clone is
/// another handle to the same member.
///
/// Names and behaviour are those of etcd-io/raft's `Node` interface (node.go); differences are
/// documented at each call. After [`stop`](Self::stop), each call returns [`Error::Stopped`], or
/// does nothing if it has no result. The exceptions are [`with_storage`](Self::with_storage) and
/// [`take_log_lines`](Self::take_log_lines), which still work.
#[derive(Debug)]
pub struct Node<S> {
    shared: Arc<Shared<S>>,
}

impl<S> Clone for Node<S> {
    fn clone(&self) -> Self {
        Self { shared: Arc::clone(&self.shared) }
    }
}

impl<S: Storage> Node<S> {
    /// Starts an initial member of a new cluster: etcd's `StartNode`. Each initial member must do
    /// this with the same `peers` in the same order, and with an empty storage.
    ///
    /// # Errors
    /// The errors of [`RawNode::new`] and [`RawNode::bootstrap`]. In these cases etcd panics, or
    /// logs a warning and continues.
    pub fn start(config: Config, storage: S, peers: &[Peer]) -> Result<Self, StartError> {
        let node = Self::restart(config, storage)?;
        node.shared.lock().raw.bootstrap(peers)?;
        Ok(node)
    }

    /// Starts a member with the state in `storage`: etcd's `RestartNode`. Use this also for a new
    /// member that joins an existing cluster, with an empty storage. [`Config::applied`] tells Raft
    /// what the application has already applied.
    ///
    /// # Errors
    /// The errors of [`RawNode::new`].
    pub fn restart(config: Config, storage: S) -> Result<Self, ConfigError> {
        let log_level = config.log_level;
        let is_async = config.async_storage_writes;
        let raw = RawNode::new(config, storage)?;
        Ok(Self { shared: Arc::new(Shared::new(raw, is_async, log_level)) })
    }

    /// Calls `f` with the member, unless it is stopped.
    fn with_raw<T>(&self, f: impl FnOnce(&mut RawNode<S>) -> T) -> Result<T, Error> {
        let mut state = self.shared.lock();
        if state.is_stopped {
            return Err(Error::Stopped);
        }
        Ok(f(&mut state.raw))
    }

    // ---- time ----

    /// Advances the clock by one tick. Never blocks: while another thread is inside a call, the
    /// tick is kept and applied when that call ends. Up to 128 ticks are kept; further ones are
    /// dropped with a warning in the log.
    pub fn tick(&self) {
        self.shared.tick();
    }

    /// Starts an election now instead of after the timeout; see [`RawNode::campaign`].
    ///
    /// # Errors
    /// [`Error::Stopped`].
    pub fn campaign(&self) -> Result<(), Error> {
        Ok(self.with_raw(RawNode::campaign)??)
    }

    // ---- proposals and messages ----

    /// Proposes an entry. The call waits while there is no leader; if this member was removed from
    /// the configuration, it waits for the next leader. A follower forwards the proposal to its
    /// leader. Success means only that the proposal is on its way. It is committed when it appears
    /// in [`Ready::committed_entries`]; before that it may be lost without notice, so retry after a
    /// while.
    ///
    /// # Errors
    /// [`Error::Stopped`], or `ProposalDropped` of [`raft::Error`] during a leadership transfer, on
    /// a follower that must not forward, and if too much is uncommitted.
    pub fn propose(&self, data: Bytes) -> Proposal<'_, S> {
        self.propose_entry(Entry { data, ..Entry::default() })
    }

    /// Proposes a configuration change of one member. Waits like [`propose`](Self::propose). While
    /// an earlier change is not applied, the leader appends an empty entry instead, without an
    /// error.
    ///
    /// # Errors
    /// As for [`propose`](Self::propose). (etcd's call does not wait for the result, so it does not
    /// report a dropped proposal.)
    pub fn propose_conf_change(&self, change: &ConfChange) -> Proposal<'_, S> {
        let data = change.encode_to_vec().into();
        self.propose_entry(Entry { entry_type: EntryType::ConfChange, data, ..Entry::default() })
    }

    /// Proposes a configuration change of any number of members; an empty change leaves a joint
    /// configuration. All members must know this newer format, which etcd does since 3.4.
    ///
    /// # Errors
    /// As for [`propose`](Self::propose).
    pub fn propose_conf_change_v2(&self, change: &ConfChangeV2) -> Proposal<'_, S> {
        let data = change.encode_to_vec().into();
        self.propose_entry(Entry { entry_type: EntryType::ConfChangeV2, data, ..Entry::default() })
    }

    fn propose_entry(&self, entry: Entry) -> Proposal<'_, S> {
        self.step(Message {
            msg_type: MessageType::Prop,
            entries: vec![entry],
            ..Message::default()
        })
    }

    /// Handles a message from a peer. A proposal that a follower has forwarded waits like
    /// [`propose`](Self::propose); other messages do not wait. Messages that a member may only send
    /// to itself are ignored, and so are responses from members that are not in the configuration.
    ///
    /// # Errors
    /// [`Error::Stopped`], or an error of [`RawNode::step`]. After `LogLost` the member must not
    /// continue. Do not ignore `LogDiverged` either.
    pub fn step(&self, message: Message) -> Proposal<'_, S> {
        Proposal::new(&self.shared, message)
    }

    /// Handles a response of this member's own storage threads, once their work is done; see
    /// [`Config::async_storage_writes`]. (etcd has no separate call for this.)
    ///
    /// # Errors
    /// [`Error::Stopped`], or `StepPeerNotFound` if this member was removed in the meantime.
    ///
    /// # Panics
    /// If the message is not a response.
    pub fn step_local(&self, message: Message) -> Result<(), Error> {
        Ok(self.with_raw(|raw| raw.step_local(message))??)
    }

    // ---- work ----

    /// Waits for the next work, which must be done in the order that [`Ready`] describes. This is
    /// meant for a single thread or task. If several wait, each `Ready` goes to one of them.
    pub fn ready(&self) -> NextReady<'_, S> {
        NextReady::new(&self.shared)
    }

    /// Acknowledges that all work in `ready` is done, which makes the next one available. The
    /// application may take the committed entries out of `ready` and apply them later, as long as
    /// it keeps their order. A configuration change counts as unapplied until it is passed to
    /// [`apply_conf_change`](Self::apply_conf_change).
    ///
    /// # Panics
    /// If there is no `Ready` to acknowledge, or with [`Config::async_storage_writes`], where
    /// responses to the storage messages are used instead. Also if the storage lacks what `ready`
    /// asked for, as far as [`RawNode::advance`] can see that.
    pub fn advance(&self, ready: Ready) {
        let mut state = self.shared.lock();
        if state.is_stopped {
            return;
        }
        state.raw.advance(ready);
        state.awaits_advance = false;
    }

    /// Calls `f` with the storage, to write what a [`Ready`] contains. The member is locked
    /// meanwhile. So if the storage is on a disk, write to the disk first, and use this call only
    /// to make the data visible to Raft.
    pub fn with_storage<T>(&self, f: impl FnOnce(&mut S) -> T) -> T {
        f(self.shared.lock().raw.storage_mut())
    }

    // ---- the configuration ----

    /// Applies or rejects a committed configuration change. The application must call this once for
    /// each such entry, in the order of the log; see [`RawNode::apply_conf_change`]. Returns the
    /// configuration to store with the next snapshot. If the change adds a member, [take that
    /// snapshot now](raft#adding-a-member-after-a-compaction). If it removes this member, proposals
    /// wait from now on until there is another leader.
    ///
    /// # Errors
    /// [`Error::Stopped`], or [`Error::ConfChange`], see [`RawNode::apply_conf_change`]. (etcd
    /// panics instead.)
    pub fn apply_conf_change(&self, change: &ConfChangeV2) -> Result<ConfState, Error> {
        let mut state = self.shared.lock();
        if state.is_stopped {
            return Err(Error::Stopped);
        }
        let was_member = is_member(&state.raw);
        let conf_state = state.raw.apply_conf_change(change)?;
        // If this member was not in the configuration before, it may just not have learned yet that
        // it was added.
        if was_member && !is_member(&state.raw) {
            state.accepts_proposals = false;
        }
        Ok(conf_state)
    }

    // ---- leadership and reads ----

    /// Asks the leader to transfer leadership to `transferee`. There is no response: check the
    /// status, and retry if necessary. (etcd's call also takes the leader's ID, which has no
    /// effect.)
    ///
    /// # Errors
    /// [`Error::Stopped`].
    pub fn transfer_leadership(&self, transferee: u64) -> Result<(), Error> {
        self.with_raw(|raw| raw.transfer_leader(transferee))
    }

    /// Makes a follower forget its leader, so that it can vote for another candidate at once; see
    /// [`RawNode::forget_leader`]. Proposals wait until there is a leader again.
    ///
    /// # Errors
    /// [`Error::Stopped`].
    pub fn forget_leader(&self) -> Result<(), Error> {
        Ok(self.with_raw(RawNode::forget_leader)??)
    }

    /// Requests an index at which a read is linearizable. It comes in [`Ready::read_states`] with
    /// the same context. If it does not come, retry; see [`RawNode::read_index`].
    ///
    /// # Errors
    /// [`Error::Stopped`].
    pub fn read_index(&self, request_ctx: Bytes) -> Result<(), Error> {
        self.with_raw(|raw| raw.read_index(request_ctx))
    }

    // ---- reports ----

    /// Reports that a message to `id` could not be sent; see [`RawNode::report_unreachable`].
    pub fn report_unreachable(&self, id: u64) {
        // A stopped member ignores reports.
        let _ = self.with_raw(|raw| raw.report_unreachable(id));
    }

    /// Reports how sending a snapshot to `id` ended. Report each outcome; see
    /// [`RawNode::report_snapshot`].
    pub fn report_snapshot(&self, id: u64, status: SnapshotStatus) {
        // A stopped member ignores reports.
        let _ = self.with_raw(|raw| raw.report_snapshot(id, status));
    }

    // ---- inspection ----

    /// Returns this member's state with its view of the others.
    ///
    /// # Errors
    /// [`Error::Stopped`]. (etcd returns an empty status instead.)
    pub fn status(&self) -> Result<OwnedStatus, Error> {
        self.with_raw(|raw| raw.status().to_owned())
    }

    /// Returns this member's state. Does not allocate.
    ///
    /// # Errors
    /// [`Error::Stopped`].
    pub fn basic_status(&self) -> Result<BasicStatus, Error> {
        self.with_raw(|raw| raw.basic_status())
    }

    /// On a leader, returns the members that cannot catch up with its snapshot; see
    /// [`RawNode::members_needing_newer_snapshot`].
    ///
    /// # Errors
    /// [`Error::Stopped`].
    pub fn members_needing_newer_snapshot(&self) -> Result<Vec<u64>, Error> {
        self.with_raw(|raw| raw.members_needing_newer_snapshot())
    }

    /// Returns how many snapshots this member has refused; see [`RawNode::refused_snapshots`].
    ///
    /// # Errors
    /// [`Error::Stopped`].
    pub fn refused_snapshots(&self) -> Result<u64, Error> {
        self.with_raw(|raw| raw.refused_snapshots())
    }

    /// Returns the log lines since the last call: those of Raft, and those about changes of leader
    /// and missed ticks. See [`Config::log_level`].
    pub fn take_log_lines(&self) -> Vec<LogLine> {
        self.shared.lock().take_lines()
    }

    // ---- stopping ----

    /// Stops the member. All waiting and later calls return [`Error::Stopped`]. The storage stays
    /// as it is and can be used for [`restart`](Self::restart). A second call does nothing.
    pub fn stop(&self) {
        self.shared.lock().is_stopped = true;
    }
}

/// Whether the member is in its current configuration.
fn is_member<S: Storage>(raw: &RawNode<S>) -> bool {
    let id = raw.basic_status().id;
    let mut is_member = false;
    raw.with_progress(|other, _| is_member |= other == id);
    is_member
}
