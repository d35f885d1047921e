//! The command `endpoint self-heal`, which shows each member's `/debug/self-heal`. Upstream etcdctl
//! does not have this command.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::debug_endpoint::DebugEndpoint;
use crate::exit::{ERROR, Exit};
use crate::member_responses::{MemberResponse, Row, print, query_each};
use crate::output;
use crate::printable::escape;
use crate::printer::Format;
use crate::session::Session;

const DEBUG_ENDPOINT: DebugEndpoint = DebugEndpoint {
    path: "/debug/self-heal",
    bytes_max: 256 << 10,
    alternative: "such a member reports no audits; `etcdctl endpoint status` shows its alarms",
};

const HEADER: [&str; 9] = [
    "endpoint",
    "id",
    "mode",
    "last audit",
    "revision",
    "verdict",
    "replacements",
    "last replaced id",
    "alarm",
];

/// A member's response.
#[derive(Debug, Deserialize, Serialize)]
struct Report {
    member_id: String,
    mode: String,
    alarm: Option<String>,
    #[serde(rename = "last_audit")]
    last_hash_check: Option<HashCheck>,
    #[serde(rename = "audits")]
    hash_check_counts: BTreeMap<String, u64>,
    repairs: Repairs,
    replacements: u64,
    last_replacement: Option<Replacement>,
}

/// A comparison of the members' KV hashes. The output calls it an audit.
#[derive(Debug, Deserialize, Serialize)]
struct HashCheck {
    time: String,
    revision: i64,
    #[serde(rename = "verdict")]
    result: String,
}

#[derive(Debug, Deserialize, Serialize)]
struct Repairs {
    pages: u64,
    databases: u64,
}

#[derive(Debug, Deserialize, Serialize)]
struct Replacement {
    old_id: String,
    new_id: String,
    reason: String,
    verified_at: Option<String>,
}

pub(crate) fn run(session: &mut Session) -> Result<(), Exit> {
    super::endpoint::configure(session)?;
    let (responses, result) = query_each::<Report>(session, &DEBUG_ENDPOINT, None)?;
    let format = session.printer.format;
    let rows: Vec<Row<'_>> = responses.iter().map(row).collect();
    output::stdout(print(&responses, &HEADER, &rows, format).as_bytes());
    for MemberResponse { endpoint, body: report } in &responses {
        // An alarm has advice, which is too long for a cell or for the end of a line.
        if let Some(alarm) = &report.alarm
            && !matches!(format, Format::Json)
        {
            output::line(&escape(&format!("{endpoint}: ALARM: {alarm}")));
        }
    }
    result?;
    match responses.iter().filter(|response| response.body.alarm.is_some()).count() {
        0 => Ok(()),
        1 => Err(Exit::new(ERROR, "a member needs an operator")),
        count => Err(Exit::new(ERROR, format!("{count} members need an operator"))),
    }
}

fn row(MemberResponse { endpoint, body: report }: &MemberResponse<Report>) -> Row<'_> {
    let hash_check_field =
        |field: fn(&HashCheck) -> String| report.last_hash_check.as_ref().map(field);
    let cells = [
        Some(report.member_id.clone()),
        Some(report.mode.clone()),
        hash_check_field(|check| check.time.clone()),
        hash_check_field(|check| check.revision.to_string()),
        hash_check_field(|check| check.result.clone()),
        Some(report.replacements.to_string()),
        report.last_replacement.as_ref().map(|replacement| replacement.old_id.clone()),
        Some(report.alarm.is_some().to_string()),
    ];
    Row { endpoint, line: line(report), cells: cells.map(Option::unwrap_or_default).into() }
}

fn line(report: &Report) -> String {
    let Report { member_id, mode, replacements, .. } = report;
    if mode == "off" {
        return format!("{member_id}, self-heal off (see --self-heal and --self-heal-dry-run)");
    }
    let hash_check = match &report.last_hash_check {
        Some(HashCheck { time, revision, result }) => {
            format!("last audit {result} at {time} (revision {revision})")
        }
        None => "no audit yet".to_owned(),
    };
    let last_replacement = report.last_replacement.as_ref().map(|replacement| {
        let Replacement { old_id, new_id, reason, verified_at } = replacement;
        let verified = match verified_at {
            Some(time) => format!("verified at {time}"),
            None => "not verified yet".to_owned(),
        };
        format!(" (last: {old_id} by {new_id}, {verified}: {reason})")
    });
    let last_replacement = last_replacement.unwrap_or_default();
    let repairs = match report.repairs {
        Repairs { pages: 0, databases: 0 } => String::new(),
        Repairs { pages, databases } => {
            format!(", mended pages: {pages}, copied databases: {databases}")
        }
    };
    format!(
        "{member_id}, self-heal {mode}, {hash_check}{repairs}, replacements: {replacements}{last_replacement}"
    )
}
