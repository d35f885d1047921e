//! Redacts passwords from logged settings.
//!
//! DIFF(etcd): etcd logs them with its command line and its variables.

use settings::table;

const REDACTED: &str = "(secret)";

/// The value of a flag as the log shows it.
pub(crate) fn redact(flag: &str, value: &str) -> String {
    match value.split_once(':') {
        _ if flag == table::DISCOVERY_PASSWORD.name => REDACTED.to_owned(),
        Some((name, _)) if flag == table::DISCOVERY_USER.name => format!("{name}:{REDACTED}"),
        _ => value.to_owned(),
    }
}

/// A command line as the log shows it. A value follows its flag as the next word, or after `=`.
pub(crate) fn redact_args<'a>(args: impl Iterator<Item = &'a str>) -> impl Iterator<Item = String> {
    let mut previous = "";
    args.map(move |arg| {
        let flag = std::mem::replace(&mut previous, arg);
        let arg = redact(flag.trim_start_matches('-'), arg);
        match arg.split_once('=') {
            Some((flag, value)) => {
                format!("{flag}={}", redact(flag.trim_start_matches('-'), value))
            }
            None => arg,
        }
    })
}
