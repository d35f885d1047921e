//! Tests that the command lines and configuration files of each release still start a member, and
//! keep their meaning.
//!
//! In `command-lines.txt`, each paragraph is a command line with one argument on each line. A line
//! `==` separates two that mean the same. The first paragraph means the same as `etcd.yml`.

use std::fs;
use std::path::Path;

use mvcc::quota::Rules;
use server::LaunchOptions;
use settings::table;

use super::{Action, Diagnostic, read};

/// The settings that a command line gives, in a form that does not depend on their spelling.
fn meaning(command_line: &str) -> Vec<String> {
    let arguments = command_line.lines().filter(|line| !line.starts_with('#')).map(str::to_owned);
    let Ok(Action::Run(options)) = read(&Vec::from_iter(arguments), &[]) else {
        panic!("refused: {command_line}")
    };
    assert_eq!(options.validation_error, None, "{command_line}");
    let has_unknown_key = options
        .diagnostics
        .iter()
        .any(|diagnostic| matches!(diagnostic, Diagnostic::UnknownKey { .. }));
    assert!(!has_unknown_key, "{:?}", options.diagnostics);
    let launch_options =
        LaunchOptions::default().with_extra_settings(options.extra_settings.clone());
    let errors = options.config.launch_errors(&launch_options);
    assert!(errors.is_empty(), "{command_line}: {errors:?}");

    let value = |setting: &settings::Declaration| {
        let text = options.values.text(setting);
        if setting.is(&table::PREFIX_QUOTAS) {
            format!("{:?}", Rules::parse(&options.extra_settings.prefix_quotas()))
        } else {
            gotext::parse_duration(text).map_or_else(|_| text.to_owned(), |nanos| nanos.to_string())
        }
    };
    let configured = settings::all().filter(|setting| options.values.given(setting).is_some());
    configured.map(|setting| format!("{}={}", setting.name, value(setting))).collect()
}

#[test]
fn the_settings_of_each_release_are_accepted_and_keep_their_meaning() {
    let frozen = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/released/frozen");
    let paths =
        fs::read_dir(frozen).expect("a folder").map(|entry| entry.expect("an entry").path());
    for release in paths.filter(|path| path.is_dir()) {
        let text = fs::read_to_string(release.join("command-lines.txt")).expect("command lines");
        let text = format!("--config-file={}\n==\n{text}", release.join("etcd.yml").display());
        for paragraph in text.split("\n\n") {
            let meanings: Vec<_> = paragraph.split("\n==\n").map(meaning).collect();
            assert_eq!(meanings.first(), meanings.last(), "{paragraph}");
        }
    }
}
