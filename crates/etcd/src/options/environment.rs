//! Environment variables: each flag has one, for example `ETCD_DATA_DIR` for `--data-dir`.

use settings::{Given, Source, Values};

use super::OptionsError;
use crate::diagnostic::Diagnostic;
use crate::{commandline, secrets};

/// Variables that etcd uses, but that are not settings.
const NON_SETTING_VARIABLES: [&str; 2] = ["ETCD_UNSUPPORTED_ARCH", "ETCD_VERIFY"];

/// etcd's message about variables for flags that the command line has, too.
const SHADOWED_VARIABLE_ERROR: &str = "conflicting environment variable is shadowed by corresponding command-line flag (either unset environment variable or disable flag))";

/// Adds the variables to the values of the command line. Empty variables count as unset.
///
/// # Errors
/// As in etcd, if a setting is given in both places, even with the same value.
pub(super) fn merge(
    values: &mut Values,
    environment: &[(String, String)],
    diagnostics: &mut Vec<Diagnostic>,
    errors: &mut Vec<String>,
) -> Result<(), OptionsError> {
    let mut conflicts = Vec::new();
    let mut from_env = Vec::new();
    for (name, value) in environment.iter().filter(|(_, value)| !value.is_empty()) {
        if name == "ETCD_VERSION" {
            diagnostics
                .push(Diagnostic::SpecialVariable { name: name.clone(), value: value.clone() });
            continue;
        }
        let Some(flag) = settings::accepted_flags().find(|flag| flag.variable() == *name) else {
            if !NON_SETTING_VARIABLES.contains(&name.as_str()) {
                diagnostics.push(Diagnostic::UnknownVariable(format!("{name}={value}")));
            }
            continue;
        };
        if values.given(flag).is_some() {
            conflicts.push(name.as_str());
            continue;
        }
        match commandline::check(flag, value) {
            Ok(()) => {
                let redacted = secrets::redact(flag.name, value);
                diagnostics.push(Diagnostic::Variable { name: name.clone(), value: redacted });
                from_env.push(Given {
                    setting: flag,
                    text: value.clone(),
                    source: Source::Variable,
                });
            }
            // etcd 3.7 does not know this name, so another program may use it.
            Err(_) if settings::former::find(flag.name).is_some() => {
                let text = format!("{name} has no effect: expected {}", flag.expected());
                diagnostics.push(Diagnostic::Warning(text));
            }
            Err(reason) => {
                let expected = flag.expected();
                errors.push(format!(
                    "invalid value {value:?} for {name}: {reason} (expected {expected})"
                ));
            }
        }
    }
    values.0.extend(from_env);
    if conflicts.is_empty() {
        return Ok(());
    }
    Err(OptionsError::Variables { message: SHADOWED_VARIABLE_ERROR, names: conflicts.join(",") })
}
