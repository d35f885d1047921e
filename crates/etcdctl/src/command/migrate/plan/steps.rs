//! The order of the replacements, and the instruction for the next one.

use std::fmt;

use client::cluster::Member;
use cluster::Version;
use cluster::releases::oldest_safe;
use serde::{Serialize, Serializer};

use crate::command::migrate::members::{OLDEST_SUPPORTED_RELEASE, display_name};

/// The cluster version of a quorate cluster unless it is pinned.
pub(super) const MAX_CLUSTER_VERSION: Version = Version::STORAGE_MAX;

/// What the members should run in the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Goal {
    /// quorate, with the cluster version pinned.
    Migrate,
    /// quorate, with the cluster version unpinned.
    Finalize,
    /// This patch release of etcd.
    Rollback(Version),
}

/// What a member runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Server {
    Etcd { release: String },
    Quorate { max_cluster_version: Option<Version> },
    Unknown,
}

/// In the order of replacement. A learner does not affect the quorum, and with the leader last the
/// leadership moves only once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum RaftRole {
    Learner,
    Follower,
    Leader,
}

/// The replacement of one member.
#[derive(Debug, Serialize)]
pub(super) struct Step {
    pub(super) name: String,
    pub(super) id: String,
    pub(super) role: RaftRole,
    pub(super) server: Server,
    /// The version in its status; `None` if it does not respond.
    #[serde(skip)]
    pub(super) release: Option<String>,
    pub(super) done: bool,
}

/// A member, and the server that it runs.
pub(super) struct MemberServer<'a> {
    pub(super) member: &'a Member,
    pub(super) server: Server,
    /// The version in its status; `None` if it does not respond.
    pub(super) release: Option<String>,
}

/// Orders the members: those that are done come first.
pub(super) fn order(servers: Vec<MemberServer<'_>>, leader: Option<u64>, goal: Goal) -> Vec<Step> {
    let step = |MemberServer { member, server, release }| {
        let role = match member.is_learner {
            true => RaftRole::Learner,
            false if Some(member.id) == leader => RaftRole::Leader,
            false => RaftRole::Follower,
        };
        let done = match (goal, &server) {
            (Goal::Migrate, Server::Quorate { .. }) | (Goal::Rollback(_), Server::Etcd { .. }) => {
                true
            }
            (Goal::Finalize, Server::Quorate { max_cluster_version }) => {
                max_cluster_version.is_none_or(|version| version >= MAX_CLUSTER_VERSION)
            }
            _ => false,
        };
        Step {
            name: display_name(member),
            id: format!("{:x}", member.id),
            role,
            server,
            release,
            done,
        }
    };
    let mut steps: Vec<Step> = servers.into_iter().map(step).collect();
    steps.sort_by_key(|step| (!step.done, step.role, step.name.clone()));
    steps
}

/// What to do in a healthy cluster of this version.
pub(super) fn advice(steps: &[Step], next: Option<&Step>, version: Version, goal: Goal) -> String {
    let version_text = version.major_minor();
    let Some(next) = next else {
        return match goal {
            Goal::Rollback(_) => "Done: all members run etcd.".to_owned(),
            Goal::Migrate if version < MAX_CLUSTER_VERSION => format!(
                "Done: all members run quorate, and the way back to etcd {version_text} is open. `etcdctl migrate plan --close` plans its end."
            ),
            Goal::Migrate | Goal::Finalize if version >= MAX_CLUSTER_VERSION => format!(
                "Done: all members run quorate. The cluster has version {version_text}, on which no older etcd starts."
            ),
            Goal::Migrate | Goal::Finalize => "Done: all members run quorate.".to_owned(),
        };
    };
    let replacement_binary = match goal {
        Goal::Rollback(release) if release == oldest_safe(release) => {
            format!("etcd {release} or a later patch release with the flags that it had before")
        }
        Goal::Rollback(release) => format!("etcd {release} with the flags that it had before"),
        Goal::Finalize => "quorate without --max-cluster-version".to_owned(),
        Goal::Migrate if version < MAX_CLUSTER_VERSION => {
            format!("quorate with the same flags and --max-cluster-version={version_text}")
        }
        Goal::Migrate => "quorate with the same flags".to_owned(),
    };
    let mut text = format!(
        "Next: stop {} with SIGTERM, and on its data directory start {replacement_binary}. Then run this command again.",
        next.name
    );
    if version < MAX_CLUSTER_VERSION
        && !matches!(goal, Goal::Rollback(_))
        && matches!(next.server, Server::Etcd { .. })
    {
        text += " Before you stop it, check its flags with `etcdctl doctor config`.";
    }
    if let Goal::Rollback(release) = goal {
        text += &learner_advice(steps, release);
    }
    if next.role != RaftRole::Learner
        && steps.iter().filter(|step| step.role != RaftRole::Learner).count() < 3
    {
        text += " With fewer than three voters, the cluster does not serve meanwhile.";
    }
    if goal == Goal::Finalize
        && version < MAX_CLUSTER_VERSION
        && steps.iter().filter(|step| !step.done).count() == 1
    {
        text += &format!(" This step closes the way back to etcd {version_text}.");
    }
    text
}

/// The sentences that a rollback to `release` needs if the cluster has learners.
fn learner_advice(steps: &[Step], release: Version) -> String {
    let learners = || steps.iter().filter(|step| step.role == RaftRole::Learner);
    let count = learners().count();
    let mut text = String::new();
    // etcd 3.5 has no such flag, and checks its limit only when a learner is added.
    if count > 1 && release.cluster() > OLDEST_SUPPORTED_RELEASE {
        text += &format!(
            " etcd starts in a cluster with {count} learners only with --max-learners={count} or more, so keep the value that the member has now."
        );
    }
    let pending = learners().filter(|step| !step.done);
    let names: Vec<&str> = pending.map(|step| step.name.as_str()).collect();
    if !names.is_empty() {
        text += &format!(
            " etcd has no standbys: as its learners, {} will refuse writes, watches and linearizable reads, and cannot take over. First move their clients and any backup process to the voters, and leave out --standby.",
            names.join(", ")
        );
    }
    text
}

impl RaftRole {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Learner => "learner",
            Self::Follower => "follower",
            Self::Leader => "leader",
        }
    }
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Etcd { release } => write!(f, "etcd {release}"),
            Self::Quorate { max_cluster_version: None, .. } => f.write_str("quorate"),
            Self::Quorate { max_cluster_version: Some(version), .. } => {
                write!(f, "quorate, holds {}", version.major_minor())
            }
            Self::Unknown => f.write_str("unknown"),
        }
    }
}

impl Serialize for Server {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn running(members: &[Member], server: impl Fn(&Member) -> Server) -> Vec<MemberServer<'_>> {
        let with_server = |member| MemberServer { member, server: server(member), release: None };
        members.iter().map(with_server).collect()
    }

    #[test]
    fn learners_go_first_and_the_leader_last() {
        let old = Version::new(3, 5, 0);
        let member = |id: u64, name: &str| Member {
            id,
            name: name.to_owned(),
            is_learner: id == 4,
            ..Member::default()
        };
        let members = [member(1, "a"), member(2, "b"), member(3, "c"), member(4, "d")];
        let names = |goal| {
            let server = |member: &Member| match member.id {
                3 => Server::Quorate { max_cluster_version: Some(old) },
                _ => Server::Etcd { release: "3.5.1".to_owned() },
            };
            let steps = order(running(&members, server), Some(1), goal);
            steps.into_iter().filter(|step| !step.done).map(|step| step.name).collect::<String>()
        };
        assert_eq!(names(Goal::Migrate), "dba");
        assert_eq!(names(Goal::Finalize), "dbca");
        assert_eq!(names(Goal::Rollback(old)), "c");
    }

    #[test]
    fn each_rollback_step_says_what_the_learners_need() {
        // The members 0 and 1 are learners, if the cluster has them. Those below `done` run etcd.
        let advise = |first: u64, done: u64, minor| {
            let version = Version::new(3, minor, 0);
            let member = |id| Member { id, is_learner: id < 2, ..Member::default() };
            let members: Vec<Member> = (first..3).map(member).collect();
            let server = |member: &Member| match member.id < done {
                true => Server::Etcd { release: version.to_string() },
                false => Server::Quorate { max_cluster_version: Some(version) },
            };
            let goal = Goal::Rollback(version);
            let steps = order(running(&members, server), None, goal);
            let text = advice(&steps, steps.iter().find(|step| !step.done), version, goal);
            ["--max-learners=", "--standby"].map(|flag| text.contains(flag))
        };
        assert_eq!(advise(0, 0, 6), [true, true]);
        assert_eq!(advise(0, 2, 7), [true, false]);
        assert_eq!(advise(0, 0, 5), [false, true]);
        assert_eq!(advise(1, 0, 6), [false, true]);
        assert_eq!(advise(2, 0, 6), [false, false]);
    }
}
