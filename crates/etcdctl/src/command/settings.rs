//! The command `settings`, which lists and changes the settings of running members through the HTTP
//! endpoint `/debug/settings`. Upstream etcdctl does not have this command.

mod view;

use std::collections::{BTreeMap, BTreeSet};

use cobra::Flag;
use gotext::quote;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::debug_endpoint::DebugEndpoint;
use crate::exit::{ERROR, Exit};
use crate::member_responses::query_each;
use crate::output;
use crate::printer::Format;
use crate::session::Session;

pub(crate) const LIST_FLAGS: &[Flag] =
    &[Flag::switch("all", "also list the names of the settings that need a restart")];

pub(crate) const CHANGE_FLAGS: &[Flag] = &[Flag::switch(
    "force",
    "accept a quota below the size of the database, which stops all writes",
)];

const DEBUG_ENDPOINT: DebugEndpoint = DebugEndpoint {
    path: "/debug/settings",
    // A change of the per-prefix quotas repeats all old and new rules.
    bytes_max: 4 << 20,
    alternative: "change its flags and restart it",
};

const SEE_LIST: &str = "`etcdctl settings list` shows the names";

const LASTS_UNTIL_RESTART: &str = "The change lasts until the member restarts. To keep it, also change the member's flags or configuration file.";

/// A member's response to GET.
#[derive(Debug, Deserialize, Serialize)]
struct Listing {
    settings: Vec<Setting>,
    /// The names of all other settings.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    need_restart: Vec<String>,
}

impl Listing {
    fn names(&self) -> impl Iterator<Item = &String> {
        self.settings.iter().map(|setting| &setting.name).chain(&self.need_restart)
    }
}

#[derive(Debug, Deserialize, Serialize)]
struct Setting {
    name: String,
    value: String,
}

/// A member's response to POST.
#[derive(Debug, Deserialize, Serialize)]
struct Changes {
    changed: Vec<Change>,
    /// The settings that differ in the configuration file, but were not applied.
    need_restart: Vec<String>,
    /// The keys of the configuration file that the member does not know.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    unknown_keys: Vec<String>,
    /// The likely typos in the values that the member has accepted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

#[derive(Debug, Deserialize, Serialize)]
struct Change {
    name: String,
    from: String,
    to: String,
}

pub(crate) fn list(session: &mut Session) -> Result<(), Exit> {
    session.expect_args(0, "settings list command accepts no arguments")?;
    session.configure(&[])?;
    let (mut responses, result) = query_each::<Listing>(session, &DEBUG_ENDPOINT, None)?;
    if !session.input.bool("all") {
        responses.iter_mut().for_each(|response| response.body.need_restart.clear());
    }
    output::stdout(view::listings(&responses, session.printer.format).as_bytes());
    result
}

pub(crate) fn get(session: &mut Session) -> Result<(), Exit> {
    let names: BTreeSet<String> = (0..session.args().len()).map(|at| session.arg(at)).collect();
    if names.is_empty() {
        return Err(Exit::arguments(format!("settings get command needs a NAME; {SEE_LIST}")));
    }
    session.configure(&[])?;
    let (mut responses, result) = query_each::<Listing>(session, &DEBUG_ENDPOINT, None)?;
    let is_known = |name: &&String| {
        responses.iter().any(|response| response.body.names().any(|other| other == *name))
    };
    if let Some(name) = names.iter().find(|name| !is_known(name)) {
        result?;
        let known_names = responses.iter().flat_map(|response| response.body.names());
        let suggestion =
            cobra::closest(name, known_names.map(|known_name| (known_name, known_name)));
        let advice = suggestion.map_or_else(
            || SEE_LIST.to_owned(),
            |suggestion| format!("did you mean {suggestion}?"),
        );
        return Err(Exit::arguments(format!("unknown setting {name:?}; {advice}")).printable());
    }
    for response in &mut responses {
        response.body.settings.retain(|setting| names.contains(&setting.name));
        response.body.need_restart.retain(|name| names.contains(name));
    }
    output::stdout(view::listings(&responses, session.printer.format).as_bytes());
    result?;
    if responses.iter().any(|response| response.body.settings.len() < names.len()) {
        let text = "a member reports only the values that can change at run time; read the others in its flags or configuration file";
        return Err(Exit::new(ERROR, text));
    }
    Ok(())
}

pub(crate) fn set(session: &mut Session) -> Result<(), Exit> {
    let body = change_body(session, json!({ "set": assignments(session.args())? }));
    session.configure(&[])?;
    let (responses, result) = query_each::<Changes>(session, &DEBUG_ENDPOINT, Some(&body))?;
    output::stdout(view::changes(&responses, session.printer.format).as_bytes());
    if responses.iter().any(|response| !response.body.changed.is_empty()) {
        match session.printer.format {
            Format::Json => output::stderr(&format!("{LASTS_UNTIL_RESTART}\n")),
            _ => output::line(LASTS_UNTIL_RESTART),
        }
    }
    result
}

pub(crate) fn reload(session: &mut Session) -> Result<(), Exit> {
    session.expect_args(0, "settings reload command accepts no arguments")?;
    let body = change_body(session, json!({ "reload": true }));
    session.configure(&[])?;
    let (responses, result) = query_each::<Changes>(session, &DEBUG_ENDPOINT, Some(&body))?;
    output::stdout(view::changes(&responses, session.printer.format).as_bytes());
    result?;
    let changes = || responses.iter().map(|response| &response.body);
    let next_step = if changes().any(|changes| !changes.unknown_keys.is_empty()) {
        "correct or remove its unknown keys"
    } else if changes().any(|changes| !changes.need_restart.is_empty()) {
        "restart the members that need it, one at a time"
    } else {
        return Ok(());
    };
    Err(Exit::new(ERROR, format!("a part of the configuration file is not in effect; {next_step}")))
}

/// The body of a POST. It has the field `force` only with `--force`, because members reject fields
/// that they do not know.
fn change_body(session: &Session, mut change: Value) -> String {
    if session.input.bool("force") {
        change["force"] = true.into();
    }
    change.to_string()
}

/// Parses arguments of the forms `NAME=VALUE` and `--NAME=VALUE`.
fn assignments(args: &[Vec<u8>]) -> Result<BTreeMap<&str, &str>, Exit> {
    if args.is_empty() {
        let message = "settings set command needs at least one NAME=VALUE";
        return Err(Exit::arguments(format!("{message}; {SEE_LIST}")));
    }
    let mut values = BTreeMap::new();
    for arg in args {
        let invalid = |reason: &str| Exit::arguments(format!("{} {reason}", quote(arg)));
        let text = str::from_utf8(arg).map_err(|_| invalid("is not valid UTF-8"))?;
        let pair = text.trim_start_matches('-').split_once('=');
        let Some((name, value)) = pair.filter(|(name, _)| !name.is_empty()) else {
            return Err(invalid("is not of the form NAME=VALUE, such as log-level=debug"));
        };
        if values.insert(name, value).is_some() {
            return Err(invalid("names a setting for the second time"));
        }
    }
    Ok(values)
}
