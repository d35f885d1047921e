//! `/debug/self-heal`: this member's last hash check, its alarm, its repairs and its replacements.

use std::collections::BTreeMap;
use std::time::Duration;

use audit::Verdict;
use cluster::hex;
use heal::Repairs;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde::Serialize;

use super::{HttpResponse, Shared, admin};
use crate::State;

/// The response. IDs are hexadecimal strings, because many readers of JSON round numbers of 64
/// bits.
#[derive(Serialize)]
struct Report {
    member_id: String,
    mode: &'static str,
    alarm: Option<String>,
    last_audit: Option<HashCheckReport>,
    audits: BTreeMap<&'static str, u64>,
    repairs: Repairs,
    replacements: u64,
    last_replacement: Option<ReplacementReport>,
}

#[derive(Serialize)]
struct HashCheckReport {
    time: String,
    revision: i64,
    verdict: &'static str,
}

#[derive(Serialize)]
struct ReplacementReport {
    old_id: String,
    new_id: String,
    reason: String,
    verified_at: Option<String>,
}

// DIFF(etcd): etcd has no such endpoint.
pub(super) fn handle(shared: &Shared) -> HttpResponse {
    admin::json_response(&report(&shared.state))
}

fn report(state: &State) -> Report {
    let status = state.self_heal();
    let mode = match &status {
        None => "off",
        Some(status) if status.is_dry_run => "dry-run",
        Some(_) => "on",
    };
    let status = status.unwrap_or_default();
    let count = |result: Verdict| status.audits.get(&result).copied().unwrap_or(0);
    Report {
        member_id: hex(state.member_id),
        mode,
        audits: Verdict::ALL.map(|result| (result.name(), count(result))).into(),
        alarm: status.alarm,
        last_audit: status.last_audit.map(|hash_check| HashCheckReport {
            time: time_text(hash_check.time),
            revision: hash_check.revision,
            verdict: hash_check.verdict.name(),
        }),
        repairs: status.repairs,
        replacements: status.replacements,
        last_replacement: status.last_replacement.map(|replacement| ReplacementReport {
            old_id: hex(replacement.old_id),
            new_id: hex(replacement.new_id),
            reason: replacement.reason,
            verified_at: replacement.verified_at.map(time_text),
        }),
    }
}

/// A time since the Unix epoch in RFC 3339. It may come from a corrupted journal, so any value is
/// accepted.
fn time_text(time: Duration) -> String {
    let time = Timestamp::UNIX_EPOCH.checked_add(time).unwrap_or(Timestamp::MAX);
    gotext::rfc3339(time, &TimeZone::UTC)
}
