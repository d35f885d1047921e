use std::collections::BTreeMap;

use super::*;

type Reader = fn(&[u8], &mut Variables, &mut Budget) -> Result<Vec<String>, String>;

/// The variables, followed by the warnings.
fn read_with(read: Reader, bytes: &[u8]) -> Result<String, String> {
    let mut variables = BTreeMap::new();
    let warnings = read(bytes, &mut variables, &mut Budget::default())?;
    let pairs = variables.iter().map(|(name, value)| format!("{name}=<{value}>"));
    Ok(pairs.chain(warnings).collect::<Vec<_>>().join(" "))
}

#[test]
fn an_environment_file_is_read_as_by_systemd() {
    const IGNORED: &str = "systemd ignores this line, because";
    #[rustfmt::skip]
    let cases: [(&[u8], &str, &str); 16] = [
        (b"# a\n; b\n\n  A = one two \r\nB=\nA2='x \\ \"'\n", r#"A=<one two> A2=<x \ "> B=<>"#, ""),
        (b"A=a,\\\nb\nB=\"c\n\\\"d\\e\\\nf\" \n", "A=<a,b> B=<c\n\"d\\ef>", ""),
        (b"A=1\nA={\"size\": $B}", "A=<{\"size\": $B}>", ""),
        (b"A='a' \"b\" c 'd'\rB=\\'x\\ ", "A=<abc 'd'> B=<'x >", ""),
        (b"# M\xfcller\nA=1", "A=<1>", ""),
        (b"\xef\xbb\xbf# a=b\nA=1", "A=<1>", ""),
        (b"#A=1 \\\n#  2\nB=1", "B=<1>", ""),
        (b"\xef\xbb\xbfA=1\nB=2", "B=<2>", "line 1: IGNORED it begins with a byte order mark"),
        (b"A=1\n[Service]\nB=2", "A=<1> B=<2>", "line 2: IGNORED it is not NAME=value"),
        (b"A-B='x\nC=1'\n1A=2", "", "line 1: IGNORED it is not NAME=value line 3: IGNORED"),
        (b"export A=1\nB=2", "B=<2>", "line 1: IGNORED it begins with export"),
        (b"A=a,\\\r\nb\r\n", "A=<a,>", "line 2: IGNORED it is not"),
        (b"A=\"x\nB=2\n", "A=<x\nB=2\n>", "line 1: A has a quotation mark that is not closed"),
        (b"# a \\\nA=1", "A=<1>", "line 1: the comment ends with a backslash"),
        (b"ETCD_NAME='a' # b", "ETCD_NAME=<a# b>", "line 1: ETCD_NAME has a variable or a comment"),
        (b"\nETCD_NAME=${HOST}", "ETCD_NAME=<${HOST}>", "line 2: ETCD_NAME has a variable or a comment"),
    ];
    for (bytes, variables, warning) in cases {
        let actual = read_with(env_file::read, bytes).expect("a file that systemd reads");
        let rest = actual.strip_prefix(variables).expect(&actual).trim_start();
        assert!(rest.starts_with(&warning.replace("IGNORED", IGNORED)), "{actual}");
        assert_eq!(rest.is_empty(), warning.is_empty(), "{actual}");
    }
}

#[test]
fn a_file_with_export_is_read_as_by_a_shell() {
    let text =
        "#!/bin/sh\nIP=10.0.0.1 # mine\nexport A=http://$IP:1,\"${IP} b\"'$IP'; B=x#y\nexport B\n";
    assert!(shell_script::is_script(text.as_bytes()) && !shell_script::is_script(b"exported=1"));
    let actual = read_with(shell_script::read, text.as_bytes()).expect("a script");
    let expected =
        "A=<http://10.0.0.1:1,10.0.0.1 b$IP> B=<x#y> IP=<10.0.0.1> it is read as a shell";
    assert!(actual.starts_with(expected), "{actual}");
}

#[test]
fn what_a_script_cannot_say_is_named_by_its_line() {
    let doubling = format!("export A=xx\n{}", "A=$A$A\n".repeat(40));
    for (text, expected) in [
        ("A=1\n[Service]", "line 2: expected NAME=value"),
        ("name: a", "line 1: expected NAME=value"),
        ("A=\"x\ny\"\nB='z", "line 3: a quotation mark is not closed"),
        ("export A=$(hostname)", "line 1: only a shell knows"),
        ("B=1\nexport A=`B`", "line 2: only a shell knows"),
        ("B=1\nexport A=${B:-2}", "line 2: only a shell knows"),
        ("export A=$HOME", "line 1: only a shell knows"),
        (&doubling, "line 20: the configuration expands to more than 4194304 bytes"),
    ] {
        let error = read_with(shell_script::read, text.as_bytes()).expect_err(text);
        assert!(error.starts_with(expected), "{error}");
    }
}

#[test]
fn a_file_that_its_reader_could_not_use_is_rejected() {
    let cases: [(Reader, &[u8], &str); 5] = [
        (env_file::read, b"A\0=\0", "UTF-16"),
        (env_file::read, b"A=1\nB=M\xfcller", "line 2: systemd reads no file"),
        (env_file::read, "A=\u{ffff}".as_bytes(), "not UTF-8"),
        (shell_script::read, "\u{feff}export A=1\n".as_bytes(), "byte order mark"),
        (shell_script::read, b"export A=1\r\n", "CRLF"),
    ];
    for (read, bytes, cause) in cases {
        let error = read_with(read, bytes).expect_err(cause);
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn a_path_that_cannot_be_written_stops_the_start_and_nothing_is_created() {
    let scratch = testkit::Scratch::new("unwritable");
    std::fs::write(scratch.join("file"), "").expect("a file");
    std::os::unix::fs::symlink("unmounted/a", scratch.join("link")).expect("a link");
    let root = scratch.path().display();
    for (flags, cause) in [
        ("--access-log=DIR/new/a --wal-dir=DIR/new/wal --log-outputs=DIR/log,/dev/null", None),
        ("--log-outputs=DIR/new/log --enable-log-rotation", None),
        ("--log-outputs=DIR/new/log", Some("cannot open the log")),
        ("--access-log=DIR/file/etcd/a", Some("cannot open the access log")),
        ("--access-log=DIR", Some("cannot open the access log")),
        ("--access-log=DIR/link", Some("cannot open the access log")),
        ("--data-dir=DIR/file", Some("cannot access data directory")),
        ("--data-dir=DIR/link/data", Some("cannot access data directory")),
        ("--wal-dir=DIR/file/wal", Some("cannot access data directory")),
    ] {
        let line = format!("--data-dir=DIR/data {flags}").replace("DIR", &root.to_string());
        let flags: Vec<String> = line.split(' ').map(str::to_owned).collect();
        let problems = check(&flags, &Vec::new(), "");
        let errors = problems.iter().filter(|problem| problem.stops_start);
        let causes = errors.map(|problem| problem.message.split([':', '/']).next().map(str::trim));
        assert_eq!(Vec::from_iter(causes.flatten()), Vec::from_iter(cause), "{line}: {problems:?}");
    }
    assert_eq!(std::fs::read_dir(scratch.path()).expect("a directory").count(), 2);
}

#[test]
fn each_rejected_flag_is_reported_and_the_others_are_kept() {
    let line =
        "--nope 1 --name --x --gone --pre-vote --max-txn-ops many --old=1 --data-dir=d --wal-dir";
    let arguments: Vec<String> = line.split(' ').map(str::to_owned).collect();
    let (valid_flags, problems) = split_invalid_flags(&arguments);
    assert_eq!(valid_flags, ["--name", "--x", "--pre-vote", "--data-dir=d"]);
    let flags = ["-nope", "-gone", "-max-txn-ops", "-old", "-wal-dir"];
    assert_eq!(problems.len(), flags.len(), "{problems:?}");
    for (problem, flag) in problems.iter().zip(flags) {
        assert!(problem.stops_start && problem.message.contains(flag), "{problem:?}");
    }
}

#[test]
fn only_an_unknown_flag_has_advice() {
    let (_, problems) =
        split_invalid_flags(&["--data-dri=a", "--max-txn-ops=1; 2"].map(String::from));
    let unknown = Problem {
        advice: Some("did you mean --data-dir?".to_owned()),
        ..Problem::error("flag provided but not defined: -data-dri")
    };
    let invalid = Problem::error("invalid value \"1; 2\" for flag -max-txn-ops: parse error");
    assert_eq!(problems, [unknown, invalid]);
}

#[test]
fn the_default_tokens_are_no_problem_and_a_wrong_cost_is_one() {
    let check = |flag: &str| check(&["--data-dir=unused", flag].map(String::from), &Vec::new(), "");
    assert_eq!(check("--auth-token=simple"), []);
    let problems = check("--bcrypt-cost=1");
    assert!(matches!(&problems[..], [only] if only.message.contains("bcrypt")), "{problems:?}");
}

fn describe(invocation: Result<Invocation, String>) -> String {
    invocation
        .map_or_else(|reason| reason, |parsed| format!("{:?} {:?}", parsed.flags, parsed.variables))
}

#[test]
fn a_unit_is_read_as_by_systemd() {
    let unit = "[Unit]\nExecStart=no\n[Service]\nEnvironment=A=%l \"B=--x 'y z'\"\nEnvironmentFile=-/no/such/file\n\
                ExecStart=-/usr/bin/etcd $B \\\n# a comment\n  --name=${A}-%i$$ $NONE\n";
    for (drop_in, expected) in [
        ("", r#"["--x", "y z", "--name=h-1$"] {"A": "h", "B": "--x 'y z'"}"#),
        (
            "Environment=\nEnvironment=C=1\nExecStart=\nExecStart=/etcd-v3.5 ${C}",
            r#"["1"] {"C": "1"}"#,
        ),
        ("ExecStart=\nExecStart=:@/etcd name $B", r#"["$B"]"#),
        ("ExecStart=\nExecStart=/etcd \\x41", "only systemd decodes \\x"),
        ("Environment=A=a\\,b", "systemd ignores a line Environment="),
        ("ExecStart=/etcd", "expected one ExecStart="),
        ("ExecStart=\nExecStart=/bin/sh -c etcd", "it runs /bin/sh, not the server"),
        ("ExecStart=\nExecStart=/etcd-wrapper", "it runs /etcd-wrapper, not the server"),
        ("Environment=A=%m", "only systemd knows %m"),
        ("Environment='A=1", "a quotation mark is not closed"),
        ("EnvironmentFile=/no/such/file", "/no/such/file: no such file"),
        ("EnvironmentFile=-/no/*.env", "only systemd expands -/no/*.env"),
    ] {
        let files = [unit.to_owned(), format!("[Service]\n{drop_in}")];
        let actual =
            describe(unit::parse("etcd@1.service", "h.example", &files, Budget::default()));
        assert!(actual.starts_with(expected), "{drop_in}: {actual}");
    }
}

#[test]
fn a_pod_is_read_as_by_the_kubelet() {
    let name = "{name: A, valueFrom: {fieldRef: {fieldPath: metadata.name}}}";
    let secret =
        |name| format!("{{name: {name}, valueFrom: {{secretKeyRef: {{name: a, key: b}}}}}}");
    let doubling = format!("{{name: A, value: xx}}{}", ", {name: A, value: $(A)$(A)}".repeat(40));
    for (fields, expected) in [
        (
            format!("command: [etcd, --a=$(A)], args: [$$(A), $(B)], env: [{name}]"),
            r#"["--a=p", "$(A)", "$(B)"] {"A": "p"}"#,
        ),
        (format!("args: [--a], env: [{}]", secret("B")), r#"["--a"] {}"#),
        (
            format!("args: [--a=$(B)], env: [{}]", secret("B")),
            "only Kubernetes knows the value of B",
        ),
        (format!("env: [{}]", secret("ETCD_NAME")), "only Kubernetes knows the value of ETCD_NAME"),
        ("envFrom: [{}]".to_owned(), "only Kubernetes knows the value of envFrom"),
        ("command: [sh, -c, etcd]".to_owned(), "it runs sh, not the server"),
        (format!("env: [{doubling}]"), "the configuration expands to more than 4194304 bytes"),
    ] {
        let pod = format!(
            "metadata: {{name: p}}\nspec: {{containers: [{{name: a}}, {{name: etcd, {fields}}}]}}"
        );
        let actual = describe(pod::parse(&pod));
        assert!(actual.starts_with(expected), "{fields}: {actual}");
    }
    assert!(describe(pod::parse("name: a")).starts_with("expected a pod"));
}

#[test]
fn only_an_unescaped_backslash_at_the_very_end_continues_a_line() {
    for (end, is_continued) in [("\\", true), ("\\\r", true), ("\\ ", false), ("\\\\", false)] {
        let unit = format!("[Service]\nExecStart=/etcd\nDescription=a {end}\n  --b\n");
        let invocation = unit::parse("etcd.service", "h", &[unit], Budget::default());
        assert_eq!(invocation.expect("a unit").warnings.is_empty(), is_continued, "{end:?}");
    }
}

#[test]
fn lines_that_systemd_ignores_are_named() {
    let scratch = testkit::Scratch::new("unit");
    let file = scratch.join("etcd.env");
    std::fs::write(&file, "export ETCD_A=1\nETCD_B=2\n").expect("a file");
    let unit = format!(
        "[Service]\nEnvironmentFile={}\nExecStart=/etcd\n  --token secret\n",
        file.display()
    );
    let invocation =
        unit::parse("etcd.service", "h", &[unit, "Environment=C=3".to_owned()], Budget::default())
            .expect("a unit");
    assert_eq!(Vec::from_iter(invocation.variables.keys()), ["ETCD_B"]);
    let warnings = invocation.warnings.join("\n");
    for start in ["with --token;", "with Environment;", "with export"] {
        assert!(warnings.contains(start), "{warnings}");
    }
}

#[test]
fn all_files_of_a_source_share_one_budget() {
    let scratch = testkit::Scratch::new("budget");
    let write = |name: &str, text: &str| {
        std::fs::write(scratch.join(name), text).expect("a file");
        scratch.join(name).display().to_string()
    };
    let comment = format!("#{}\nETCD_A=1\n", "x".repeat(1_000_000));
    let env_file = write("etcd.env", &comment);
    let read_env_files = |count| source::read(&vec![Source::EnvFile(&env_file); count]);
    assert!(read_env_files(4).is_ok());
    let service = "[Service]\nExecStart=/etcd\n";
    let includes = format!("EnvironmentFile={env_file}\n").repeat(5);
    let including_unit = write("a.service", &format!("{service}{includes}"));
    let extended_unit = write("b.service", service);
    std::fs::create_dir(scratch.join("b.service.d")).expect("a directory");
    for number in 0..5 {
        write(&format!("b.service.d/{number}.conf"), &comment);
    }
    for result in [read_env_files(5), unit::read(&including_unit), unit::read(&extended_unit)] {
        let error = describe(result);
        assert!(error.contains("expands to more than 4194304 bytes"), "{error}");
    }
}

#[test]
fn a_restriction_in_godebug_stops_only_a_member_with_tls() {
    for (scheme, is_refused) in [("http", false), ("https", true)] {
        let url = format!("--listen-peer-urls={scheme}://127.0.0.1:2380");
        let problems = check(&["--data-dir=unused".to_owned(), url], &Vec::new(), "tlskex=pq");
        let is_refusal =
            |problem: &Problem| problem.stops_start && problem.message.contains("tlskex");
        assert_eq!(problems.iter().any(is_refusal), is_refused, "{problems:?}");
    }
}
