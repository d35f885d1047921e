//! The output of `settings` in the simple, table and JSON formats.

use super::{Change, Changes, Listing, Setting};
use crate::member_responses::{MemberResponse, Row, print};
use crate::printer::Format;

const NEEDS_RESTART: &str = "(needs a restart)";

pub(super) fn listings(responses: &[MemberResponse<Listing>], format: Format) -> String {
    let mut rows = Vec::new();
    for MemberResponse { endpoint, body } in responses {
        for Setting { name, value } in &body.settings {
            rows.push(Row::new(endpoint, format!("{name}={value}"), &[name, value]));
        }
        for name in &body.need_restart {
            let line = format!("{name} {NEEDS_RESTART}");
            rows.push(Row::new(endpoint, line, &[name, NEEDS_RESTART]));
        }
    }
    print(responses, &["endpoint", "name", "value"], &rows, format)
}

pub(super) fn changes(responses: &[MemberResponse<Changes>], format: Format) -> String {
    let mut rows = Vec::new();
    for MemberResponse { endpoint, body } in responses {
        for Change { name, from, to } in &body.changed {
            let line = format!("{name} changed from \"{from}\" to \"{to}\"");
            rows.push(Row::new(endpoint, line, &[name, from, to]));
        }
        if body.changed.is_empty() {
            let line = "nothing changed".to_owned();
            rows.push(Row::new(endpoint, line, &["(nothing changed)", "", ""]));
        }
        for name in &body.need_restart {
            let line = format!("{name} differs in the configuration file, but needs a restart");
            rows.push(Row::new(endpoint, line, &[name, "", NEEDS_RESTART]));
        }
        for warning in &body.warnings {
            rows.push(Row::new(
                endpoint,
                format!("warning: {warning}"),
                &["(warning)", "", warning],
            ));
        }
        for key in &body.unknown_keys {
            let line = format!("{key} is an unknown key in the configuration file, and is ignored");
            rows.push(Row::new(endpoint, line, &[key, "", "(unknown key)"]));
        }
    }
    print(responses, &["endpoint", "name", "from", "to"], &rows, format)
}
