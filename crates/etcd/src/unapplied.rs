//! Rejects critical settings that the user has written where they do not apply: beside a
//! configuration file, under a wrong name, or in a wrong part of the file.
//!
//! DIFF(etcd): etcd ignores them.

use std::path::Path;

use settings::types::{Bool, List, Type as _};
use settings::{Declaration, Given, Kind, Source, Values, table};

use crate::commandline::{self, Origin};

/// Whether ignoring this value loses a protection, or the place of the data. A default asks for
/// nothing.
pub(crate) fn is_lost(setting: &Declaration, text: &str, values: &Values) -> bool {
    // A CA bundle alone makes a certificate mandatory. Only for clients does this setting do more.
    let is_implied = setting.is(&table::PEER_CLIENT_CERT_AUTH)
        && values.non_empty(&table::PEER_TRUSTED_CA_FILE).is_some();
    setting.is_critical()
        && !text.is_empty()
        && !is_implied
        && !is_same(setting, text, setting.default)
        && !is_same(setting, text, values.text(setting))
}

fn is_same(setting: &Declaration, one: &str, other: &str) -> bool {
    match setting.kind {
        Kind::Bool => Bool::read(one) == Bool::read(other),
        Kind::List | Kind::Names => List::read(one) == List::read(other),
        _ => Path::new(one) == Path::new(other),
    }
}

/// An error for each flag and variable that is lost because the file at `path` replaces it.
pub(crate) fn beside_file(
    flags: &Values,
    environment: &[(String, String)],
    path: &str,
    file: &Values,
) -> Vec<String> {
    let mut errors = Vec::new();
    for setting in settings::flags() {
        let variable = setting.variable();
        // Service units and images set the data directory in a variable, as a default for the file.
        let is_unit_default = setting.is(&table::DATA_DIR) && file.non_empty(setting).is_some();
        let from_variable = environment.iter().find(|(name, _)| *name == variable);
        let (name, text) = match (flags.given(setting), from_variable) {
            (Some(text), _) => (format!("--{}", setting.name), text),
            (None, Some((_, text))) if !is_unit_default => (variable, text.as_str()),
            (None, _) => continue,
        };
        if !is_lost(setting, text, file) {
            continue;
        }
        let key = setting.file_key().unwrap_or_default();
        // A member may have run with this configuration, and must then keep its data.
        let step = match setting.is(&table::DATA_DIR) || setting.is(&table::WAL_DIR) {
            true => format!("set {key} there to where the member's data is, and remove {name}"),
            false => format!("move it into the file as {key}, or remove it"),
        };
        errors.push(format!(
            "{name} would be ignored, because {path} replaces all flags and variables; {step}"
        ));
    }
    errors
}

/// An error for each unknown variable that stands for a setting whose value is lost.
pub(crate) fn misnamed_variables(environment: &[(String, String)], values: &Values) -> Vec<String> {
    let error = |(name, text): &(String, String)| {
        let setting = commandline::meant_by_variable(name)?;
        let is_misnamed = settings::flags().all(|flag| flag.variable() != *name)
            && commandline::check(setting, text).is_ok();
        let advice = commandline::advice(name, Origin::Variable).unwrap_or_default();
        (is_misnamed && is_lost(setting, text, values))
            .then(|| format!("{name} is no setting, and would be ignored: {advice}"))
    };
    environment.iter().filter_map(error).collect()
}

/// The error for a value in the file that is lost for this `reason`. It does not quote the value,
/// which may be a password.
pub(crate) fn in_file(assignment: &Given, reason: &str) -> Option<String> {
    let Source::File { key, line } = &assignment.source else { return None };
    let correct_key = assignment.setting.file_key()?;
    Some(format!(
        "line {line}: {key} would be ignored, because {reason}; give the value once, as {correct_key}, or remove it"
    ))
}
