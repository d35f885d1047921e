//! Explains why writes fail with "database space exceeded": because of a database, a disk or a
//! prefix, and on which member.

use std::collections::BTreeSet;

use client::Client;
use client::maintenance::StatusResponse;
use futures_util::future::{join, join_all};
use metrics::Readings;
use metrics::quotas::Quotas;

use crate::gather;
use crate::state::{Identity, parse_alarm};
use crate::text::{prefix_usage, size};
use crate::thresholds::QUOTA_CRITICAL_PERCENT;

/// The maximum number of members, and of prefixes per member, that are reported.
const REPORTED_MAX: usize = 7;

/// Whether a member's database and its disk are full.
pub(crate) struct SpaceStatus {
    quota: i64,
    /// The free bytes of the disk, if the member reports them.
    pub(crate) free: Option<i64>,
    is_at_quota: bool,
    pub(crate) is_disk_full: bool,
}

impl SpaceStatus {
    pub(crate) fn of(status: &StatusResponse, metrics: Option<&Readings>) -> Self {
        let number = |name: &str| metrics?.number(name);
        let quota = match status.db_size_quota {
            0 => number("etcd_server_quota_backend_bytes").unwrap_or(0),
            quota => quota,
        };
        let is_at_quota =
            quota > 0 && status.db_size.saturating_mul(100) / quota >= QUOTA_CRITICAL_PERCENT;
        let free = number("etcd_server_auto_free_disk_available_bytes");
        let is_disk_full = number("etcd_server_auto_free_disk_full") == Some(1);
        Self { quota, free, is_at_quota, is_disk_full }
    }
}

/// Explains why the member `name` has the NOSPACE alarm. `status` and `metrics` are that member's
/// own, if it has responded.
#[must_use]
pub fn alarm_cause(
    name: &str,
    status: Option<&StatusResponse>,
    metrics: Option<&Readings>,
) -> String {
    let Some(status) = status else {
        return format!("NOSPACE is raised for {name}, which could not be asked for the cause");
    };
    let SpaceStatus { quota, free, is_at_quota, is_disk_full } = SpaceStatus::of(status, metrics);
    let sizes = if quota > 0 {
        format!("{} of {}", size(status.db_size), size(quota))
    } else {
        size(status.db_size)
    };
    let quota_cause = format!("the database of {name} has reached its quota ({sizes})");
    let disk_cause = format!("the disk of {name} is full ({} free)", size(free.unwrap_or(0)));
    match (is_at_quota, is_disk_full) {
        (true, true) => format!("{quota_cause}, and {disk_cause}"),
        (true, false) => quota_cause,
        (false, true) => disk_cause,
        (false, false) => {
            format!("the database of {name} now has {sizes}, but its alarm is not disarmed")
        }
    }
}

/// Names the prefixes whose quotas reject writes at the member `name`.
fn prefix_causes(name: &str, metrics: &Readings) -> Vec<String> {
    let mut prefixes = Quotas::read(metrics.samples()).unwrap_or_default().prefixes;
    prefixes.retain(|quota| quota.enforced && quota.refused > 0);
    // A prefix below its limits can reject a large transaction, but more likely it was full
    // earlier.
    if prefixes.iter().any(|quota| quota.percent() >= 100) {
        prefixes.retain(|quota| quota.percent() >= 100);
    }
    let describe = |quota| {
        format!("{name} has refused writes for the quota of the prefix {}", prefix_usage(quota))
    };
    prefixes.iter().take(REPORTED_MAX).map(describe).collect()
}

/// A member's responses at a URL. The metrics need no authentication, so a user may get them
/// without the status.
struct MemberSpace {
    url: String,
    status: Option<StatusResponse>,
    metrics: Option<Readings>,
}

impl MemberSpace {
    async fn fetch(client: &Client, url: String) -> Self {
        let (status, metrics) =
            Box::pin(join(client.status(&url), gather::metrics(client, &url))).await;
        Self { url, status: status.ok(), metrics: metrics.ok() }
    }

    fn id(&self) -> Option<u64> {
        Some(Identity::of(self.status.as_ref()?).member_id)
    }
}

/// Queries the members to find out why the endpoints of `client` reject writes for lack of space,
/// and returns a clause for each cause. Prefixes are named only if there is no alarm, which stops
/// all writes. Each RPC has the client's timeout.
pub async fn no_space_causes(client: &Client) -> Vec<String> {
    let fetching =
        join_all(client.endpoints().into_iter().map(|url| MemberSpace::fetch(client, url)));
    let (mut responses, list) = Box::pin(join(fetching, client.member_list_serializable())).await;
    let members = list.map(|list| list.members).unwrap_or_default();
    let member = |id: u64| members.iter().find(|member| member.id == id);
    let name = |id: u64| match member(id) {
        Some(member) if !member.name.is_empty() => member.name.clone(),
        _ => format!("{id:x}"),
    };
    let mut alarmed_ids = BTreeSet::new();
    for status in responses.iter().filter_map(|response| response.status.as_ref()) {
        for error in &status.errors {
            if let Some(("NOSPACE", id)) = parse_alarm(error) {
                alarmed_ids.insert(id);
            }
        }
    }
    let mut causes = Vec::new();
    if alarmed_ids.is_empty() {
        for response in &responses {
            let Some(metrics) = &response.metrics else { continue };
            let name = response.id().map_or_else(|| response.url.clone(), name);
            causes.extend(prefix_causes(&name, metrics));
        }
    }
    for id in alarmed_ids.into_iter().take(REPORTED_MAX) {
        if responses.iter().all(|response| response.id() != Some(id))
            && let Some(url) =
                member(id).and_then(|member| client.urls_of(member).into_iter().next())
        {
            responses.push(MemberSpace::fetch(client, url).await);
        }
        let alarmed_member = responses.iter().find(|response| response.id() == Some(id));
        let status = alarmed_member.and_then(|response| response.status.as_ref());
        causes.push(alarm_cause(
            &name(id),
            status,
            alarmed_member.and_then(|response| response.metrics.as_ref()),
        ));
    }
    causes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_alarm_is_traced_to_the_database_or_the_disk() {
        let flag = |value| format!("etcd_server_auto_free_disk_full {value}\n");
        for (db_size, metrics_text, is_database, is_disk) in [
            (100, String::new(), true, false),
            (100, flag(0), true, false),
            (100, flag(1), true, true),
            (10, flag(1), false, true),
            (10, flag(0), false, false),
        ] {
            let status = StatusResponse { db_size, db_size_quota: 100, ..Default::default() };
            let text = alarm_cause("m2", Some(&status), Some(&Readings::parse(&metrics_text)));
            assert_eq!(text.contains("the database of m2 has reached"), is_database, "{text}");
            assert_eq!(text.contains("the disk of m2 is full"), is_disk, "{text}");
        }
    }
}
