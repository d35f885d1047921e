//! The table format, and the rows that the simple format prints separated by commas.

use api::etcdserverpb as pb;
use gotext::size;

use crate::command_output::{CommandOutput, Health};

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
pub(super) fn print(output: &CommandOutput<'_>) -> Option<Vec<u8>> {
    let (header, rows) = match output {
        CommandOutput::MemberList(list) => (MEMBERS, members(list)),
        CommandOutput::Health(list) => (HEALTH, health_rows(list)),
        CommandOutput::Status(list) => (STATUS, statuses(list)),
        CommandOutput::HashKv(list) => (HASHES, hashes(list)),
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

fn health_rows(list: &[Health]) -> Rows {
    let row = |health: &Health| {
        let Health { endpoint, healthy, took, error } = health;
        vec![endpoint.clone(), healthy.to_string(), took.clone(), error.clone()]
    };
    list.iter().map(row).collect()
}

pub(super) fn hashes(list: &[(String, pb::HashKvResponse)]) -> Rows {
    let row = |(endpoint, output): &(String, pb::HashKvResponse)| {
        vec![endpoint.clone(), output.hash.to_string(), output.hash_revision.to_string()]
    };
    list.iter().map(row).collect()
}

pub(super) fn statuses(list: &[(String, pb::StatusResponse)]) -> Rows {
    list.iter().map(|(endpoint, output)| status(endpoint, output)).collect()
}

fn status(endpoint: &str, response: &pb::StatusResponse) -> Vec<String> {
    let member_id = response.header.as_ref().map_or(0, |header| header.member_id);
    let downgrade = response.downgrade_info.clone().unwrap_or_default();
    // DIFF(etcd): upstream etcdctl divides by the size, and panics if a server reports 0.
    let percent_in_use = response.db_size_in_use.saturating_mul(100).checked_div(response.db_size);
    vec![
        endpoint.to_owned(),
        format!("{member_id:x}"),
        response.version.clone(),
        response.storage_version.clone(),
        size(response.db_size.cast_unsigned()),
        size(response.db_size_in_use.cast_unsigned()),
        format!("{}%", 100 - percent_in_use.unwrap_or(100)),
        size(response.db_size_quota.cast_unsigned()),
        (response.leader == member_id).to_string(),
        response.is_learner.to_string(),
        response.raft_term.to_string(),
        response.raft_index.to_string(),
        response.raft_applied_index.to_string(),
        response.errors.join(", "),
        downgrade.target_version,
        downgrade.enabled.to_string(),
    ]
}
