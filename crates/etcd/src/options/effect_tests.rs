//! Tests that no setting is accepted and then has no effect. They go through the table, so they
//! cover each new row.
//!
//! The tests of `server` check the next step: that a change of the configuration reaches the
//! threads.

use std::fs;
use std::path::Path;

use settings::{Declaration, Given, Kind, Source};

use super::*;

/// Flags without which some others have no effect.
const PRECONDITIONS: [&str; 6] = [
    "",
    "--auto-tls --peer-auto-tls --auto-compaction-retention=1 --access-log=a --enable-distributed-tracing",
    "--log-outputs=a",
    "--log-outputs=a --enable-log-rotation",
    "--discovery-token=a --discovery-endpoints=a:1 --discovery-user=a:b",
    "--discovery-srv=a",
];

/// Candidate strings, at least one of which is a valid non-default value of the setting.
fn candidates(setting: &Declaration) -> &'static [&'static str] {
    match setting.kind {
        Kind::Bool => &["true", "false"],
        Kind::Int | Kind::Uint | Kind::Uint32 => &["7", "7000"],
        Kind::Duration => &["7s"],
        Kind::Urls => &["http://127.0.0.1:7"],
        Kind::Choice(words) => words,
        Kind::List | Kind::Names => &["http://b:7", "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"],
        Kind::Text => &[
            "b:7",
            "0.7",
            "7",
            "revision",
            "extensive",
            "TLS1.3",
            "AllAlpha=true",
            r#"{"maxage":7}"#,
        ],
    }
}

/// Everything that the binary derives from valid values.
fn outcome(values: &Values) -> Option<String> {
    let converted = convert(values).ok()?;
    Some(format!("{converted:?} {:?}", debug_endpoints(values)))
}

/// The settings of discovery, whose login [`outcome`] does not show.
fn discovery(values: &Values) -> Option<server::Discovery> {
    convert(values).ok()?.0.discovery
}

/// Two sets of valid values that differ only in this setting, and have different outcomes.
fn effective_change(setting: &'static Declaration) -> Option<(Values, Values)> {
    for line in PRECONDITIONS {
        let arguments: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        let before = commandline::values(&commandline::parse(&arguments).expect("flags"));
        let outcome_before = outcome(&before).expect("valid flags");
        for text in candidates(setting) {
            let mut after = before.clone();
            after.replace(Given { setting, text: (*text).to_owned(), source: Source::CommandLine });
            if commandline::check(setting, text).is_ok()
                && outcome(&after).is_some_and(|outcome| {
                    outcome != outcome_before || discovery(&after) != discovery(&before)
                })
            {
                return Some((before, after));
            }
        }
    }
    None
}

#[test]
fn each_default_is_valid() {
    for setting in settings::all() {
        assert_eq!(commandline::check(setting, setting.default), Ok(()), "{}", setting.name);
    }
}

#[test]
fn each_setting_has_an_effect_unless_it_is_declared_to_have_none() {
    for setting in settings::all() {
        // The parts `start` and `checks` decide whether a member starts, but do not configure it.
        let has_effect = !matches!(
            setting.destination,
            Destination::Nowhere(_)
                | Destination::Ignored
                | Destination::Program("start" | "checks")
        );
        assert_eq!(effective_change(setting).is_some(), has_effect, "{}", setting.name);
    }
}

/// Of the settings that the binary itself reads, only the log level can change at runtime.
#[test]
fn a_running_member_takes_over_the_whole_effect_of_each_changeable_setting() {
    for setting in settings::changeable() {
        let name = setting.name;
        let (before, after) = effective_change(setting).expect(name);
        let (mut config, mut log) = convert(&before).expect(name);
        let expected = convert(&after).expect(name);
        config.take_changeable(&expected.0);
        config.extra.take_changeable(&expected.0.extra);
        log.level = expected.1.level;
        let running = format!("{:?} {:?}", (config, log), debug_endpoints(&before));
        assert_eq!(Some(running), outcome(&after), "{name}");
    }
}

/// The compiler does not report a public method that is never called, so this test looks for the
/// call. The client-facing server and apply receive the settings again after a change; all other
/// parts of a member see them only at startup.
#[test]
fn each_extra_setting_is_read_where_its_value_arrives() {
    for setting in settings::all() {
        let Destination::Extra(getter) = setting.destination else { continue };
        let readers: &[&str] = match setting.is_changeable() {
            true => &["rpc/src", "server/src/config/options/apply_settings.rs"],
            false => &["rpc/src", "server/src"],
        };
        let call = format!(".{getter}()");
        let crates = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let is_read = readers.iter().any(|name| has_code(&crates.join(name), &call));
        assert!(is_read, "{} has no effect: none of {readers:?} calls `{call}`", setting.name);
    }
}

/// Whether a file at or below this path has the text outside of its tests and comments.
fn has_code(path: &Path, text: &str) -> bool {
    if path.is_dir() {
        let mut entries = fs::read_dir(path).expect("a folder");
        return entries.any(|entry| has_code(&entry.expect("an entry").path(), text));
    }
    let name = path.to_string_lossy();
    if !name.ends_with(".rs") || name.ends_with("tests.rs") {
        return false;
    }
    let file = fs::read_to_string(path).expect("a file");
    let mut lines = file.lines().take_while(|line| *line != "mod tests {");
    lines.any(|line| line.contains(text) && !line.trim_start().starts_with("//"))
}
