//! Judges the settings that the user has written where they do not apply: beside a configuration
//! file, under a wrong name, or in a wrong part of the file. One stops the start only if the member
//! would otherwise admit callers whom it excludes, or keep data in another place.
//!
//! DIFF(etcd): etcd ignores them.

use std::path::Path;

use server::Config;
use settings::types::{Bool, List, Type as _};
use settings::{Declaration, Given, Kind, Source, Values, table};

use crate::commandline::{self, Origin};

/// Whether this value of a critical setting asks for something that `values` lack. A default asks
/// for nothing.
pub(crate) fn is_lost(given: &Given, values: &Values) -> bool {
    let Given { setting, text, .. } = given;
    setting.is_critical()
        && !text.is_empty()
        && !is_same(setting, text, setting.default)
        && !is_same(setting, text, values.text(setting))
}

/// Whether a member that runs with `values` would do harm by ignoring this value.
pub(crate) fn is_needed(given: &Given, values: &Values) -> bool {
    if !is_lost(given, values) {
        return false;
    }
    let is = |setting: &Declaration| given.setting.is(setting);
    let lacks = |setting: &Declaration| values.non_empty(setting).is_none();
    let config = || Config::from_values(values);
    if is(&table::DATA_DIR) || is(&table::WAL_DIR) {
        is_data_misplaced(given, values)
    } else if is(&table::CLIENT_CERT_AUTH) {
        // A CA bundle alone makes a certificate mandatory, except with auto TLS.
        lacks(&table::TRUSTED_CA_FILE) || lacks(&table::CERT_FILE) || !config().has_client_tls_url()
    } else if is(&table::PEER_CLIENT_CERT_AUTH) {
        lacks(&table::PEER_TRUSTED_CA_FILE)
            || lacks(&table::PEER_CERT_FILE)
            || !config().has_peer_tls_url()
    } else if is(&table::TRUSTED_CA_FILE) {
        lacks(given.setting) && config().has_client_tls_url()
    } else if is(&table::PEER_TRUSTED_CA_FILE) {
        lacks(given.setting) && config().has_peer_tls_url()
    } else if is(&table::ENABLE_GRPC_GATEWAY) {
        // Elsewhere, the gateway's callers can also use gRPC.
        !lacks(&table::LISTEN_CLIENT_HTTP_URLS)
    } else {
        // Without the access log, its records would be lost.
        given.setting.kind == Kind::Names
            || is(&table::CLIENT_CRL_FILE)
            || is(&table::PEER_CRL_FILE)
            || is(&table::ACCESS_LOG)
    }
}

/// Whether the member would begin anew although this directory has its WAL, or would put its data
/// into the working directory.
fn is_data_misplaced(directory: &Given, values: &Values) -> bool {
    if !Config::from_values(values).is_first_start() {
        return false;
    }
    if directory.setting.is(&table::DATA_DIR) {
        if values.non_empty(&table::DATA_DIR).is_none() {
            return true;
        }
        // Service units and images set this variable as a default, and may have run with it.
        if directory.source == Source::Variable {
            return false;
        }
    }
    let mut intended = values.clone();
    intended.replace(directory.clone());
    !Config::from_values(&intended).is_first_start()
}

fn is_same(setting: &Declaration, one: &str, other: &str) -> bool {
    match setting.kind {
        Kind::Bool => Bool::read(one) == Bool::read(other),
        Kind::List | Kind::Names => List::read(one) == List::read(other),
        _ => Path::new(one) == Path::new(other),
    }
}

/// An error for each needed flag and variable that the file at `path` replaces.
pub(crate) fn beside_file(
    flags: &Values,
    environment: &[(String, String)],
    path: &str,
    file: &Values,
) -> Vec<String> {
    let mut errors = Vec::new();
    for setting in settings::flags() {
        let variable = setting.variable();
        let from_variable = environment.iter().find(|(name, _)| *name == variable);
        let (name, text, source) = match (flags.given(setting), from_variable) {
            (Some(text), _) => (format!("--{}", setting.name), text, Source::CommandLine),
            (None, Some((_, text))) => (variable, text.as_str(), Source::Variable),
            (None, None) => continue,
        };
        if !is_needed(&Given { setting, text: text.to_owned(), source }, file) {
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

/// An error for each unknown variable that stands for a setting whose value is needed.
pub(crate) fn misnamed_variables(environment: &[(String, String)], values: &Values) -> Vec<String> {
    let error = |(name, text): &(String, String)| {
        let setting = commandline::meant_by_variable(name)?;
        let is_misnamed = settings::flags().all(|flag| flag.variable() != *name)
            && commandline::check(setting, text).is_ok();
        let advice = commandline::advice(name, Origin::Variable).unwrap_or_default();
        let given = Given { setting, text: text.clone(), source: Source::Variable };
        (is_misnamed && is_needed(&given, values))
            .then(|| format!("{name} is no setting, and would be ignored: {advice}"))
    };
    environment.iter().filter_map(error).collect()
}

/// The message for a value in the file that is lost for this `reason`. It does not quote the value,
/// which may be a password.
pub(crate) fn in_file(assignment: &Given, reason: &str) -> Option<String> {
    let Source::File { key, line } = &assignment.source else { return None };
    let correct_key = assignment.setting.file_key()?;
    Some(format!(
        "line {line}: {key} would be ignored, because {reason}; give the value once, as {correct_key}, or remove it"
    ))
}
