//! Redacts passwords from logged settings.
//!
//! DIFF(etcd): etcd logs them with its command line and its variables.

use settings::table;

const HIDDEN: &str = "(secret)";

/// The value of a flag as the log shows it.
pub(crate) fn hide(flag: &str, value: &str) -> String {
    match value.split_once(':') {
        _ if flag == table::DISCOVERY_PASSWORD.name => HIDDEN.to_owned(),
        Some((name, _)) if flag == table::DISCOVERY_USER.name => format!("{name}:{HIDDEN}"),
        _ => value.to_owned(),
    }
}

/// A command line as the log shows it. A value follows its flag as the next word, or after `=`.
pub(crate) fn hide_in_line<'a>(
    words: impl Iterator<Item = &'a str>,
) -> impl Iterator<Item = String> {
    let mut previous = "";
    words.map(move |word| {
        let flag = std::mem::replace(&mut previous, word);
        let word = hide(flag.trim_start_matches('-'), word);
        match word.split_once('=') {
            Some((flag, value)) => format!("{flag}={}", hide(flag.trim_start_matches('-'), value)),
            None => word,
        }
    })
}
