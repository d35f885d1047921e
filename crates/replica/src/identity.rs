//! Keeps a member from voting under an ID whose data it has lost.
//!
//! An empty data directory may be a first start, or a lost disk. Only the other members can tell:
//! one that lists the member with client URLs has seen it run, and is a *witness*. Startup asks the
//! members that run at that time, but a witness may come later. So a member that has never left the
//! first term keeps asking all peers for their member lists. Raft gets a peer's messages only when
//! that peer has turned out to be no witness, and every other has answered or is out of reach.
//!
//! The check needs no file. It resumes after a restart, because the WAL stays in the first term
//! meanwhile. And the member publishes its client URLs only once a later term is on its disk, so it
//! never mistakes its own publication for that of an earlier run.
//!
//! Raft also works if only one of two members can dial the other. A peer that cannot be asked is
//! therefore cleared if its own messages show that the cluster is new.
//!
//! A member that bootstraps a cluster alone knows no peer to ask. It asks those that connect to it,
//! for as long as it has had no other member.
//!
//! DIFF(etcd): etcd asks one member once, and only with `--initial-cluster-state=new`.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster::{Cluster, Member, has_seen_run};
use datadir::boot::{Loaded, Start};
use datadir::origin::Beginning;
use datadir::{Boot, StateFile, founding};
use known_bugs::known_bug;
use platform::Disk;
use raft::{ConfChange, Entry, Message, MessageType};

use crate::{Effect, MemberType, Options};

/// How long a member that bootstraps a cluster alone waits for connections, at most. The members of
/// an earlier cluster dial it every 100 ms.
const CALLER_WAIT: Duration = Duration::from_millis(250);
/// How often in a row a peer must answer that it has not seen the member run. It may give the first
/// answer before it has replayed its WAL.
pub(crate) const ANSWERS_NEEDED: u32 = 2;
/// Larger than any cluster. A bound is needed because any process can connect.
const PEERS_MAX: usize = 256;

/// Whether a member may have voted or stored entries, which it does before it publishes its URLs.
/// So this holds for every initial member once any member has served, and for a replacement, which
/// starts as soon as it is added. A member that an operator has added has no name until it has run.
///
/// Unlike [`has_seen_run`], this can hold for a member that has lost nothing. It is enough for
/// self-healing, which takes a new ID, but is no reason to stop.
#[must_use]
pub fn may_have_run(member: &Member, cluster: &Cluster) -> bool {
    let has_served = cluster.members().any(Member::is_published);
    (member.is_started() && has_served) || MemberType::from_id(member.id).is_some()
}

/// The check of a member that cannot rule out that it has lost its data.
#[derive(Debug)]
pub struct IdentityCheck {
    ids: wal::Metadata,
    phase: Phase,
    peers: BTreeMap<u64, Peer>,
    /// Whether the cluster began without data, and the log has never named another member.
    is_alone: bool,
    /// Whether a term after the first is on disk.
    has_stored_term: bool,
    /// The ticks since the start.
    ticks: u32,
    /// The ticks that a peer has for its first answer, unless it shows a sign of life.
    answer_ticks: u32,
    /// [`CALLER_WAIT`] in ticks.
    caller_ticks: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The member has no data. A witness stops it.
    Empty,
    /// It has only what was restored. A witness belongs to the former cluster, and may be restored
    /// next, so the member only ignores it.
    Restored,
    /// It has bootstrapped the cluster, and has never had another member. A witness stops it.
    Alone,
}

#[derive(Debug, Default)]
struct Peer {
    /// Its peer URLs, unless only the member list has them.
    urls: Vec<String>,
    status: Status,
    /// Whether it has connected since its last answer.
    has_called: bool,
    /// Whether it has sent a message [of a new cluster](is_of_new_cluster).
    has_shown_new_cluster: bool,
    queries_in_flight: u32,
    /// Its last message of an election that had to wait. Raft would repeat that only after an
    /// election timeout.
    held: Option<Box<Message>>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Status {
    /// Its answer is due.
    #[default]
    Awaited,
    /// It is out of reach.
    Silent,
    /// It has answered this many times in a row that it has not seen the member run.
    Unaware(u32),
    Witness,
}

impl Peer {
    fn is_cleared(&self) -> bool {
        matches!(self.status, Status::Unaware(ANSWERS_NEEDED..))
            || (self.status == Status::Silent && self.has_shown_new_cluster)
    }

    fn is_pending(&self) -> bool {
        matches!(self.status, Status::Awaited | Status::Unaware(..ANSWERS_NEEDED))
    }

    fn query(&mut self, id: u64, out: &mut Vec<Effect>) {
        self.queries_in_flight += 1;
        out.push(Effect::QueryMembers { peer: id, urls: self.urls.clone() });
    }
}

impl IdentityCheck {
    /// The check for a member that starts; `None` if its files show that it is the one that the
    /// others know.
    #[must_use]
    pub fn for_start<D: Disk>(loaded: &Loaded<D>, start: &Start) -> Option<Self> {
        if known_bug!("emptied-member-votes") || loaded.forced.is_some() {
            return None;
        }
        // Self-healing has just asked the others about this ID, and the cluster lacks a voter.
        if matches!(start, Start::Replacement(_)) {
            return None;
        }
        let Loaded { boot, cluster, beginning, .. } = loaded;
        let id = loaded.member_id;
        // A failover takes over the client URLs, so its members look as if they had run.
        if matches!(boot, Boot::Restart { .. }) && loaded.storage.dir.has(StateFile::Failover) {
            return None;
        }
        let is_alone = *beginning == Beginning::Empty
            && cluster.members().all(|member| member.id == id)
            && cluster.removed().next().is_none()
            && !matches!(boot, Boot::Restart { entries, .. } if names_other_member(entries, id));
        let phase = match boot {
            Boot::New(_) | Boot::Join => Phase::Empty,
            Boot::Restart { hard_state, before_first, .. } if hard_state.term <= founding::TERM => {
                if before_first.index == 0 {
                    Phase::Empty
                } else {
                    Phase::Restored
                }
            }
            Boot::Restart { .. } if is_alone => Phase::Alone,
            Boot::Restart { .. } => return None,
        };
        let peer = |urls: &Vec<String>| Peer { urls: urls.clone(), ..Peer::default() };
        Some(Self {
            ids: wal::Metadata { node_id: id, cluster_id: cluster.id() },
            phase,
            peers: loaded.peers.iter().map(|(id, urls)| (*id, peer(urls))).collect(),
            is_alone,
            has_stored_term: false,
            ticks: 0,
            answer_ticks: 0,
            caller_ticks: 0,
        })
    }

    /// Derives the timeouts from the options of the replica.
    pub(crate) fn timed_by(self, options: &Options) -> Self {
        let caller_ticks = (CALLER_WAIT.as_nanos() / options.tick.as_nanos().max(1)) as u32;
        Self { answer_ticks: 2 * options.election_ticks, caller_ticks, ..self }
    }

    /// Whether the member must not publish its client URLs yet, or propose anything else.
    pub(crate) fn holds_proposals(&self) -> bool {
        self.phase != Phase::Alone
    }

    /// Queries the peers again. `members` are those in Raft's configuration.
    pub(crate) fn tick(&mut self, members: impl Iterator<Item = u64>, out: &mut Vec<Effect>) {
        if self.phase == Phase::Alone {
            return;
        }
        self.ticks = self.ticks.saturating_add(1);
        for id in members.filter(|id| *id != self.ids.node_id) {
            self.peers.entry(id).or_default();
        }
        for peer in self.peers.values_mut() {
            if peer.status == Status::Awaited && !peer.has_called && self.ticks > self.answer_ticks
            {
                peer.status = Status::Silent;
            }
        }
        self.query_idle_peers(out);
    }

    /// Records a sign of life of the member `from`. `urls` may be empty.
    pub(crate) fn record_call(&mut self, from: u64, urls: Vec<String>, out: &mut Vec<Effect>) {
        let is_full = self.peers.len() >= PEERS_MAX && !self.peers.contains_key(&from);
        if from == self.ids.node_id || is_full {
            return;
        }
        let peer = self.peers.entry(from).or_default();
        if !urls.is_empty() {
            peer.urls = urls;
        }
        // Only the first call counts, or a peer that cannot be dialed would hold up the others.
        let has_appeared =
            matches!(peer.status, Status::Awaited | Status::Silent) && !peer.has_called;
        if has_appeared {
            peer.status = Status::Awaited;
            peer.has_called = true;
        }
        // An earlier query may be stuck, because it began while the peer was down.
        if has_appeared || (self.phase == Phase::Alone && peer.queries_in_flight == 0) {
            peer.query(from, out);
        }
        // Members often return together, so the others answer before this one is cleared.
        if has_appeared && self.phase != Phase::Alone {
            self.query_idle_peers(out);
        }
    }

    fn query_idle_peers(&mut self, out: &mut Vec<Effect>) {
        for (id, peer) in self.peers.iter_mut().filter(|(_, peer)| peer.queries_in_flight == 0) {
            peer.query(*id, out);
        }
    }

    /// Takes the result of an [`Effect::QueryMembers`].
    pub(crate) fn record_answer(
        &mut self,
        from: u64,
        member_list: Option<&Cluster>,
        out: &mut Vec<Effect>,
    ) {
        if self.is_lost() {
            return;
        }
        let Some(peer) = self.peers.get_mut(&from) else { return };
        peer.queries_in_flight = peer.queries_in_flight.saturating_sub(1);
        let Some(list) = member_list.filter(|list| list.id() == self.ids.cluster_id) else {
            if peer.queries_in_flight == 0 {
                if peer.status == Status::Awaited && peer.has_called && !peer.has_shown_new_cluster
                {
                    out.push(warning(format!(
                        "{:x} ignores {from:x} until it gets that member's list of members, which shows whether it has run before; check that it can connect to that member's peer URLs",
                        self.ids.node_id
                    )));
                }
                peer.status = Status::Silent;
            }
            return;
        };
        peer.has_called = false;
        let previous = peer.status;
        peer.status = match previous {
            _ if has_seen_run(list, self.ids.node_id) => Status::Witness,
            Status::Unaware(answers) => Status::Unaware(answers.saturating_add(1)),
            _ => Status::Unaware(1),
        };
        if peer.status == Status::Witness && previous != Status::Witness {
            out.push(match self.phase {
                Phase::Empty | Phase::Alone => {
                    Effect::IdentityLost { witness: from, urls: peer.urls.clone() }
                }
                Phase::Restored => warning(format!(
                    "{:x} was restored, and ignores {from:x}, which has seen it run before. To keep the former cluster and its writes, remove this member and add it again. Only if the whole cluster is to return to the snapshot, restore all other members, too",
                    self.ids.node_id
                )),
            });
        }
    }

    /// Whether Raft may receive this message.
    pub(crate) fn admits(&mut self, message: &Message, out: &mut Vec<Effect>) -> bool {
        use MessageType::{PreVote, PreVoteResp, Prop, Vote, VoteResp};
        let is_election = matches!(message.msg_type, PreVote | PreVoteResp | Vote | VoteResp);
        // A proposal has no term, and may come from a process that wants to join.
        if message.msg_type == Prop {
            return true;
        }
        self.record_call(message.from, Vec::new(), out);
        let is_settled = self.is_settled();
        let Some(peer) = self.peers.get_mut(&message.from) else { return false };
        peer.has_shown_new_cluster |= is_of_new_cluster(message);
        let is_admitted = is_settled && peer.is_cleared();
        if is_election && !is_admitted {
            peer.held = Some(Box::new(message.clone()));
        }
        is_admitted
    }

    /// Takes a message that had to wait, and that Raft may receive now.
    pub(crate) fn release(&mut self) -> Option<Box<Message>> {
        let is_settled = self.is_settled();
        let mut cleared = self.peers.values_mut().filter(|peer| is_settled && peer.is_cleared());
        cleared.find_map(|peer| peer.held.take())
    }

    /// Whether the member may start an election among these voters. It votes for itself then,
    /// unless it first needs pre-votes, which only cleared peers can give it.
    pub(crate) fn may_campaign(&self, voters: &[u64], pre_vote: bool) -> bool {
        if self.phase == Phase::Alone || (pre_vote && voters.len() > 1) {
            return true;
        }
        let is_cleared = |id: &&u64| self.peers.get(id).is_some_and(Peer::is_cleared);
        let awaits_callers =
            self.phase == Phase::Empty && voters.len() == 1 && self.ticks < self.caller_ticks;
        let has_quorum =
            cluster::is_majority(1 + voters.iter().filter(is_cleared).count(), voters.len());
        self.is_settled() && has_quorum && !awaits_callers
    }

    /// The peers whose lists have shown often enough that they have not seen the member run.
    pub(crate) fn unaware_peers(&self) -> impl Iterator<Item = u64> {
        let is_unaware = |peer: &Peer| matches!(peer.status, Status::Unaware(ANSWERS_NEEDED..));
        self.peers.iter().filter(move |(_, peer)| is_unaware(peer)).map(|(id, _)| *id)
    }

    /// Whether all peers within reach have answered, and none stops the member.
    fn is_settled(&self) -> bool {
        !self.is_lost() && !self.peers.values().any(Peer::is_pending)
    }

    fn is_lost(&self) -> bool {
        self.phase != Phase::Restored
            && self.peers.values().any(|peer| peer.status == Status::Witness)
    }

    /// Takes the responses that have waited for a write to the WAL.
    pub(crate) fn record_persisted(&mut self, responses: &[Message]) {
        // A pre-vote response has the term of the candidate, which is not stored.
        self.has_stored_term |= responses.iter().any(|response| {
            response.term > founding::TERM && response.msg_type != MessageType::PreVoteResp
        });
    }

    /// Takes the entries that are appended to the log.
    pub(crate) fn record_appended(&mut self, entries: &[Entry]) {
        self.is_alone &= !names_other_member(entries, self.ids.node_id);
    }

    /// Returns whether the check goes on. With a leader, the member publishes its client URLs, and
    /// the lists of its peers prove nothing any more.
    pub(crate) fn advance(&mut self, has_leader: bool) -> bool {
        if has_leader && self.has_stored_term {
            self.phase = Phase::Alone;
        }
        self.phase != Phase::Alone || self.is_alone
    }
}

/// Whether a message shows that its sender has never counted on the receiver. It is then from a
/// candidate that has had no leader, or from the first leader, which has had no acknowledgement.
fn is_of_new_cluster(message: &Message) -> bool {
    match message.msg_type {
        MessageType::PreVote | MessageType::Vote => message.log_term <= founding::TERM,
        // A heartbeat commits no more than its receiver has acknowledged.
        MessageType::Heartbeat => message.term == founding::TERM + 1 && message.commit == 0,
        _ => false,
    }
}

fn names_other_member(entries: &[Entry], local_id: u64) -> bool {
    let names_local = |entry: &Entry| {
        ConfChange::decode(entry.data.clone()).is_ok_and(|change| change.node_id == local_id)
    };
    entries.iter().any(|entry| entry.entry_type.is_conf_change() && !names_local(entry))
}

pub(crate) fn warning(text: String) -> Effect {
    Effect::Log(vec![raft::LogLine { level: raft::Level::Warning, text }])
}
