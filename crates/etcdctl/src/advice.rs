//! Makes suggested commands target the same cluster as the command that prints them.
//!
//! They use environment variables instead of global flags, because `etcdctl` rejects a flag whose
//! variable is exported.

use std::env;

use cobra::Input;

use crate::session::variable;

const ENDPOINT_FLAGS: [&str; 4] =
    ["endpoints", "discovery-srv", "discovery-srv-name", "insecure-discovery"];
/// Passwords and tokens are never printed.
const ACCESS_FLAGS: [&str; 6] =
    ["cacert", "cert", "key", "insecure-skip-tls-verify", "insecure-transport", "user"];

/// The assignments for TLS and authentication, for a command that names its own endpoints.
pub(crate) fn access_variables(input: &Input) -> Vec<String> {
    let mut variables = assignments(input, &ACCESS_FLAGS);
    // The SRV records would take precedence over those endpoints.
    let discovery = variable("discovery-srv");
    if env::var_os(&discovery).is_some() {
        variables.push(format!("{discovery}="));
    }
    variables
}

/// Adds the connection flags of this command line to each `etcdctl` command between backticks.
/// A word that `shell` has quoted has no backtick, so this never writes into one.
pub(crate) fn complete(input: &Input, advice: &str) -> String {
    let mut parts = assignments(input, &ENDPOINT_FLAGS);
    parts.extend(assignments(input, &ACCESS_FLAGS));
    parts.push("etcdctl".to_owned());
    advice.replace("`etcdctl ", &format!("`{} ", parts.join(" ")))
}

/// An assignment for each of these flags that is on the command line. The operator's shell has the
/// others already.
fn assignments(input: &Input, flags: &[&str]) -> Vec<String> {
    let mut assignments = Vec::new();
    for (flag, value, is_set) in input.inherited() {
        if !is_set || !flags.contains(&flag) || env::var_os(variable(flag)).is_some() {
            continue;
        }
        let text = match flag {
            "endpoints" => input.list(flag).join(","),
            "user" => input.text(flag).split(':').next().unwrap_or_default().to_owned(),
            _ => value.to_string(),
        };
        assignments.push(format!("{}={}", variable(flag), shell::word(&text)));
    }
    assignments
}
