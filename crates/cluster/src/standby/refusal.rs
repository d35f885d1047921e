//! Why a move or a takeover does not go on.

use serde::{Deserialize, Serialize};

/// Why a move or a takeover does not go on. The texts in the variants are the names of members, unless they say otherwise.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum Refusal {
    /// One of the given endpoints has not answered.
    #[error("not all endpoints answer; the lines above say what to do")]
    Unanswered,
    /// Two of the given members have different cluster ids.
    #[error("{0} and {1} belong to different clusters. `etcdctl standby status` says why")]
    OtherCluster(String, String),
    /// Two endpoints lead to the same member.
    #[error("{0} answers at two endpoints. Give each standby's own URL once, and no load balancer")]
    Twice(String),
    /// A given member is not in the newest list.
    #[error(
        "{0} is not in the newest list of members: it was removed, or the members differ in --max-learners. Stop it, and drop it from --endpoints"
    )]
    NotListed(String),
    /// A member that is to be left out does not exist, or is among the given ones.
    #[error(
        "--without names {0}, which is not a member or is among --endpoints. Correct one of the flags"
    )]
    Unknown(String),
    /// A learner is neither given nor left out.
    #[error(
        "the learner {0} is not among --endpoints. Add it there, or leave it out with --without={0}"
    )]
    Forgotten(String),
    /// A member that a takeover would leave behind is running.
    #[error(
        "{0} still answers, and may have newer data. If the first site works, use `etcdctl standby move`. If it is a standby, add it to --endpoints. Otherwise keep its data as in docs/tasks/lost-quorum.md, or stop it to give that up"
    )]
    Answers(String),
    /// The cluster can commit, or the given members are a quorum of it.
    #[error(
        "the cluster still has a quorum, so it needs no takeover. `etcdctl standby move` loses no write"
    )]
    HasQuorum,
    /// The data that the cluster would depend on is damaged.
    #[error(
        "the data of {0} is damaged. Replace that member, or restore a backup with `etcdutl snapshot restore`"
    )]
    Damaged(String),
    /// An alarm is raised, which would outlast the removal of its member.
    #[error("the cluster has an alarm. Follow the advice of `etcdctl doctor` first")]
    Alarm,
    /// Another command has been faster.
    #[error("another takeover has reached {0} first. Run this command again to see its result")]
    Overtaken(String),
    /// The first member cannot reach the second.
    #[error(
        "{0} finds no standby at the peer URL of {1}. Check that member and the network, and run this command again"
    )]
    Unreachable(String, String),
    /// The data is not what the operator has confirmed.
    #[error("the data of {0} has changed since it was examined. Run this command again")]
    Changed(String),
    /// No member of the new cluster runs.
    #[error(
        "{0} keeps its data until a member of the new cluster answers it. Check that the first of them runs"
    )]
    NotFounded(String),
    /// The old cluster answers again, and the new one, with this source, has never served.
    #[error(
        "the first site is back, and the cluster that {0} has founded has never served. To abandon it, stop {0}, move its data directory away, and remove and add it anew at the first site. Do the same for any standby that has followed it"
    )]
    SiteIsBack(String),
    /// The first member has more revisions than the second, the source of a cluster that has never served.
    #[error(
        "{0} has newer data than the cluster that {1} has founded, which has never served. Stop {1}, drop it from --endpoints, and take over with --without={1}. Do the same for any standby that has followed it"
    )]
    Newer(String, String),
    /// One of the two cases above, but the new cluster may have served.
    #[error(
        "{0} has heard from the first site since the takeover began, and cannot tell whether the new cluster has served. Start all other standbys"
    )]
    InDoubt(String),
    /// The plan contradicts itself.
    #[error("the plan of the takeover is not valid. Use the etcdctl of this member's release")]
    Invalid,
    /// The disk of a member has failed, with this error.
    #[error("{0} cannot prepare the takeover: {1}. Make room on its disk, or leave it out")]
    Disk(String, String),
    /// A member that is to vote is not current.
    #[error(
        "{0} is down or behind. Move when `etcdctl standby status` shows that it has caught up"
    )]
    Behind(String),
    /// The leader or a majority of the voters is not known to be current.
    #[error(
        "the leader and a majority of the voters must answer at their client URLs. Move when they do, or use `etcdctl standby takeover` if the first site is gone"
    )]
    NoQuorum,
    /// A member has got a vote during a move.
    #[error("{0} has become a voter since the move began. Run this command again")]
    NewVoter(String),
    /// A move would leave this many voters.
    #[error(
        "the move would leave only {0} of the voters, so any one failure would stop the cluster. Give all standbys in --endpoints, or add --allow-fewer"
    )]
    TooFew(usize),
}

impl Refusal {
    /// Whether the operator is to give up a takeover that has begun.
    #[must_use]
    pub fn abandons_takeover(&self) -> bool {
        matches!(self, Self::SiteIsBack(_) | Self::Newer(..))
    }
}
