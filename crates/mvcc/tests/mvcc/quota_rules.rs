//! Parsing of prefix quotas: a rule means what was typed, or is rejected with the cause. A likely
//! typo gets a warning.

use api::range::show_prefix;
use mvcc::quota::{Rules, RulesError};
use proptest::collection::vec;
use proptest::prelude::{ProptestConfig, any, prop_assert, prop_assert_eq, proptest};
use proptest::sample::{Index, select};

/// Inputs, and the rules that they mean in their canonical form, in the order of the prefixes.
const VALID_INPUTS: &[(&str, &[&str])] = &[
    ("", &[]),
    (" , \n", &[]),
    ("* keys=1", &["* keys=1"]),
    ("/* keys=+010", &["/* keys=10"]),
    ("/a/ bytes=1.5GiB", &["/a/ bytes=1610612736"]),
    ("/a/ bytes=1.250MB", &["/a/ bytes=1250000"]),
    ("/a/ bytes=1.0kb", &["/a/ bytes=1000"]),
    ("/a/ bytes=2Ki", &["/a/ bytes=2048"]),
    ("/a/ report-only written=1k/90s", &["/a/ written=1000/1m30s report-only"]),
    ("\t/a/\u{a0}keys=1\u{3000}bytes=2 \r\n", &["/a/ bytes=2 keys=1"]),
    // Commas between rules.
    ("/b/ keys=2,/a/ keys=1,", &["/a/ keys=1", "/b/ keys=2"]),
    ("/a/ keys=1 ,\r\n/b/ keys=2", &["/a/ keys=1", "/b/ keys=2"]),
    ("/a/ keys=1,000/ bytes=2", &["/a/ keys=1", "000/ bytes=2"]),
    ("/a/ keys=1,7* bytes=2", &["/a/ keys=1", "7* bytes=2"]),
    ("/a/ keys=1,2fa bytes=2", &["/a/ keys=1", "2fa bytes=2"]),
    ("/a/ keys=1,10.0.0.1 bytes=2", &["/a/ keys=1", "10.0.0.1 bytes=2"]),
    ("/a/ keys=1, 2024 bytes=2", &["/a/ keys=1", "2024 bytes=2"]),
    ("/a/ keys=1,\n100 bytes=2", &["/a/ keys=1", "100 bytes=2"]),
    ("/a/ bytes=1kB,100 keys=2", &["/a/ bytes=1000", "100 keys=2"]),
    ("100 keys=1,200 keys=2", &["100 keys=1", "200 keys=2"]),
    // Comments.
    ("#/a/ keys=1", &[]),
    ("# none yet", &[]),
    ("# was /b/ keys=2,\r\n/a/ keys=1", &["/a/ keys=1"]),
    ("/a/ keys=1, # /b/ keys=2, /c/ keys=3", &["/a/ keys=1", "/c/ keys=3"]),
    ("/a/ keys=1,# jobs,/c/ keys=3", &["/a/ keys=1", "/c/ keys=3"]),
    // Escapes, and characters outside of ASCII.
    (r"/a\x20b\x2C\xff keys=1", &[r"/a\x20b\x2c\xff keys=1"]),
    (r"/a/\x3a keys=1", &["/a/: keys=1"]),
    (r"prefix\x3d/a/ keys=1", &["prefix=/a/ keys=1"]),
    ("/é/ keys=1", &[r"/\xc3\xa9/ keys=1"]),
    ("/e\u{301}/ keys=1", &[r"/e\xcc\x81/ keys=1"]),
    ("/o’b/ keys=1", &[r"/o\xe2\x80\x99b/ keys=1"]),
    ("/\u{2764}\u{fe0f} keys=1", &[r"/\xe2\x9d\xa4\xef\xb8\x8f keys=1"]),
    ("/c/#a/ keys=1", &[r"/c/\x23a/ keys=1"]),
];

/// Prefixes that look a little like typos, and are not.
const PREFIXES: &str = "user: app:user: /app:user: app:/a/ s3://b/ /a:b/ /ip/::1 env=prod/ /env=prod/* tenant=* \
    /keys=1/ /YQ== {user}:a /a[0]/ /a$b/ /a%20b/ /a/_ /a/. /a-* ./a/ _/ @a/ prefix/ keys \
    :app /a/:8080/ /a/:b:c/ /a/%2F/ /a/%C3%A9/";

/// Causes, and the inputs that are rejected for them.
const REJECTIONS: &[(&str, &[&str])] = &[
    (
        "comma in a number",
        &[
            "/t/* keys=1,000 bytes=1GiB",
            "/t/* bytes=1,5GiB keys=100000",
            "/t/* bytes=2,000MB written=50MiB/1m",
            "/a/ keys=1,000",
            "#/a/ keys=1,000 bytes=2",
            "/a/ keys=1,000,000 bytes=1GB",
            "/a/ keys=1,00,000 bytes=1GB",
            "/a/ keys=1,0000 bytes=1GB",
            "/a/ keys=1, 500 bytes=1GB",
            "/a/ keys=1,,000 bytes=1GB",
            "/a/ keys=1,000 keys=5",
            "/a/ keys=1,5k bytes=1GB",
            "/a/ bytes=1,5Go keys=1",
            "/a/ bytes=1,000.5MB keys=1",
            "/a/ written=1,5MB/1m keys=1",
            "/a/ written=1MB/1,5h keys=1",
            "/a/ keys=1,#/b/ keys=1,000 bytes=2",
        ],
    ),
    ("separate thousands", &["/a/ bytes=1.000MB", "/a/ bytes=1.500B", "/a/ written=2.000kB/1m"]),
    (
        "a whole number",
        &["/a/ keys=1.000", "/a/ keys=1_000", "/a/ keys=10k", "/a/ keys=1e3", "/a/ keys=1;"],
    ),
    ("a size above 0", &["/a/ bytes=", "/a/ bytes=-1", "/a/ bytes=1GB.", "/a/ bytes=99999PiB"]),
    ("needs a period", &["/a/ written=1MB/m", "/a/ written=1MB/1d", "/a/ written=1MB/60"]),
    (
        "is none of",
        &[
            "/a/ keys=1 000",
            "/a/ bytes=1 GiB",
            "/a/ keys = 1",
            "/a/ KEYS=1",
            "\u{feff}# jobs\n/a/ keys=1",
            "- /a/ keys=1",
            "/a b/ keys=1",
            "/a/ keys=1 /b/ keys=2",
            "/a/ keys=1\r/b/ keys=2",
        ],
    ),
    ("has no limit", &["/a/", "/a/,/b/ keys=1", "/a/\nkeys=1", "/a/ report-only", "none"]),
    ("where the prefix should", &["/a/ keys=1, bytes=2", "/a/ keys=1\nreport-only bytes=2"]),
    (
        "comma in a comment",
        &[
            "# small, large keys=5\n/a/ keys=1",
            "# /a/ keys=1, /b/ keys=2",
            "/a/ keys=1, # jobs, cron keys=5",
            "# one, two\n/a/ keys=1",
        ],
    ),
    ("comment after a rule", &["/a/ keys=1 # jobs", "/a/ keys=1 #report-only", "/a/ keys=1 // a"]),
    (
        "only at its end",
        &[
            "/t/*/ keys=1",
            "/t/** keys=1",
            "/t/*: keys=1",
            "„/t/*“ keys=1",
            "/t/*written=1MB/1m keys=1",
        ],
    ),
    ("invisible", &["/a/ keys=1\u{200e}"]),
    ("only looks like", &["/a/ keys=1，000"]),
    (
        "quotation mark",
        &["'/a/' keys=1", "`/a/ keys=1`", "/a/ keys=\"1\"", r#"["/a/ keys=1","/b/ keys=2"]"#],
    ),
];

/// Causes, and the inputs that are accepted with a warning about them.
const WARNINGS: &[(&str, &[&str])] = &[
    ("ends at its first comma", &["#/a/ keys=1,#/b/ keys=2,/c/ keys=3", "# jobs,/a/ keys=1"]),
    (
        "may hide a rule",
        &[
            "# was keys=100 before",
            "# jobs /a/ keys=1\n",
            "/a/ keys=1, # jobs /b/ keys=2",
            r"# jobs\n/a/ keys=1",
            "# jobs\r/a/ keys=1",
            "/a/ keys=1\n# jobs\u{2028}/b/ keys=2",
        ],
    ),
    (
        "invisible",
        &[
            "\u{feff}/a/ keys=1",
            "/a/\u{200b} keys=1",
            "/a\u{200d}/ keys=1",
            "/ten\u{ad}ants/* keys=1",
            "\u{202a}/a/ keys=1",
            "/a/\u{3164} keys=1",
            "/a/\u{fe0f} keys=1",
            "/a/\0 keys=1",
            "\x1b[200~/a/ keys=1",
        ],
    ),
    ("another encoding", &["/m\u{fffd}ller/ keys=1"]),
    ("quotation mark", &["“/a/” keys=1", "‘/a/’ keys=1", "«/a/» keys=1", "`/a/` keys=1"]),
    ("only looks like", &["/t/＊ keys=1", "／a／ keys=1", "/a\u{2013}b/ keys=1", "/a/… keys=1"]),
    (
        "follows a name",
        &[
            "prefix=/a/ keys=1",
            "Prefix=a/ keys=1",
            "prefix:/a/ keys=1",
            "tenant=/a/ keys=1",
            "=/a/ keys=1",
            "--prefix-quotas=/a/ keys=1",
            "ETCD_PREFIX_QUOTAS=a/ keys=1",
        ],
    ),
    (
        "belongs to a limit",
        &["/a/keys=1 bytes=2", "/a/:bytes=1GB keys=1", "Bytes=1GB keys=1", "bytes=0 keys=1"],
    ),
    (
        "placeholder",
        &[
            "/t/{name}/ keys=1",
            "/t/<name>/* keys=1",
            "/t/$NAME/ keys=1",
            "/t-${name}/ keys=1",
            "/t/:id/ keys=1",
            "t/:user_id* keys=1",
            "/t/%i/ keys=1",
            "/t/%s keys=1",
        ],
    ),
    (
        "stands before the prefix",
        &[
            "-/a/ keys=1",
            "•/a/ keys=1",
            "[/a/] keys=1",
            "[a/] keys=1",
            "^/a/ keys=1",
            ";/a/ keys=1",
            "///a/ keys=1",
            "// keys=1",
        ],
    ),
    (
        "only a space there",
        &["/a/: keys=1", "/a: keys=1", "a; keys=1", "/a/= keys=1", "/a/-> keys=1"],
    ),
    ("another slash", &["/a// keys=1", "/a//b/* keys=1"]),
    ("a pattern", &["/a/.* keys=1", "/a/% keys=1", "/a/# keys=1", "/a/... keys=1"]),
];

/// Parses a string as the server parses its flag.
fn read(text: &str) -> Result<Rules, RulesError> {
    Rules::check_list(text)?;
    Rules::parse(&text.split(',').collect::<Vec<_>>())
}

/// The checksum of rules in their plain form. Members of different releases compare it, so it must
/// not change.
fn checksum(rules: &[impl AsRef<str>]) -> u32 {
    let text: String = rules.iter().flat_map(|rule| [rule.as_ref(), ","]).collect();
    crc32c::crc32c(text.as_bytes())
}

fn parsed_checksum(text: &str) -> Result<u32, RulesError> {
    read(text).map(|rules| rules.checksum())
}

#[test]
fn each_valid_input_parses_to_its_canonical_rules() {
    for (text, rules) in VALID_INPUTS {
        assert_eq!(parsed_checksum(text), Ok(checksum(rules)), "{text:?}");
        assert!(Rules::warnings(text).is_empty(), "{text:?}");
    }
    for prefix in PREFIXES.split_whitespace() {
        let rule = format!("{prefix} keys=1");
        assert_eq!(parsed_checksum(&rule), Ok(checksum(&[&rule])), "{rule}");
        assert!(Rules::warnings(&rule).is_empty(), "{rule}");
    }
    // An application that embeds a member gives each rule on its own, so a comma separates nothing
    // there.
    let rules = Rules::parse(&["/a,b/ keys=1"]).expect("a rule");
    assert_eq!(rules.checksum(), checksum(&[r"/a\x2cb/ keys=1"]));
}

#[test]
fn each_rejection_names_the_cause_and_shows_a_rule() {
    for (cause, texts) in REJECTIONS {
        for text in *texts {
            let error = read(text).expect_err(text).to_string();
            assert!(error.contains(cause) && error.contains("write rules like"), "{error}");
        }
    }
}

#[test]
fn a_likely_typo_is_accepted_with_a_warning() {
    for (cause, texts) in WARNINGS {
        for text in *texts {
            read(text).expect(text);
            let warnings = Rules::warnings(text);
            assert!(warnings.concat().contains(cause), "{text:?}: {warnings:?}");
        }
    }
    let long = format!("/{} keys=1", "a".repeat(1 << 20));
    read(&long).expect("a long rule");
    let warning = Rules::warnings(&long).concat();
    assert!(warning.contains("long prefix") && warning.len() < 550, "{warning}");
}

#[test]
fn the_escape_that_a_warning_advises_silences_it_and_keeps_the_meaning() {
    for (prefix, mark) in [
        ("/registry/clusterroles/system:", ":"),
        ("$SYS/", "$"),
        ("prefix=/a/", "="),
        ("/a/\u{200b}", "\u{200b}"),
        ("/t/{name}/", "{"),
        ("/t/:id/", ":"),
        ("/t/%i/", "%"),
        ("/a/keys=1", "="),
        ("//a/", "/"),
        ("`a", "`"),
    ] {
        let typed = format!("{prefix} bytes=1");
        let escaped = escape(mark.as_bytes());
        assert!(Rules::warnings(&typed).concat().contains(&escaped), "{typed}");
        let advised = typed.replacen(mark, &escaped, 1);
        assert!(Rules::warnings(&advised).is_empty(), "{advised}");
        let canonical = format!("{} bytes=1", show_prefix(prefix.as_bytes()));
        for rule in [typed, advised] {
            assert_eq!(parsed_checksum(&rule), Ok(checksum(&[&canonical])), "{rule}");
        }
    }
}

#[test]
fn a_huge_text_gets_a_short_message_with_the_cause() {
    let huge = |piece: &str| piece.repeat((1 << 20) / piece.len());
    let long = "é".repeat(5000);
    let many: Vec<_> = (0..5000).map(|number| format!("/{number}/ keys=1")).collect();
    for (text, cause) in [
        (format!("/a/ keys={}", huge("9")), "a whole number"),
        (huge("/a/ keys=1 "), "is none of"),
        (format!("/a/ keys=1,{} bytes=1", huge("0")), "comma in a number"),
        (format!("# a, {}", huge("é")), "comma in a comment"),
        (format!("/a/ {long}"), "is none of"),
        (format!("/{long} keys=1,/{long}/ keys=1"), "overlap"),
        (many.join(","), "more than 4096 rules"),
    ] {
        let error = read(&text).expect_err(cause).to_string();
        // `etcdctl` cuts a message after 600 columns.
        assert!(error.contains(cause) && error.chars().count() < 550, "{error}");
    }
}

fn escape(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!(r"\x{byte:02x}")).collect()
}

/// Forms of prefixes, in which `N` is a name, and of limits, in which it is a number.
const PREFIX_FORMS: &[&str] = &["/N/", "/N/*", "N/", "tN:", "/é=N/"];
const LIMIT_FORMS: &[&str] =
    &["keys=N", "bytes=N", "keys=N bytes=NkB", "bytes=NMB keys=N report-only", "written=N/1m"];
const SEPARATORS: &[&str] = &[",", ", ", " ,\n", "\n", "\r\n", "\n# a note\n", ",#/old/ keys=1,"];

/// The typos that are inserted around a prefix, between the thousands of a number, or anywhere.
const WRAPPERS: &[(&str, &str)] =
    &[("“", "”"), ("`", "`"), ("'", "'"), ("[", "]"), ("prefix=", ""), ("- ", ""), ("", ";")];
const GROUP_MARKS: &[&str] = &[",", ", ", ".", " ", "'", "_", "\u{a0}", "\u{202f}"];
const INVISIBLE: &[char] = &['\u{ad}', '\u{200b}', '\u{200e}', '\u{2060}', '\u{feff}', '\x7f'];

proptest! {
    #![proptest_config(ProptestConfig {
        failure_persistence: None,
        ..ProptestConfig::with_cases(500)
    })]

    #[test]
    fn a_list_parses_to_its_rules_and_any_typo_is_reported(
        rule_parts in vec(
            (select(PREFIX_FORMS), "[a-z0-9]{0,4}", select(LIMIT_FORMS), 1000..1_000_000_u32),
            1..5,
        ),
        separator in select(SEPARATORS),
        wrapper in select(WRAPPERS),
        group_mark in select(GROUP_MARKS),
        invisible in select(INVISIBLE),
        victim in any::<Index>(),
        position in any::<Index>(),
    ) {
        // Each name begins with another digit, so no two prefixes overlap.
        let prefix = |at: usize| rule_parts[at].0.replace('N', &format!("{at}{}", rule_parts[at].1));
        let limits = |at: usize, mark: &str| {
            let number = rule_parts[at].3;
            rule_parts[at].2.replace('N', &format!("{}{mark}{:03}", number / 1000, number % 1000))
        };
        let rule = |at: usize| format!("{} {}", prefix(at), limits(at, ""));
        let mut rules: Vec<String> = (0..rule_parts.len()).map(rule).collect();
        let expected = Rules::parse(&rules).expect("valid rules");
        prop_assert_eq!(read(&rules.join(separator)), Ok(expected));

        let at = victim.index(rules.len());
        let mut characters: Vec<char> = rules[at].chars().collect();
        let position = position.index(characters.len() + 1);
        characters.insert(position, invisible);
        for mistyped_rule in [
            format!("{}{}{} {}", wrapper.0, prefix(at), wrapper.1, limits(at, "")),
            format!("{} {}", prefix(at), limits(at, group_mark)),
            String::from_iter(characters),
        ] {
            rules[at] = mistyped_rule;
            let text = rules.join(separator);
            prop_assert!(read(&text).is_err() || !Rules::warnings(&text).is_empty(), "{:?}", text);
        }
    }

    #[test]
    fn any_prefix_can_be_written_and_none_is_read_as_another(
        bytes in vec(any::<u8>(), 1..12),
        typed in "[a/:=;$.{}<>é’-]{1,8}",
    ) {
        let canonical_checksum = |prefix: &[u8]| checksum(&[format!("{} keys=1", show_prefix(prefix))]);
        prop_assert_eq!(parsed_checksum(&format!("{} keys=1", escape(&bytes))), Ok(canonical_checksum(&bytes)));
        prop_assert_eq!(parsed_checksum(&format!("{typed} keys=1")), Ok(canonical_checksum(typed.as_bytes())));
    }
}
