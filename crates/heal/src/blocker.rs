//! Why a member is not repaired or replaced. Each message says what the operator can do. Its
//! commands have placeholders, unless `describe` is given the member's own values.

use cluster::{ProposalError, Version, learner_limit};
use shell::MemberWords;

/// Why a member has to wait, or keeps running with corrupted data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Blocker {
    /// It is unknown whether the member has run before.
    #[error(
        "this member has no data, and cannot tell a first start from an emptied disk until all other members answer, or a \
         quorum of them. Start the other members, and check that --initial-cluster has their peer URLs. To found a cluster \
         without some of them, start once without --self-heal"
    )]
    Unanswered,
    /// Only members that the flags do not name respond, and their cluster may be fenced by a
    /// failover.
    #[error(
        "this member has no data, and none of the members in its --initial-cluster answers. Other members call it, but it cannot \
         tell whether their cluster is its own. Start the named members. If they were replaced, or the cluster has moved, name the \
         current members in --initial-cluster"
    )]
    OnlyStrangers,
    /// Another member was restored, and this one may not copy its data yet.
    #[error(
        "this member has no data, and another member was restored from a backup. It copies that data once all members of the \
         restored cluster and of its own --initial-cluster answer, and none runs on older data. Start the missing ones, and stop \
         old members and standbys. Give this member the --initial-cluster of the restore, or restore the same backup on it"
    )]
    BesideRestored,
    /// The other members cannot commit the replacement.
    #[error(
        "this member has lost its data, and the other members have no quorum without it. Check that the volumes of its \
         data directory and --wal-dir are mounted, and start the members that still have their data. \
         If half of the voters or more have lost theirs, restore a backup with `etcdutl snapshot restore`, or restart \
         the most recent survivor with --force-new-cluster, which may lose the last writes; then add the other members again \
         with `etcdctl member add` and empty data directories"
    )]
    NoQuorum,
    /// No member has the records of a corrupted page, and no quorum can confirm a copy.
    #[error("{}", no_source(&MemberWords::default()))]
    NoSource,
    /// No copy of a database has been confirmed.
    #[error(
        "this member needs a copy of another member's database, and has got none that a majority confirms. Check that its disk \
         has room for a second database, and see what the other members log"
    )]
    NoCopy,
    /// The member was restored, and the others were not.
    #[error(
        "this member was restored from a backup, and other members run on other data. It keeps the backup. To go back to the \
         backup, stop all members, and then restore each. To take the others' data, stop this member, move its data directory \
         away, and start it again"
    )]
    Restored,
    /// The cluster that the member wants to join cannot commit its addition.
    #[error(
        "this member waits to join, but the cluster has no quorum. Start its other members. If some of them are gone for good, \
         see what the remaining ones log"
    )]
    NoQuorumToJoin,
    /// Too few healthy voters would be left.
    #[error("{}", needed(&MemberWords::default()))]
    Needed,
    /// The cluster is at its learner limit.
    #[error(transparent)]
    NoRoom(LearnerLimit),
    /// The other members do not dial this process.
    #[error(
        "the other members do not reach this process at the member's peer URL, so the member may be running elsewhere. If this \
         is a copy of its configuration, stop it. Otherwise check --listen-peer-urls and the network"
    )]
    NotCalled,
    /// The member is not listed, and the others have yet to say why.
    #[error(
        "the cluster does not list this member; asking whether it has removed itself to be replaced"
    )]
    Unlisted,
    /// The member has not yet queried all peers that it has discovered.
    #[error("asking further members whether they are in the same cluster")]
    Unasked,
    /// The member does not know its cluster, and the responses show several.
    #[error(
        "this member has no data, and its peers are in two clusters, as after a takeover or a restore. It joins neither. If the \
         whole cluster is to return to a snapshot, stop the members that still have the old data. Otherwise correct \
         --initial-cluster so that it names only members of the right cluster. If that cluster still lists members that have \
         left for the other, remove them with `etcdctl member remove`"
    )]
    TwoClusters,
    /// A failover has fenced the cluster that responds.
    #[error("{}", taken_over(&MemberWords::default()))]
    TakenOver,
    /// A member that may have failed over together with this one does not respond.
    #[error(
        "this member has no data, and cannot tell whether it has taken over together with the members that do not answer. Start \
         them, or remove them with `etcdctl member remove` if they are gone for good. If there was a takeover, correct \
         --initial-cluster so that it names only members of the new cluster"
    )]
    SilentPartner,
    /// Replacements have followed each other closely.
    #[error("pausing before another replacement; check this member's disk and the leader's")]
    Pause,
    /// The member holds changes that the others have never had.
    #[error(
        "this member has data that the other members lack: it is ahead of them, or of another origin. It keeps that data. Beside \
         members of etcd, which cannot show their history, a wrong hash looks the same. Check \
         whether the others run on empty, restored or outdated volumes, and give them their data back. If this member has the \
         right data and they cannot get it, stop them, and restart this one with --force-new-cluster. If they have the right \
         data and a quorum without this member, stop it, move its data directory away, and start it again"
    )]
    OtherHistory,
    /// The member's data has proved correct, although a majority has different data.
    #[error(
        "a majority of the voters has other data, but this member's data is as the log gives it or as an audit has confirmed it. \
         It keeps that data. The others may have the same damage: compare them with a backup. If they are wrong, stop them, and \
         restart this member with --force-new-cluster. If they are right, stop this member, move its data directory away, and \
         start it again"
    )]
    MajorityInDoubt,
    /// Nothing proves that the others have all that the member holds.
    #[error("{}", unproven(&MemberWords::default()))]
    Unproven,
}

/// Why a cluster accepts no more learners.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LearnerLimit {
    /// The cluster has as many learners as the flag permits.
    #[error(
        "this member has to join as a learner, but the cluster has as many as --max-learners permits. Standbys count, \
         too. Unless another member is healing or joining, promote or remove a learner, or raise that flag on all members"
    )]
    Flag,
    /// The cluster has the only learner that its version permits.
    #[error(
        "this member has to join as a learner, but the cluster has a learner or a standby, and its version 3.5 permits only one, \
         whatever --max-learners says. Unless another member is healing or joining, remove that learner until this member has \
         joined. The version rises once no member runs etcd 3.5 or has --max-cluster-version=3.5"
    )]
    Version,
    /// The member with this ID may reject a further learner.
    #[error(
        "this member has to join as a further learner, and cannot tell whether the member {0:x} accepts one: that member runs etcd, \
         does not answer, or has a lower --max-learners. Start it if it is down. Beside etcd, remove this member if it is listed, \
         add it through a member of etcd, and start it without data"
    )]
    InDoubt(u64),
}

impl LearnerLimit {
    /// The limit that has caused `error` in a cluster of this version.
    pub(crate) fn behind(error: ProposalError, version: Option<Version>) -> Self {
        match error {
            ProposalError::NoRoomAt(id) => Self::InDoubt(id),
            _ if learner_limit(version, usize::MAX) == 1 => Self::Version,
            _ => Self::Flag,
        }
    }
}

/// Why a member cannot be healed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HealRejection {
    /// It is not a member.
    #[error("{}", not_listed(&MemberWords::default()))]
    NotListed,
    /// It was removed, and its incarnation has not changed since.
    #[error(
        "this member was removed from the cluster, and stays out. To let it join again, move its data directory away, or start \
         it with another --join-incarnation; in the Helm chart, delete its pod"
    )]
    Removed,
    /// Its URLs are [barred](cluster::Cluster::is_barred).
    #[error("{}", barred(&MemberWords::default()))]
    Barred,
    /// It would join under the name of a member with these other URLs.
    #[error("{}", name_taken(.0, &MemberWords::default()))]
    NameTaken(Vec<String>),
    /// It would join the cluster at this URL, whose initial members do not show its token.
    #[error(
        "the cluster at {0} does not seem to have this member's --initial-cluster-token, so it may be another one. Check \
         --initial-cluster. If it is the right cluster, leave out --initial-cluster-token"
    )]
    OtherToken(String),
    /// Its URLs belong to a member with this other name.
    #[error(
        "these peer URLs belong to the member {0:?}. Correct --name or --initial-advertise-peer-urls"
    )]
    OtherName(String),
    /// Another process runs as a member at this URL.
    #[error(
        "a running member answers at this member's peer URL {0}. If this configuration is a copy, give it a --name and \
         --initial-advertise-peer-urls of its own, and add it with `etcdctl member add`"
    )]
    Running(String),
    /// Its WAL is missing, and may be intact in another directory. That of its last run is given if
    /// it is known.
    #[error(
        "this member's WAL is missing, but may be intact in {}. Start it with the --wal-dir of its last run, or without one if it \
         had none. If the WAL is lost for good, move the data directory away, and start the member again",
        .0.as_deref().unwrap_or("another directory")
    )]
    WalElsewhere(Option<String>),
    /// There is no member to get the data from.
    #[error("{}", alone(&MemberWords::default()))]
    Alone,
}

impl Blocker {
    /// The message, with the commands for this member.
    #[must_use]
    pub fn describe(&self, words: &MemberWords) -> String {
        match self {
            Self::NoSource => no_source(words),
            Self::Needed => needed(words),
            Self::TakenOver => taken_over(words),
            Self::Unproven => unproven(words),
            _ => self.to_string(),
        }
    }
}

fn no_source(MemberWords { dir_args, .. }: &MemberWords) -> String {
    format!(
        "this member's database is damaged, no member that answers can mend it, and the others have no quorum without it. Start \
         the other members. If they are damaged, too, stop this one and run `etcdutl backup repair STORE --data-dir {dir_args}`; without a backup, \
         `etcdutl verify {dir_args}` says what is lost and how to go on"
    )
}

fn needed(MemberWords { dir_args, .. }: &MemberWords) -> String {
    format!(
        "the quorum needs this member, so it keeps running. Start or repair the other voters; it gets their data as soon as they \
         have a quorum with sound data. Save a backup from a sound member meanwhile. If all members are damaged, move no data \
         away: stop one of them, and run `etcdutl backup repair STORE --data-dir {dir_args}`"
    )
}

fn taken_over(MemberWords { peer_urls, name, .. }: &MemberWords) -> String {
    format!(
        "a takeover has left the cluster that this member has reached, so it does not go back there. Empty its data directory, \
         and correct --initial-cluster so that it names only members of the new cluster; if it was left out, add it there \
         with `etcdctl member add --peer-urls={peer_urls} -- {name}`. If the takeover was a drill, stop the new cluster, remove its members from the old one, and \
         add them again"
    )
}

fn unproven(MemberWords { dir_args, .. }: &MemberWords) -> String {
    format!(
        "this member cannot prove that the other members have all of its data, so it keeps that data. If they are damaged, \
         too, move nothing away: stop this member, and run `etcdutl backup repair STORE --data-dir {dir_args}`. If they are sound, have the right data and a quorum without this member, \
         stop it, move its data directory away, and start it again"
    )
}

impl HealRejection {
    /// The message, with the commands for this member.
    #[must_use]
    pub fn describe(&self, words: &MemberWords) -> String {
        match self {
            Self::NotListed => not_listed(words),
            Self::Barred => barred(words),
            Self::NameTaken(other_urls) => name_taken(other_urls, words),
            Self::Alone => alone(words),
            _ => self.to_string(),
        }
    }
}

fn not_listed(MemberWords { peer_urls, name, .. }: &MemberWords) -> String {
    format!(
        "the cluster has no member with these peer URLs: it was removed, or never added. To add it, run `etcdctl member add --peer-urls={peer_urls} -- {name}`, \
         and start it with an empty data directory and --initial-cluster-state=existing. With --join, an empty member that \
         --initial-cluster names adds itself"
    )
}

fn barred(MemberWords { peer_urls, name, .. }: &MemberWords) -> String {
    format!(
        "a move or a takeover has removed this member for good, so it does not add itself. To bring it back, run \
         `etcdctl member add --peer-urls={peer_urls} -- {name}`, and start it with an empty data directory and the flags that are printed"
    )
}

fn name_taken(other_urls: &[String], MemberWords { peer_urls, .. }: &MemberWords) -> String {
    format!(
        "the cluster already has a member of this name, at {other_urls:?}. Correct --name or --initial-advertise-peer-urls, or give \
         that member its new URLs with `etcdctl member update ITS-ID --peer-urls={peer_urls}`"
    )
}

fn alone(MemberWords { dir_args, .. }: &MemberWords) -> String {
    format!(
        "this member has lost data, and knows no other member. Name the others in --initial-cluster, repair it with \
         `etcdutl backup repair STORE --data-dir {dir_args}`, or restore a backup with `etcdutl snapshot restore`"
    )
}
