use super::*;

/// The settings of a file, written as flags.
fn read(bytes: &[u8]) -> Result<String, String> {
    let contents = parse(bytes)?;
    let flags = contents
        .values
        .0
        .iter()
        .map(|assignment| format!("{}={}", assignment.setting.name, assignment.text));
    Ok(flags.collect::<Vec<_>>().join(" "))
}

#[track_caller]
fn check(text: &str, expected: &str) {
    assert_eq!(read(text.as_bytes()).as_deref(), Ok(expected), "{text}");
}

#[track_caller]
fn check_rejected(text: &str, expected: &str) {
    assert_eq!(read(text.as_bytes()).expect_err(text), expected);
}

#[test]
fn numbers_have_many_forms() {
    for text in
        ["5000", "+5000", "5e3", "5E+3", "5_000", "5000.0", "0x1388", "\"5000\"", "' 5000 '"]
    {
        check(&format!("snapshot-count: {text}"), "snapshot-count=5000");
    }
    check("quota-backend-bytes: 9223372036854775807", "quota-backend-bytes=9223372036854775807");
    check("quota-backend-bytes: -1", "quota-backend-bytes=-1");
    for text in ["1e20", "99999999999999999999"] {
        let expected = format!("line 1: snapshot-count: {text:?} is too large");
        check_rejected(&format!("snapshot-count: {text}"), &expected);
    }
    for text in ["5.5", "-1", "many", "5 000", "5,000", "1e99", "true"] {
        let expected =
            format!("line 1: snapshot-count: {text:?} is not a whole number of 0 or more");
        check_rejected(&format!("snapshot-count: {text}"), &expected);
    }
}

#[test]
fn booleans_and_durations_have_many_forms() {
    for text in ["false", "False", "no", "off", "n", "\"false\"", "0"] {
        check(&format!("pre-vote: {text}"), "pre-vote=false");
    }
    check_rejected("\npre-vote: maybe", "line 2: pre-vote: \"maybe\" is not true or false");
    for text in ["100000000", "1e8", "\"100000000\""] {
        check(&format!("warning-apply-duration: {text}"), "warning-apply-duration=100000000ns");
    }
    let (config, diagnostics) = configuration("corrupt-check-time: 300").expect("as in etcd");
    assert_eq!(config.corrupt_check_time.as_nanos(), 300);
    assert!(diagnostics.contains("counts 300 as nanoseconds"), "{diagnostics}");
    check("warning-apply-duration: 100ms", "warning-apply-duration=100ms");
    check_rejected(
        "warning-apply-duration: 5 s",
        "line 1: warning-apply-duration: \"5 s\" is not a duration like 100ms or 1h30m",
    );
}

#[test]
fn a_text_stays_as_it_was_written() {
    for (text, expected) in
        [("010", "010"), ("1e3", "1e3"), ("yes", "yes"), ("'~'", "~"), ("“a”", "“a”")]
    {
        check(&format!("name: {text}"), &format!("name={expected}"));
    }
    check(
        "initial-cluster: >\n  a=http://a:1,\n  b=http://b:1\n",
        "initial-cluster=a=http://a:1, b=http://b:1",
    );
}

#[test]
fn empty_values_leave_the_default() {
    for text in ["", "~", "null", "\"\"", "''", "# nothing"] {
        check(
            &format!(
                "name: {text}\nsnapshot-count: {text}\npre-vote: {text}\nlisten-client-urls: {text}\ninitial-cluster-state: {text}\npeer-transport-security: {text}\n"
            ),
            "",
        );
    }
    check("log-outputs: []\ncors: ''\nhost-whitelist: []", "");
    for text in ["", "\n\n", "# nothing\n", "---\n", "{}", "~", "\u{feff}"] {
        check(text, "");
    }
}

#[test]
fn keys_may_have_any_letter_case_and_come_twice() {
    check("NAME: a\nSnapshot-Count: 7", "name=a snapshot-count=7");
    check("name: a\nname: b", "name=b");
    // The lowercase key comes last and takes effect, as in etcd.
    check("name: a\nName: b", "name=b name=a");
    check("Peer-Transport-Security: {Cert-File: a}", "peer-cert-file=a");
}

#[test]
fn lists_may_be_one_text() {
    check("log-outputs: [stderr, a.log]", "log-outputs=stderr,a.log");
    check("log-outputs: stderr", "log-outputs=stderr");
    check(
        "listen-client-urls: [http://127.0.0.1:1, http://127.0.0.1:2]",
        "listen-client-urls=http://127.0.0.1:1,http://127.0.0.1:2",
    );
    check("feature-gates: {CompactHashCheck: true}", "feature-gates=CompactHashCheck=true");
    check_rejected("name: [a]", "line 1: name: expected a text, not a list");
    check_rejected("name: {a: b}", "line 1: name: expected a text, not a section");
}

#[test]
fn the_rules_of_quotas_stay_apart_and_none_is_dropped_silently() {
    for (value, expected) in [
        ("\n- /a/ keys=1 # one, two\n- /b/ keys=2", "/a/ keys=1,/b/ keys=2"),
        ("\n- /a/ keys=1\n- 100 bytes=2", "/a/ keys=1\n100 bytes=2"),
        ("['/a/ keys=1', '100 bytes=2']", "/a/ keys=1\n100 bytes=2"),
        ("[/a/ keys=1,100 bytes=2]", "/a/ keys=1,100 bytes=2"),
        ("['# jobs', /a/ keys=1]", "# jobs\n/a/ keys=1"),
        ("[]\nprefix-quotas: /a/ keys=1", "/a/ keys=1"),
    ] {
        check(&format!("prefix-quotas: {value}"), &format!("prefix-quotas={expected}"));
    }
    for (value, cause) in
        [("\n- /a/: keys=1", "without a colon"), ("\n  /a/: keys=1", "without a colon")]
    {
        let error = read(format!("prefix-quotas: {value}").as_bytes()).expect_err(value);
        assert!(error.contains(cause), "{error}");
    }
    for (value, cause) in [
        ("/a/ keys=1\nprefix-quotas: /b/ keys=2", "line 2: prefix-quotas is given twice"),
        ("[]\n---\nprefix-quotas: /b/ keys=2", "line 3: prefix-quotas is not read after"),
    ] {
        let diagnostics =
            parse(format!("prefix-quotas: {value}").as_bytes()).expect(value).diagnostics;
        assert!(
            matches!(&diagnostics[..], [Diagnostic::Warning(text)] if text.contains(cause)),
            "{diagnostics:?}"
        );
    }
}

#[test]
fn each_key_of_the_reference_gives_its_setting() {
    for setting in settings::all() {
        let Some(key) = setting.file_key() else { continue };
        let gives_setting = |value: &str| {
            let text =
                key.rsplit('.').fold(value.to_owned(), |inner, key| format!("{{{key}: {inner}}}"));
            parse(text.as_bytes()).is_ok_and(|contents| contents.values.given(setting).is_some())
        };
        let values = [setting.default, "''", "a", "http://a:1", "[0xc02f]"];
        assert!(values.into_iter().any(gives_setting), "{key}");
    }
}

#[test]
fn sections_stand_for_flags() {
    check(
        "peer-transport-security:\n  cert-file: a\n  client-cert-auth: true\n  allowed-cn: []\nsocket-options:\n  reuse-address: true\n",
        "peer-cert-file=a peer-client-cert-auth=true socket-reuse-address=true",
    );
    check("client-transport-security: {cert-file: a}", "cert-file=a");
    check(
        "discovery-config: {client: {endpoints: [a]}, token: t}",
        "discovery-endpoints=a discovery-token=t",
    );
    check(
        "discovery-config: {client: {secure: {cacert: a}, auth: {token: t}}}",
        "discovery-auth-token=t discovery-cacert=a",
    );
    check_rejected(
        "peer-transport-security: a",
        "line 1: peer-transport-security must be a section with keys",
    );
}

#[test]
fn encodings_and_line_ends_do_not_matter() {
    let text = "name: é\nsnapshot-count: 7\n";
    for bytes in [
        text.as_bytes().to_vec(),
        format!("\u{feff}{text}").into_bytes(),
        format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
        text.replace('\n', "\r\n").into_bytes(),
        text.replace('\n', "\r").into_bytes(),
        text.replace(' ', "\t").into_bytes(),
    ] {
        assert_eq!(read(&bytes).as_deref(), Ok("name=é snapshot-count=7"), "{bytes:x?}");
    }
    let error = read(b"a: b\nname: \xe9\n").expect_err("Latin-1");
    assert!(error.starts_with("line 2: the encoding"), "{error}");
}

#[test]
fn json_is_yaml() {
    check(
        "{\n\t\"name\": \"a\\u00e9\",\n\t\"data-dir\": \"\\/d\",\n\t\"snapshot-count\": 7\n}\n",
        "data-dir=/d name=aé snapshot-count=7",
    );
}

#[test]
fn anchors_are_followed() {
    check("name: &n a\ndata-dir: *n", "data-dir=a name=a");
    check("x: &x {name: a, wal-dir: b}\n<<: *x\nwal-dir: c", "name=a wal-dir=c");
    check_rejected("a: &a [*a]", "line 1: an alias refers to a node that contains it");
}

#[test]
fn unrecognized_keys_are_reported() {
    let text =
        "nope: 1\ncert-file: ''\nconfig-file: b\nforce: c\npeer-transport-security: {d: e}\n";
    let contents = parse(text.as_bytes()).expect("contents");
    assert!(contents.values.0.is_empty());
    let keys = ["cert-file", "config-file", "force", "nope", "peer-transport-security.d"];
    let lines = [2, 3, 4, 1, 5];
    let diagnostics: Vec<_> =
        keys.iter().zip(lines).map(|(key, line)| Diagnostic::unknown_key(key, line)).collect();
    assert_eq!(contents.diagnostics, diagnostics);
}

#[test]
fn errors_come_together_and_name_key_line_and_value() {
    check_rejected(
        "name: a\npre-vote: maybe\ninitial-cluster-state: old\nlisten-client-urls: http://a b:1\n",
        "line 3: initial-cluster-state: \"old\" is not one of new, existing; line 4: listen-client-urls: parse \"http://a b:1\": invalid character \" \" in host name; line 2: pre-vote: \"maybe\" is not true or false",
    );
    check_rejected(
        "name=a",
        "line 1: the file must consist of keys and values, like \"name: etcd-1\"",
    );
    for (text, hint) in [
        ("peer-transport-security:\n\tcert-file: a\n", "not with tabs"),
        ("a: b\nname:\u{a0}c\n", "no-break space"),
        ("name:\u{a0}c\n", "no-break space"),
    ] {
        let reason = read(text.as_bytes()).expect_err(text);
        assert!(reason.starts_with("line ") && reason.contains(hint), "{reason}");
    }
}

#[test]
fn depth_is_bounded_with_and_without_aliases() {
    let brackets =
        |levels: usize| format!("x: {}{}", "[".repeat(levels - 1), "]".repeat(levels - 1));
    let dashes = |levels: usize| format!("x:\n{}a", "- ".repeat(levels - 1));
    let aliases = |levels: usize| {
        let lines = (3..=levels).map(|level| format!("x: &{level} [*{}]\n", level - 1));
        format!("x: &2 []\n{}", lines.collect::<String>())
    };
    for shape in [&brackets as &dyn Fn(usize) -> String, &dashes, &aliases] {
        check(&shape(100), "");
        for levels in [101, 60_000] {
            let error = read(shape(levels).as_bytes()).expect_err("too deep");
            assert!(error.contains("more than 100 levels"), "{error}");
        }
    }
}

#[test]
fn own_keys_win_over_merged_ones_and_an_earlier_merge_over_a_later_one() {
    check(
        "name: a\n<<: {name: b, wal-dir: b}\n<<: {wal-dir: c, data-dir: c}",
        "data-dir=c name=a wal-dir=b",
    );
    check(
        "b: &b {name: b, wal-dir: b}\nname: a\n<<: [*b, {wal-dir: c, data-dir: c}]",
        "data-dir=c name=a wal-dir=b",
    );
}

#[test]
fn a_merge_of_anything_but_sections_is_named_in_a_warning() {
    for text in ["name: &a a\n<<: *a", "<<: [{name: a}, b]", "peer-transport-security: {<<: a}"] {
        let diagnostics = parse(text.as_bytes()).expect("accepted").diagnostics;
        let is_named = matches!(&diagnostics[..], [Diagnostic::Warning(text)] if text.contains("<< is not merged"));
        assert!(is_named, "{text}: {diagnostics:?}");
    }
}

#[test]
fn the_largest_useful_lists_fit_into_the_budget() {
    let rules = (0..4096).map(|number| format!("- /{number:0200}/ keys=1\n")).collect::<String>();
    let hosts = (0..50_000).map(|number| format!("- host{number}.example\n")).collect::<String>();
    configuration(&format!("prefix-quotas:\n{rules}host-whitelist:\n{hosts}")).expect("valid");
}

#[test]
fn reports_are_bounded() {
    let keys = (0..1500).map(|number| format!("k{number}: 1\n")).collect::<String>();
    let diagnostics = parse(keys.as_bytes()).expect("valid").diagnostics;
    assert!(
        matches!(&diagnostics[1000..], [Diagnostic::Warning(text)] if text.contains("500 more"))
    );
    let error = read(format!("pre-vote: {}", "€".repeat(100_000)).as_bytes()).expect_err("invalid");
    assert!(error.len() < 5000 && error.ends_with("is not true or false"), "{error}");
}

/// The configuration that a file results in, and its warnings.
fn configuration(text: &str) -> Result<(server::Config, String), String> {
    let contents = parse(text.as_bytes())?;
    let (config, ..) = crate::options::convert(&contents.values)?;
    Ok((config, format!("{:?}", contents.diagnostics)))
}

#[test]
fn go_fields_that_restrict_access_take_effect() {
    let (config, diagnostics) = configuration(
        "client-transport-security: {cert-file: a, key-file: b}
peer-transport-security: {cert-file: a, key-file: b}
ClientTLSInfo: {CRLFile: one, AllowedCN: 'Example, Inc.', CipherSuites: [0xc02f, 47]}
peertl\u{17f}info: {crlfile: two, ALLOWEDHOSTNAME: peer.test, ServerName: all.test}
ListenClientUrls: [{Scheme: https, Host: '127.0.0.1:1'}]
advertise-client-urls: https://127.0.0.1:1",
    )
    .expect("valid");
    let clients = config.client_tls;
    let peers = config.peer_security;
    assert_eq!((clients.crl, peers.crl), (Some("one".into()), Some("two".into())));
    assert_eq!(clients.allowed_common_names, ["Example, Inc."]);
    assert_eq!(peers.allowed_host_names, ["peer.test"]);
    assert_eq!((clients.cipher_suites.len(), peers.cipher_suites.len()), (1, 0));
    assert_eq!(peers.server_name.as_deref(), Some("all.test"));
    assert_eq!(config.listen_client_urls[0].as_str(), "https://127.0.0.1:1");
    assert_eq!(diagnostics, "[]");
}

#[test]
fn a_restriction_is_never_dropped_silently() {
    for text in ["PeerTLSInfo: {MinVersion: 772}", "CORS: {'https://a': {}}"] {
        assert!(configuration(text).expect(text).1.contains("has no effect, as in etcd"));
    }
    for (text, expected) in [
        ("PeerTLSInfo: {CRLFile: a}\npeer-crl-file: b", "contradicts"),
        ("PeerTLSInfo: {AllowedCN: a}\npeer-transport-security: {allowed-cn: [b]}", "contradicts"),
        ("PeerTLSInfo: {CipherSuites: [1]}", "none of these cipher suites is known"),
        ("PeerTLSInfo: {CipherSuites: [47]}\npeer-auto-tls: true", "is weak"),
        ("PeerTLSInfo: {CipherSuites: [47]}\ncipher-suites: [TLS_AES_128_GCM_SHA256]", "already"),
        ("PeerTLSInfo: a", "must be a section"),
    ] {
        let error = configuration(text).expect_err(text);
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn allowed_names_stay_as_they_were_written() {
    for names in [&[][..], &[""], &["a", "b"], &["a,b"], &[" a", "[]"]] {
        let text = format!("peer-transport-security: {{allowed-cn: {names:?}}}");
        assert_eq!(
            configuration(&text).expect("valid").0.peer_security.allowed_common_names,
            names
        );
    }
}
