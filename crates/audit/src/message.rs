//! The inputs and outputs of an [`Auditor`](crate::Auditor).

use std::collections::{BTreeMap, BTreeSet};

use cluster::PeerRelease;
use cluster::hashes::revision_to_ask;
use datadir::Standing;
use datadir::flaw::{Flaw, FlawSearch};
use mvcc::{KvHash, Reader};

use crate::{Comparison, Evidence, LocalHash, PeerReport, Permits, Response, Verdict};

/// An input for an auditor.
#[derive(Debug)]
pub enum Event {
    /// Lets the auditor begin what is due. Send it after other events, and after the
    /// [idle time](crate::Auditor::idle_time).
    Wake,
    /// The outcome of the last [`Effect::Perform`].
    Done(Outcome),
    /// A peer has requested a hash, which it also does when it has found a difference.
    HashRequested,
    /// [`History::admits`](crate::History::admits) has begun to reject a peer's messages.
    HistoryRejected,
    /// A leader's snapshot at this index has arrived. Raft may get it only after
    /// [`Auditor::store`](crate::Auditor::store) has succeeded, or a crash would turn the copy into
    /// an independent vote.
    SnapshotReceived(u64),
    /// A snapshot has replaced the data.
    SnapshotInstalled,
    /// Raft wants to send this snapshot. In a tie it is sent while the opponents are away, because
    /// the quorum that can remove those may need the receiver. With self-healing it waits for an
    /// audit, and a member that withholds it for a likely fault gives up leadership.
    SnapshotWanted(raft::Message),
}

/// What the owner of an auditor must do, in order.
#[derive(Debug)]
pub enum Effect {
    /// Tell the member and its peers.
    Publish(Summary),
    /// Begin this task. There is one at a time, and each ends with an [`Event::Done`].
    Perform(Task),
    /// Send this snapshot.
    SendSnapshot(raft::Message),
    /// Tell Raft that the snapshot for the member with this ID has failed.
    WithholdSnapshot(u64),
    /// Propose the CORRUPT alarm for these members, which one of etcd's checks has found.
    RaiseAlarm(Vec<u64>, Purpose, Box<Comparison>),
    /// Pass this to self-healing.
    Audited(Box<Audit>),
    /// Log this.
    Notice(Notice),
}

/// What the audits have found so far.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary {
    /// What is known about the member's data.
    pub standing: Standing,
    /// What the member may do.
    pub permits: Permits,
    /// In a tie, the voters on the other side.
    pub opponents: BTreeSet<u64>,
    /// The members that have differed twice in a row: from the majority, or without one from this
    /// member. They are not promoted.
    pub dissenters: BTreeSet<u64>,
    /// The value of [`PeerReport::is_sound`]. Peers see it before the next audit begins. Of two
    /// corrupted members, at least one then knows of the other, and stays.
    pub is_sound: bool,
    /// Whether clients still wait for [the first audit](crate::SelfHeal::checks_before_serving).
    pub awaits_first_audit: bool,
}

/// Work that may take long, or needs other members.
#[derive(Clone, Copy, Debug)]
pub enum Task {
    /// Ask the connected members for their standings.
    AskStandings,
    /// Call [`check_pages`](crate::check_pages). Unless this is a dry run, repair what can be.
    CheckPages,
    /// Make a linearizable read.
    Read,
    /// Make the member's own report.
    Report,
    /// Request the members' hashes.
    Compare(Plan),
    /// Search the member's own files.
    Search(FlawSearch),
}

/// The result of a [`Task`].
#[derive(Debug)]
pub enum Outcome {
    /// The standings of the members that have responded.
    Standings(BTreeMap<u64, Standing>),
    /// The corruption that is left.
    Pages(Option<String>),
    /// Whether the read has succeeded.
    Read(bool),
    /// `None` if apply is busy.
    Report(Option<PeerReport>),
    /// The local hash, unless it has failed or no member was asked, and the responses by ID.
    Hashes(Option<LocalHash>, BTreeMap<u64, Response>),
    /// The flaw that the files prove.
    Searched(Option<Flaw>),
}

/// Which hash a comparison uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// That of the newest revision, which the members compute.
    Newest,
    /// That which a compaction has recorded.
    Compaction,
}

/// What to request from the other members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The revision, where 0 is each member's newest.
    pub revision: i64,
    /// Whether members of etcd are asked, too.
    pub asks_etcd: bool,
    /// Whether each peer must catch up first. Without a quorum, none could.
    pub awaits_peers: bool,
    /// Whether each peer's report is fetched before its hash. A peer is then asked even if it has
    /// not caught up, and the local data is hashed even if no peer responds.
    pub asks_reports: bool,
    /// Whether this is one of etcd's checks, which log each failure.
    pub is_etcd_check: bool,
}

impl Plan {
    /// Asks all members for the hash of all data that this one has.
    #[must_use]
    pub fn newest(reader: &Reader) -> Self {
        Self::at(revision_to_ask(reader.current_revision(), reader.compact_revision()))
    }

    pub(crate) fn at(revision: i64) -> Self {
        Self {
            revision,
            asks_etcd: true,
            awaits_peers: true,
            asks_reports: false,
            is_etcd_check: false,
        }
    }

    /// Whether a member that runs this release is asked.
    #[must_use]
    pub fn asks(self, release: PeerRelease) -> bool {
        self.asks_etcd || matches!(release, PeerRelease::Quorate { .. })
    }
}

/// The result of an audit, for self-healing.
#[derive(Clone, Debug)]
pub struct Audit {
    /// The revision that was compared.
    pub revision: i64,
    /// The verdict.
    pub verdict: Verdict,
    /// Whether the audit before has found a fault, too. Only then may the member act on one,
    /// because the hash of an etcd member can be wrong during a compaction.
    pub is_repeated: bool,
    /// Whether the data is correct although a majority has other data, which happens if several
    /// members have the same corruption.
    pub is_correct_minority: bool,
    /// What the verdict rests on; `None` if the hash of a compaction has confirmed the data.
    pub evidence: Option<Evidence>,
}

/// Something for the log. All but the first two are steps of etcd's checks.
#[derive(Debug)]
pub enum Notice {
    /// A comparison has ended.
    Compared(Box<Comparison>),
    /// The member's own files show that its data is wrong.
    Flaw(Flaw),
    /// The periodic check has ended, with the hashes of this many peers.
    PeriodicCheckEnded(usize),
    /// The check of the compactions' hashes begins.
    CompactionCheckBegun,
    /// That check has found no difference in one hash.
    CompactionChecked {
        /// The hash.
        hash: KvHash,
        /// The number of peers with a comparable hash.
        peers: usize,
        /// Whether all voters have one.
        is_complete: bool,
    },
    /// It has ended, after this many hashes.
    CompactionCheckEnded(usize),
}
