//! Keeps a member from starting beside etcd 3.4 or older, which panics for good on the entries with
//! which later releases publish their names.
//!
//! The transport exchanges no Raft message with such a release. That alone would leave the operator
//! with a member that never serves, on files that it has changed, and an etcd 3.5 leader would
//! still pass its entries on. So a member first asks its peers what they run, unless its cluster is
//! known to have the version 3.5 or later. The cluster version alone cannot decide: a new cluster
//! begins at 3.0, and one that is migrated offline still has 3.4.
// DIFF(etcd): etcd starts beside any release since 3.0.

use std::collections::BTreeMap;

use crate::releases::is_version_decided;
use crate::{Cluster, Member, PeerRelease, Version};

/// What a peer says about itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    /// It runs a release since 3.5, but tells no more: it is a quorate member that is still
    /// starting, or it cannot be dialed.
    Present,
    /// It runs this release, in a cluster of this version if it names one.
    Running(PeerRelease, Option<Version>),
}

impl Answer {
    /// The peer's release, if no member may run beside it.
    #[must_use]
    pub fn old_release(self) -> Option<Version> {
        match self {
            Self::Running(PeerRelease::Other(release), _) if release < Version::PEER_MIN => {
                Some(release)
            }
            _ => None,
        }
    }

    /// The cluster version, if the peer runs etcd in a cluster that has had an old member. `stored`
    /// is the version that the local member knows.
    fn unfinished_upgrade(self, stored: Option<Version>) -> Option<Version> {
        let Self::Running(PeerRelease::Other(_), reported) = self else { return None };
        let version = reported.max(stored)?;
        (Version::CLUSTER_MIN < version && version < Version::PEER_MIN).then_some(version)
    }
}

/// Why a member must not run beside a peer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OldPeer {
    /// The peer has answered with an old release.
    #[error(
        "the member {} ({:x}) runs etcd {release}, which would crash on the log entries of this server. Upgrade all members to etcd 3.5 first, or stop all of them before any starts as this server; see docs/migrate/rolling.md#migrate-offline",
        member.name, member.id
    )]
    Runs {
        /// The peer.
        member: Box<Member>,
        /// Its release.
        release: Version,
    },
    /// The peer is silent during an upgrade from an old release, and an etcd member would give it
    /// this member's entries when it returns.
    #[error(
        "the cluster still has the version {}, and the member {} ({:x}) does not respond. If it runs that release, it would crash on the log entries of this server. Upgrade it to etcd 3.5 first, or remove it",
        version.major_minor(), member.name, member.id
    )]
    MayRun {
        /// The peer.
        member: Box<Member>,
        /// The cluster version.
        version: Version,
    },
}

/// The answers that a starting member has collected from its peers.
#[derive(Debug)]
pub struct ReleaseCheck<'a> {
    cluster: &'a Cluster,
    local_id: u64,
    /// `None` for a peer that has been asked in vain.
    answers: BTreeMap<u64, Option<Answer>>,
    /// The releases that peers have named in their own requests.
    callers: BTreeMap<u64, Version>,
}

impl<'a> ReleaseCheck<'a> {
    /// Begins the check of the member `local_id`.
    #[must_use]
    pub fn new(cluster: &'a Cluster, local_id: u64) -> Self {
        Self { cluster, local_id, answers: BTreeMap::new(), callers: BTreeMap::new() }
    }

    /// The members to ask.
    pub fn peers(&self) -> impl Iterator<Item = &'a Member> + use<'a> {
        let local_id = self.local_id;
        self.cluster.members().filter(move |member| member.id != local_id)
    }

    /// Takes the result of a query. A failure does not replace an earlier answer.
    pub fn record(&mut self, id: u64, answer: Option<Answer>) {
        let as_caller = self.callers.get(&id).map(|release| match *release < Version::PEER_MIN {
            true => Answer::Running(PeerRelease::Other(*release), None),
            false => Answer::Present,
        });
        let known = self.answers.entry(id).or_default();
        *known = answer.or(*known).or(as_caller);
    }

    /// Takes the release that a peer has named in a request. It says less than an answer, so it
    /// counts only if the next query of that peer fails.
    pub fn record_call(&mut self, id: u64, release: Version) {
        if self.peers().any(|peer| peer.id == id) {
            self.callers.insert(id, release);
        }
    }

    /// Whether the verdict needs no further query: it is certain, or each peer has been asked.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.is_certain() || self.peers().all(|peer| self.answers.contains_key(&peer.id))
    }

    /// Whether any peer has answered.
    #[must_use]
    pub fn has_answer(&self) -> bool {
        self.answers().next().is_some()
    }

    /// Whether a peer runs quorate in the cluster. It has then made this check itself.
    #[must_use]
    pub fn has_quorate_peer(&self) -> bool {
        self.answers()
            .any(|answer| matches!(answer, Answer::Running(PeerRelease::Quorate { .. }, _)))
    }

    /// Whether a member on the data of an old release has heard enough to act on the verdict. That
    /// takes a quorum, which the member needs anyway. With fewer answers, old members could still
    /// return as the cluster.
    #[must_use]
    pub fn has_quorum(&self) -> bool {
        let is_present =
            |voter: &&Member| voter.id == self.local_id || self.answer(voter).is_some();
        self.is_certain()
            || self.cluster.is_quorum(self.cluster.voters().filter(is_present).count())
    }

    /// Decides by the answers so far.
    ///
    /// # Errors
    /// The peer beside which the member must not run.
    pub fn verdict(&self) -> Result<(), OldPeer> {
        for peer in self.peers() {
            if let Some(release) = self.answer(peer).and_then(Answer::old_release) {
                return Err(OldPeer::Runs { member: Box::new(peer.clone()), release });
            }
        }
        let silent = self.peers().find(|peer| peer.is_published() && self.answer(peer).is_none());
        let stored = self.cluster.version();
        match (silent, self.answers().find_map(|answer| answer.unfinished_upgrade(stored))) {
            (Some(peer), Some(version)) if !self.is_certain() => {
                Err(OldPeer::MayRun { member: Box::new(peer.clone()), version })
            }
            _ => Ok(()),
        }
    }

    /// Whether a peer runs an old release, or has a cluster version at which none starts.
    fn is_certain(&self) -> bool {
        self.answers().any(|answer| {
            answer.old_release().is_some()
                || matches!(answer, Answer::Running(_, version) if is_version_decided(version))
        })
    }

    fn answer(&self, peer: &Member) -> Option<Answer> {
        *self.answers.get(&peer.id)?
    }

    fn answers(&self) -> impl Iterator<Item = Answer> {
        self.answers.values().flatten().copied()
    }
}

impl Cluster {
    /// Whether the cluster version allows a member of etcd 3.4 or older.
    #[must_use]
    pub fn may_have_old_members(&self) -> bool {
        !is_version_decided(self.version())
    }
}
