//! Tests that flags, variables and files result in the right configuration.

use std::path::PathBuf;
use std::time::Duration;

use daemon::log::Rotation;
use server::{AutoCompaction, Discovery, DiscoveryLogin, DiscoveryService};

use super::*;

fn run(line: &str, environment: &[(&str, &str)]) -> Result<Options, OptionsError> {
    let arguments: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
    let environment: Vec<(String, String)> =
        environment.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
    match read(&arguments, &environment)? {
        Action::Run(options) => Ok(*options),
        Action::Version => panic!("asked for the version"),
    }
}

/// The error for an invalid command line.
fn rejection(line: &str) -> String {
    run(line, &[]).expect("options").validation_error.unwrap_or_default()
}

fn defaults() -> Config {
    Config { git_sha: env!("GIT_SHA").to_owned(), ..Config::default() }
}

#[test]
fn defaults_are_etcds() {
    let options = run("", &[]).expect("options");
    assert_eq!(options.config, defaults());
    assert_eq!(options.validation_error, None);
    assert_eq!(options.diagnostics, []);
    // These types belong to crates that do not read the table.
    assert_eq!(format!("{:?}", options.log), format!("{:?}", LogOptions::default()));
    let endpoints = debug_endpoints(&options.values);
    assert_eq!(format!("{endpoints:?}"), format!("{:?}", DebugEndpoints::default()));
}

#[test]
fn bounds_of_tls_versions_are_etcds() {
    #[rustfmt::skip]
    let table = [
        ("--tls-min-version=TLS1.2 --tls-max-version=TLS1.3 --cipher-suites=TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256", None),
        ("--tls-min-version=TLS1.3", None),
        ("--tls-max-version=TLS1.1", Some("unexpected TLS version \"TLS1.1\" (must be one of: TLS1.2, TLS1.3)")),
        ("--tls-min-version=TLS1.3 --tls-max-version=TLS1.2", Some("min version (TLS1.3) is greater than max version (TLS1.2)")),
        ("--tls-min-version=TLS1.3 --cipher-suites=TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256", Some("cipher suites cannot be configured when only TLS1.3 is enabled")),
    ];
    for (line, rejection) in table {
        let options = run(line, &[]).expect("options");
        assert_eq!(options.validation_error.as_deref(), rejection, "{line}");
    }
}

#[test]
fn what_has_no_effect_here_is_accepted_with_a_warning() {
    let options = run("--backend-bbolt-freelist-type=array", &[]).expect("options");
    assert_eq!(options.validation_error, None);
    let [Diagnostic::Warning(text)] = &options.diagnostics[..] else {
        panic!("{:?}", options.diagnostics)
    };
    assert!(text.contains(" has no effect: this server "), "{text}");
}

#[test]
fn settings_of_tls_are_those_of_clients_or_of_members() {
    let line = "--client-cert-auth --cert-file=a --key-file=b --trusted-ca-file=c --client-crl-file=d \
        --client-cert-allowed-hostname=e,f --peer-cert-file=g --peer-key-file=h --peer-client-cert-file=i \
        --peer-client-key-file=j --peer-cert-allowed-cn=k --peer-skip-client-san-verification --auto-tls \
        --self-signed-cert-validity=3 --tls-min-version=TLS1.3 --auth-token=jwt,sign-method=RS256 --bcrypt-cost=12 \
        --auth-token-ttl=7";
    let options = run(line, &[]).expect("options");
    assert_eq!((options.validation_error, options.diagnostics), (None, Vec::new()));
    let config = options.config;
    let expected_text = "cert = a, key = b, client-cert=, client-key=, trusted-ca = c, client-cert-auth = true, crl-file = d";
    assert_eq!(config.client_tls.to_string(), expected_text);
    assert_eq!(config.client_tls.allowed_host_names, ["e", "f"]);
    let expected_text = "cert = g, key = h, client-cert=i, client-key=j, trusted-ca = , client-cert-auth = false, crl-file = ";
    assert_eq!(config.peer_security.to_string(), expected_text);
    assert_eq!(config.peer_security.allowed_common_names, ["k"]);
    assert!(config.peer_security.skip_client_san_verification);
    assert_eq!(config.client_tls.min_version, Some(tls::Version::V13));
    assert!(config.client_auto_tls && !config.peer_auto_tls);
    assert_eq!(config.self_signed_cert_validity, 3);
    assert_eq!((&*config.auth_token, config.bcrypt_cost), ("jwt,sign-method=RS256", 12));
    assert_eq!(config.auth_token_ttl, Duration::from_secs(7));
}

#[test]
fn zero_is_the_default_where_it_would_make_no_sense() {
    for flag in [
        "snapshot-count",
        "snapshot-catchup-entries",
        "backend-batch-limit",
        "backend-batch-interval",
        "compaction-batch-limit",
        "compaction-sleep-interval",
        "max-concurrent-streams",
        "watch-progress-notify-interval",
        "warning-unary-request-duration",
        "warning-apply-duration",
        "raft-read-timeout",
    ] {
        let options = run(&format!("--{flag}=0"), &[]).expect("options");
        assert_eq!(options.config, defaults(), "{flag}");
        assert_eq!(options.validation_error, None, "{flag}");
    }
}

#[test]
fn numbers_beyond_what_is_used_are_the_largest_one() {
    let line = "--max-txn-ops=18446744073709551615 --bootstrap-defrag-threshold-megabytes=18446744073709551615 --max-learners=9223372036854775807";
    let config = run(line, &[]).expect("options").config;
    assert_eq!((config.max_txn_ops, config.max_learners), (usize::MAX, i64::MAX as usize));
    assert_eq!(config.bootstrap_defrag_threshold_bytes, u64::MAX);
    assert!(rejection("--heartbeat-interval=18446744073709551615").contains("--election-timeout"));
}

#[test]
fn a_negative_value_with_which_etcd_starts_counts_as_zero() {
    for setting in settings::flags() {
        let value = match setting.kind {
            settings::Kind::Duration => "-1s",
            settings::Kind::Int => "-1",
            _ => continue,
        };
        let name = setting.name;
        let options = run(&format!("--{name}={value}"), &[]).expect("options");
        let is_refused = !setting.is_in_etcd || setting.is(&table::COMPACT_HASH_CHECK_TIME);
        assert_eq!(options.validation_error.is_some(), is_refused, "{name}");
        if !is_refused && !setting.is(&table::QUOTA_BACKEND_BYTES) {
            let zero = run(&format!("--{name}=0"), &[]).expect("options");
            assert_eq!(options.config, zero.config, "{name}");
            assert!(format!("{:?}", options.diagnostics).contains("is negative"), "{name}");
        }
    }
}

#[test]
fn a_variable_sets_a_flag_but_conflicts_with_an_explicit_one() {
    let variables = [("ETCD_DATA_DIR", "/d"), ("ETCD_SNAPSHOT_COUNT", ""), ("ETCD_NAME", "")];
    let options = run("--name a", &variables).expect("options");
    assert_eq!(options.config.data_dir, PathBuf::from("/d"));
    assert_eq!(options.config.initial_cluster, "a=http://localhost:2380");
    let used = Diagnostic::Variable { name: "ETCD_DATA_DIR".to_owned(), value: "/d".to_owned() };
    assert_eq!(options.diagnostics, [used]);
    let variables = [("ETCD_NAME", "b"), ("ETCD_DATA_DIR", "/d")];
    let Err(OptionsError::Variables { message, names }) = run("--name a --data-dir=b", &variables)
    else {
        panic!("not refused");
    };
    assert!(message.starts_with("conflicting environment variable is shadowed"), "{message}");
    assert_eq!(names, "ETCD_NAME,ETCD_DATA_DIR");
}

#[test]
fn variables_that_are_no_settings_do_no_harm() {
    let variables = [("ETCD_NOPE", "1"), ("ETCD_VERSION", "v3.5.9"), ("ETCD_FORCE", "x")];
    let options = run("", &variables).expect("options");
    assert_eq!(options.validation_error, None);
    let [unknown, special, used] = &options.diagnostics[..] else {
        panic!("{:?}", options.diagnostics)
    };
    assert_eq!(*unknown, Diagnostic::UnknownVariable("ETCD_NOPE=1".to_owned()));
    assert!(matches!(special, Diagnostic::SpecialVariable { name, .. } if name == "ETCD_VERSION"));
    assert!(matches!(used, Diagnostic::Variable { name, .. } if name == "ETCD_FORCE"));
}

#[test]
fn all_option_errors_are_reported_together() {
    let variables = [("ETCD_SNAPSHOT_COUNT", "many")];
    let options = run("--discovery-token=a --log-format=xml", &variables).expect("options");
    let text = options.validation_error.expect("a refusal");
    for part in [
        "both --discovery-token and --discovery-endpoints must be set",
        "invalid value \"many\" for ETCD_SNAPSHOT_COUNT: parse error (expected a whole number of 0 or more)",
        "unknown log format: xml",
    ] {
        assert!(text.contains(part), "{part} is not in {text}");
    }
}

#[test]
fn log_settings_do_not_hide_startup_errors() {
    let options =
        run("--log-level=error --log-outputs=a.log --discovery-token=a", &[]).expect("options");
    let file = Output::File("a.log".into());
    assert_eq!(options.log.outputs, [file, Output::Stderr]);
    assert_eq!(options.log.level, LogOptions::default().level);
}

#[test]
fn what_has_no_effect_is_not_rejected() {
    for line in ["--discovery-dial-timeout=1s", "--distributed-tracing-sampling-rate=5"] {
        assert_eq!(rejection(line), "", "{line}");
    }
}

#[test]
fn the_discovery_user_may_include_the_password() {
    let line = "--discovery-token=t --discovery-endpoints=a:1 --discovery-user=u:p:q";
    let config = run(line, &[]).expect("options").config;
    let mut service = DiscoveryService::default();
    service.token = "t".to_owned();
    service.endpoints = vec!["a:1".to_owned()];
    service.login = Some(DiscoveryLogin::Password("u".to_owned(), "p:q".to_owned()));
    assert_eq!(config.discovery, Some(Discovery::Service(Box::new(service))));
    let expected_text = crate::secrets::redact_args(line.split(' ')).last();
    assert_eq!(expected_text.as_deref(), Some("--discovery-user=u:(secret)"));
    for half in ["--discovery-user=u", "--discovery-password=p"] {
        let line = format!("--discovery-token=t --discovery-endpoints=a:1 {half}");
        let discovery = run(&line, &[]).expect("options").config.discovery;
        assert!(matches!(discovery, Some(Discovery::Service(it)) if it.login.is_none()), "{half}");
    }
}

#[test]
fn the_journal_replaces_standard_error() {
    let options = run("--log-outputs=systemd/journal", &[]).expect("options");
    assert!(options.uses_journal && options.log.outputs.is_empty());
}

#[test]
fn deprecated_flags_are_warned_of() {
    let options = run("--max-snapshots=10 --v2-deprecation gone", &[]).expect("options");
    let warnings = [
        "--max-snapshots is deprecated in 3.6 and will be decommissioned in 3.8.",
        "--v2-deprecation is deprecated and scheduled for removal in v3.8. The default value is enforced, ignoring user input.",
    ];
    assert_eq!(
        options.diagnostics,
        warnings.map(|warning| Diagnostic::Warning(warning.to_owned()))
    );
}

#[test]
fn outputs_of_the_log() {
    let outputs = |line: &str| {
        let options = run(line, &[]).expect("options");
        assert_eq!(options.validation_error, None, "{line}");
        options.log.outputs
    };
    let file = |path: &str| Output::File(PathBuf::from(path));
    assert_eq!(outputs("--log-outputs="), [Output::Stderr]);
    let line = "--log-outputs=nonblock:stderr,nonblock:stdout?a=b";
    assert_eq!(outputs(line), [Output::Stderr, Output::Stdout]);
    let line = "--log-outputs=default,STDERR,stdout,a.log,file:///b.log,a.log";
    assert_eq!(outputs(line), [Output::Stderr, Output::Stdout, file("a.log"), file("/b.log")]);
    let line = "--log-outputs=stdout,a.log --enable-log-rotation --log-rotation-config-json={\"MaxSize\":1,\"compress\":true,\"maxage\":null,\"filename\":\"x\"}";
    let rotation = Rotation { max_megabytes: 1, compresses: true, ..Rotation::default() };
    assert_eq!(outputs(line), [Output::Stdout, Output::RotatedFile("a.log".into(), rotation)]);
}

#[test]
fn a_log_that_can_not_rotate_is_rejected() {
    for (line, expected) in [
        ("--log-outputs=stderr", "--log-outputs requires a single file path"),
        ("--log-outputs=a,b", "--log-outputs requires a single file path"),
        (
            "--log-outputs=a --log-rotation-config-json={",
            "improperly formatted log rotation config",
        ),
        (
            "--log-outputs=a --log-rotation-config-json={\"maxsize\":\"1\"}",
            "invalid log rotation config: maxsize must be a whole number of 0 or more, not \"1\"",
        ),
    ] {
        let text = rejection(&format!("--enable-log-rotation {line}"));
        assert!(text.starts_with(expected), "{text}");
    }
}

#[test]
fn a_member_without_a_name_is_not_in_its_own_cluster() {
    let config = run("--name=", &[]).expect("options").config;
    assert_eq!(
        (config.name.as_str(), config.initial_cluster.as_str()),
        ("", "default=http://localhost:2380")
    );
}

#[test]
fn an_empty_list_of_urls_leaves_the_default() {
    let options = run("--listen-peer-urls= --listen-metrics-urls=", &[]).expect("options");
    assert_eq!(options.config, defaults());
}

#[test]
fn cipher_suites_go_by_gos_names() {
    for (suites, expected) in [
        ("TLS_AES_128_GCM_SHA256,TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384", None),
        ("TLS_NOPE", Some("unexpected TLS cipher suite \"TLS_NOPE\"")),
        // The suite is not supported, but without TLS it is not used.
        ("TLS_RSA_WITH_AES_128_CBC_SHA", None),
    ] {
        let options = run(&format!("--cipher-suites {suites}"), &[]).expect("options");
        assert_eq!(options.validation_error.as_deref(), expected);
    }
    for flag in ["--auto-tls", "--peer-cert-file=a"] {
        let text = rejection(&format!("{flag} --cipher-suites TLS_RSA_WITH_AES_128_CBC_SHA"));
        assert!(
            text.contains("\"TLS_RSA_WITH_AES_128_CBC_SHA\" is weak and not supported"),
            "{text}"
        );
    }
}

#[test]
fn contradictions_have_etcds_texts() {
    #[rustfmt::skip]
    let table = [
        ("foo", "\"foo\" is not a valid flag"),
        ("--listen-client-urls http://127.0.0.1:1", "--advertise-client-urls is required when --listen-client-urls is set explicitly"),
        ("--heartbeat-interval 0", "--heartbeat-interval must be >0 (set to 0ms)"),
        ("--heartbeat-interval 300", "--election-timeout[1000ms] should be at least as 5 times as --heartbeat-interval[300ms]"),
        ("--election-timeout 60000", "--election-timeout[60000ms] is too long, and should be set less than 50000ms"),
        ("--listen-peer-urls http://example.com:1", "expected IP in URL for binding (http://example.com:1)"),
        ("--feature-gates LeaseCheckpointPersist=true", "enabling feature gate LeaseCheckpointPersist requires enabling feature gate LeaseCheckpoint"),
        ("--auto-compaction-mode foo --auto-compaction-retention 1h", "unknown auto-compaction-mode \"foo\", supported values periodic, revision"),
        ("--logger capnslog", "--logger=capnslog is removed in v3.5"),
        ("--discovery-fallback proxy --discovery-token=a --discovery-endpoints=a:1", "v2 proxy is deprecated, and --discovery-fallback can't be configured as \"proxy\""),
        ("--config-file /nope", "open /nope: no such file or directory"),
        ("--discovery-srv=a --initial-cluster=a=http://a:1", "multiple discovery or bootstrap flags are set. Choose one of \"initial-cluster\", \"discovery-endpoints\" or \"discovery-srv\""),
        ("--discovery-token=t --discovery-endpoints=a,", "--discovery-endpoints must not contain empty endpoints"),
        ("--enable-distributed-tracing --distributed-tracing-sampling-rate=-1", "distributed tracing configurition is not valid: (tracing sampling rate must be positive)"),
        ("--enable-distributed-tracing --distributed-tracing-sampling-rate=1000001", "distributed tracing configurition is not valid: (tracing sampling rate must be less than 1000000)"),
    ];
    for (line, expected) in table {
        let options = run(line, &[]).expect("options");
        assert_eq!(options.validation_error.as_deref(), Some(expected), "{line}");
    }
}

#[test]
fn retention_is_hours_a_duration_or_revisions() {
    let hours = |hours: u64| Some(AutoCompaction::Periodic(Duration::from_secs(hours * 3600)));
    for (mode, retention, expected) in [
        ("periodic", "2", hours(2)),
        ("periodic", "010", hours(10)),
        ("periodic", "60m", hours(1)),
        ("periodic", "0", None),
        ("periodic", "0h", None),
        ("periodic", "", None),
        ("revision", "1000", Some(AutoCompaction::Revision(1000))),
        ("revision", "0", None),
        ("revision", "0s", None),
    ] {
        let line = format!("--auto-compaction-mode={mode} --auto-compaction-retention={retention}");
        let options = run(&line, &[]).expect("options");
        assert_eq!(options.config.auto_compaction, expected, "{line}");
        assert_eq!(options.validation_error, None, "{line}");
    }
    for (retention, expected) in [
        ("-1", "error parsing CompactionRetention: time: missing unit in duration \"-1\""),
        (
            "7d",
            "error parsing CompactionRetention: time: unknown unit \"d\" in duration \"7d\"; write the days as hours: 168h",
        ),
    ] {
        assert_eq!(rejection(&format!("--auto-compaction-retention={retention}")), expected);
    }
    for (flags, expected, warning) in [
        ("=5m --auto-compaction-mode=revision", Some(300_000_000_000), "nothing is compacted"),
        ("=-1h", None, "is negative"),
        ("=9999999999", None, ""),
    ] {
        let options = run(&format!("--auto-compaction-retention{flags}"), &[]).expect("options");
        assert_eq!(options.validation_error, None, "{flags}");
        assert_eq!(options.config.auto_compaction, expected.map(AutoCompaction::Revision));
        assert!(format!("{:?}", options.diagnostics).contains(warning), "{flags}");
    }
}
