//! The table format, and the rows that the simple format prints separated by commas.

use api::etcdserverpb as pb;
use gotext::size;

use crate::answer::{Answer, Health};

pub(super) type Rows = Vec<Vec<String>>;

const MEMBERS: &[&str] = &["ID", "Status", "Name", "Peer Addrs", "Client Addrs", "Is Learner"];
const HEALTH: &[&str] = &["endpoint", "health", "took", "error"];
const HASHES: &[&str] = &["endpoint", "hash", "hash_revision"];
const STATUS: &[&str] = &[
    "endpoint",
    "ID",
    "version",
    "storage version",
    "db size",
    "in use",
    "percentage not in use",
    "quota",
    "is leader",
    "is learner",
    "raft term",
    "raft index",
    "raft applied index",
    "errors",
    "downgrade target version",
    "downgrade enabled",
];

/// Formats the response as a table; `None` if it is not a list.
pub(super) fn print(answer: &Answer<'_>) -> Option<Vec<u8>> {
    let (header, rows) = match answer {
        Answer::MemberList(list) => (MEMBERS, members(list)),
        Answer::Health(list) => (HEALTH, healths(list)),
        Answer::Status(list) => (STATUS, statuses(list)),
        Answer::HashKv(list) => (HASHES, hashes(list)),
        _ => return None,
    };
    Some(gotext::table(header, &rows).into_bytes())
}

pub(super) fn members(list: &pb::MemberListResponse) -> Rows {
    let row = |member: &pb::Member| {
        vec![
            format!("{:x}", member.id),
            if member.name.is_empty() { "unstarted" } else { "started" }.to_owned(),
            member.name.clone(),
            member.peer_urls.join(","),
            member.client_urls.join(","),
            member.is_learner.to_string(),
        ]
    };
    list.members.iter().map(row).collect()
}

fn healths(list: &[Health]) -> Rows {
    let row = |health: &Health| {
        let Health { endpoint, healthy, took, error } = health;
        vec![endpoint.clone(), healthy.to_string(), took.clone(), error.clone()]
    };
    list.iter().map(row).collect()
}

pub(super) fn hashes(list: &[(String, pb::HashKvResponse)]) -> Rows {
    let row = |(endpoint, answer): &(String, pb::HashKvResponse)| {
        vec![endpoint.clone(), answer.hash.to_string(), answer.hash_revision.to_string()]
    };
    list.iter().map(row).collect()
}

pub(super) fn statuses(list: &[(String, pb::StatusResponse)]) -> Rows {
    list.iter().map(|(endpoint, answer)| status(endpoint, answer)).collect()
}

fn status(endpoint: &str, answer: &pb::StatusResponse) -> Vec<String> {
    let member = answer.header.as_ref().map_or(0, |header| header.member_id);
    let downgrade = answer.downgrade_info.clone().unwrap_or_default();
    // DIFF(etcd): upstream etcdctl divides by the size, and panics if a server reports 0.
    let used = answer.db_size_in_use.saturating_mul(100).checked_div(answer.db_size);
    vec![
        endpoint.to_owned(),
        format!("{member:x}"),
        answer.version.clone(),
        answer.storage_version.clone(),
        size(answer.db_size.cast_unsigned()),
        size(answer.db_size_in_use.cast_unsigned()),
        format!("{}%", 100 - used.unwrap_or(100)),
        size(answer.db_size_quota.cast_unsigned()),
        (answer.leader == member).to_string(),
        answer.is_learner.to_string(),
        answer.raft_term.to_string(),
        answer.raft_index.to_string(),
        answer.raft_applied_index.to_string(),
        answer.errors.join(", "),
        downgrade.target_version,
        downgrade.enabled.to_string(),
    ]
}
