//! Tests each former setting as a flag, as a variable and as a key.

use std::fs;

use testkit::Scratch;

use super::*;
use crate::options::{self, Action, Options};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Way {
    Flag,
    Variable,
    Key,
}

const WAYS: [Way; 3] = [Way::Flag, Way::Variable, Way::Key];

/// Reads settings that are written as `name=value`.
fn read(assignments: &[(Way, &str)]) -> Options {
    let scratch = Scratch::new("former");
    let mut flags = Vec::new();
    let mut variables = Vec::new();
    let mut keys = Vec::new();
    for (way, assignment) in assignments {
        let (name, text) = assignment.split_once('=').expect("a name and a value");
        match way {
            Way::Flag => flags.push(format!("--{assignment}")),
            Way::Variable => {
                let name = name.replace('-', "_").to_ascii_uppercase();
                variables.push((format!("ETCD_{name}"), text.to_owned()));
            }
            Way::Key => keys.push(format!("{name}: {text}\n")),
        }
    }
    if !keys.is_empty() {
        fs::write(scratch.join("config"), keys.concat()).expect("a file");
        flags.push(format!("--config-file={}", scratch.join("config").display()));
    }
    match options::read(&flags, &variables).expect("options") {
        Action::Run(options) => *options,
        Action::Version => panic!("asked for the version"),
    }
}

fn warnings(options: &Options) -> Vec<&Diagnostic> {
    let is_warning = |diagnostic: &&Diagnostic| {
        !matches!(
            diagnostic,
            Diagnostic::Info(_) | Diagnostic::File(_) | Diagnostic::Variable { .. }
        )
    };
    options.diagnostics.iter().filter(is_warning).collect()
}

#[test]
fn a_former_name_has_the_effect_of_its_successor_and_yields_to_it() {
    for former in &former::ALL {
        let Declaration { name, kind, sources, .. } = former.declaration;
        let prefix = match former.successor {
            Successor::Setting(setting) => {
                let stem = name.replace("experimental-", "").replace("catch-up", "catchup");
                assert_eq!(setting.name, stem);
                format!("{stem}=")
            }
            Successor::Gate(gate) => format!("feature-gates={gate}="),
            Successor::Gone { .. } | Successor::Unused { .. } => continue,
        };
        // A value, another spelling of it, and another value.
        let cases: &[[&str; 3]] = match kind {
            Kind::Bool => &[["True", "1", "false"], ["false", "0", "true"]],
            Kind::Duration => &[["7m", "420s", "8m"]],
            Kind::Text => &[["a:1", "a:1", "b:1"]],
            _ => &[["16", "0x10", "17"]],
        };
        let has_flag = sources != settings::Sources::FileOnly;
        for way in WAYS.into_iter().filter(|way| has_flag || *way == Way::Key) {
            for [text, same, other] in cases {
                let old = format!("{name}={text}");
                let options = read(&[(way, &old)]);
                let expected = read(&[(way, &format!("{prefix}{text}"))]);
                assert_eq!(options.config, expected.config, "{way:?} {old}");
                assert_eq!(options.values.0.len(), 1, "{way:?} {old}");
                assert_eq!(warnings(&options), warnings(&expected), "{way:?} {old}");

                let present_way = if way == Way::Key { way } else { Way::Flag };
                let contradicts = |text: &str| {
                    let options = read(&[(way, &old), (present_way, &format!("{prefix}{text}"))]);
                    let alone = read(&[(present_way, &format!("{prefix}{text}"))]);
                    assert_eq!(options.config, alone.config, "{way:?} {old}");
                    assert_eq!(options.validation_error, alone.validation_error, "{way:?} {old}");
                    format!("{:?}", warnings(&options)).contains("contradicts")
                };
                assert!(!contradicts(same) && contradicts(other), "{way:?} {old}");
            }
        }
    }
}

#[test]
fn former_gates_add_to_the_present_ones() {
    let line = [
        "experimental-initial-corrupt-check=false",
        "experimental-initial-corrupt-check=true",
        "experimental-txn-mode-write-with-shared-buffer=false",
        "feature-gates=AllBeta=true,CompactHashCheck=true",
    ];
    for way in [Way::Flag, Way::Key] {
        let options = read(&line.map(|assignment| (way, assignment)));
        assert_eq!(options.validation_error, None);
        let gates = options.config.feature_gates;
        assert!(gates.initial_corrupt_check && gates.compact_hash_check);
        assert!(!gates.txn_mode_write_with_shared_buffer);
    }
}

#[test]
fn a_setting_whose_subject_is_gone_is_refused_only_if_it_asks_for_it() {
    let harmless = "enable-v2=false experimental-enable-v2v3= discovery= discovery-proxy=http://a \
        proxy=off proxy-failure-wait=1 proxy-refresh-interval=30000 proxy-dial-timeout=1000 \
        proxy-write-timeout=5000 proxy-read-timeout=0";
    let scratch = Scratch::new("former-data");
    fs::create_dir_all(scratch.join("member/wal")).expect("a directory");
    fs::write(scratch.join("member/wal/0000000000000000-0000000000000000.wal"), "").expect("a WAL");
    let with_data = format!("data-dir={}", scratch.path().display());
    for way in WAYS {
        let options = read(&harmless.split(' ').map(|text| (way, text)).collect::<Vec<_>>());
        assert!(options.validation_error.is_none() && warnings(&options).is_empty(), "{options:?}");
        for (assignment, cause) in [
            ("proxy=on", "the v2 proxy is gone"),
            ("proxy=readonly", "the v2 proxy is gone"),
            ("discovery=https://a/secret", "v2 discovery is gone"),
        ] {
            let error = read(&[(way, assignment)]).validation_error.expect(assignment);
            assert!(error.contains(cause) && !error.contains("/secret"), "{error}");
            for cluster in ["initial-cluster=default=http://a:1", &with_data] {
                let options = read(&[(way, assignment), (way, cluster)]);
                assert_eq!(options.validation_error.is_some(), way == Way::Flag, "{assignment}");
                assert!(!format!("{:?}", warnings(&options)).contains("/secret"));
            }
        }
        for assignment in ["enable-v2=true", "experimental-enable-v2v3=a/"] {
            let options = read(&[(way, assignment)]);
            assert_eq!(options.validation_error.is_some(), way == Way::Flag);
            assert_eq!(warnings(&options).len(), usize::from(way != Way::Flag));
        }
    }
    for way in [Way::Variable, Way::Key] {
        let options = read(&[(way, "proxy=http://another-programs-setting:3128")]);
        assert!(options.validation_error.is_none() && warnings(&options).len() == 1, "{options:?}");
    }
    assert_eq!(read(&[(Way::Flag, "discovery-fallback=proxy")]).validation_error, None);
}

#[test]
fn a_former_name_beside_a_file_is_reported_as_ignored() {
    for way in [Way::Flag, Way::Variable] {
        let options = read(&[(way, "experimental-memory-mlock=true"), (Way::Key, "name=a")]);
        let text = format!("{:?}", warnings(&options)).to_ascii_lowercase();
        assert!(text.contains("these are ignored") && text.contains("mlock"), "{text}");
    }
}
