//! The TLS settings that do not map directly to one field.

use server::tls::{CipherSuite, Options, Version};
use settings::types::{Bool, List, Names, Text};
use settings::{Setting, Values, table};

use crate::diagnostic::Diagnostic;

/// The TLS settings that exist separately for clients and peers.
pub(super) struct TlsSettings {
    auto_tls: &'static Setting<Bool>,
    allowed_common_names: &'static Setting<Names>,
    allowed_host_names: &'static Setting<Names>,
    cipher_suites: &'static Setting<List>,
}

pub(super) static CLIENTS: TlsSettings = TlsSettings {
    auto_tls: &table::AUTO_TLS,
    allowed_common_names: &table::CLIENT_CERT_ALLOWED_CN,
    allowed_host_names: &table::CLIENT_CERT_ALLOWED_HOSTNAME,
    cipher_suites: &table::CLIENT_CIPHER_SUITES,
};

pub(super) static PEERS: TlsSettings = TlsSettings {
    auto_tls: &table::PEER_AUTO_TLS,
    allowed_common_names: &table::PEER_CERT_ALLOWED_CN,
    allowed_host_names: &table::PEER_CERT_ALLOWED_HOSTNAME,
    cipher_suites: &table::PEER_CIPHER_SUITES,
};

/// Adds the allowed names, the versions and the cipher suites to the options of one side.
pub(super) fn complete(
    options: &mut Options,
    side: &TlsSettings,
    values: &Values,
    diagnostics: &mut Vec<Diagnostic>,
) -> Result<(), String> {
    options.allowed_common_names = allowed_names(values, side.allowed_common_names);
    options.allowed_host_names = allowed_names(values, side.allowed_host_names);
    // 1.2 is the oldest supported version anyway.
    options.min_version =
        version(values, &table::TLS_MIN_VERSION)?.filter(|min| *min > Version::V12);
    options.max_version = version(values, &table::TLS_MAX_VERSION)?;
    let names = suite_names(values, side)?;
    if options.has_cert() || values.get(side.auto_tls) {
        let (suites, warning) =
            CipherSuite::parse_list(&names).map_err(|error| error.to_string())?;
        options.cipher_suites = suites;
        // Clients and peers usually have the same list.
        if let Some(warning) = warning.map(Diagnostic::Warning)
            && !diagnostics.contains(&warning)
        {
            diagnostics.push(warning);
        }
    }
    Ok(())
}

/// The entries of a list of allowed names. A list that is given never becomes empty, which would
/// allow every name. As in etcd, `--peer-cert-allowed-cn=` allows only the empty name.
fn allowed_names(values: &Values, setting: &Setting<Names>) -> Vec<String> {
    let Some(text) = values.given(setting) else { return Vec::new() };
    let names: Vec<String> = serde_json::from_str(text).unwrap_or_else(|_| values.get(setting));
    if names.is_empty() { vec![String::new()] } else { names }
}

/// The suites of both sides, or those that the configuration file has for one. The error is etcd's.
fn suite_names(values: &Values, side: &TlsSettings) -> Result<Vec<String>, String> {
    let shared = values.get(&table::CIPHER_SUITES);
    let specific = values.get(side.cipher_suites);
    if specific.is_empty() {
        Ok(shared)
    } else if shared.is_empty() {
        Ok(specific)
    } else {
        Err(format!("TLSInfo.CipherSuites is already specified (given [{}])", shared.join(" ")))
    }
}

fn version(values: &Values, setting: &Setting<Text>) -> Result<Option<Version>, String> {
    Version::parse(values.text(setting)).map_err(|error| error.to_string())
}

/// Runs the checks that etcd runs even if TLS is disabled.
pub(super) fn check(values: &Values) -> Result<(), String> {
    let min = version(values, &table::TLS_MIN_VERSION)?;
    let max = version(values, &table::TLS_MAX_VERSION)?;
    if max.is_some() && min > max {
        return Err(format!(
            "min version ({}) is greater than max version ({})",
            values.text(&table::TLS_MIN_VERSION),
            values.text(&table::TLS_MAX_VERSION)
        ));
    }
    let suites = values.get(&table::CIPHER_SUITES);
    if min == Some(Version::V13) && !suites.is_empty() {
        return Err("cipher suites cannot be configured when only TLS1.3 is enabled".to_owned());
    }
    match suites.iter().find(|suite| !CipherSuite::is_known(suite)) {
        Some(unknown) => Err(format!("unexpected TLS cipher suite {unknown:?}")),
        None => Ok(()),
    }
}
