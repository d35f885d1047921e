use std::collections::BTreeMap;

use super::*;

fn variables(text: &str) -> Result<String, String> {
    let mut variables = BTreeMap::new();
    let warnings = env_file::read(text.as_bytes(), &mut variables, &mut Budget::default())?;
    let pairs = variables.iter().map(|(name, value)| format!("{name}=<{value}>"));
    Ok(pairs.chain(warnings).collect::<Vec<_>>().join(" "))
}

#[test]
fn a_file_without_export_is_read_as_by_systemd() {
    for (text, expected) in [
        ("# a\n; b\n\n  A = one two \r\nB=\nA2='x \\ \"'\n", r#"A=<one two> A2=<x \ "> B=<>"#),
        ("A=a,\\\nb\nB=\"c\n\\\"d\\e\\\nf\" \n", "A=<a,b> B=<c\n\"d\\ef>"),
        ("A=1\nA={\"size\": $B}", "A=<{\"size\": $B}>"),
        (
            "\nETCD_NAME=${HOST}",
            "ETCD_NAME=<${HOST}> line 2: ETCD_NAME has a variable or a comment, which systemd keeps as part of the value",
        ),
    ] {
        assert_eq!(variables(text).as_deref(), Ok(expected));
    }
}

#[test]
fn a_file_with_export_is_read_as_by_a_shell() {
    let text =
        "#!/bin/sh\nIP=10.0.0.1 # mine\nexport A=http://$IP:1,\"${IP} b\"'$IP'; B=x#y\nexport B\n";
    let expected = "A=<http://10.0.0.1:1,10.0.0.1 b$IP> B=<x#y> IP=<10.0.0.1>";
    assert_eq!(variables(text).as_deref(), Ok(expected));
}

#[test]
fn what_cannot_be_read_is_named_by_its_line() {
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
        let error = variables(text).expect_err(text);
        assert!(error.starts_with(expected), "{error}");
    }
}

#[test]
fn a_file_that_the_member_would_get_otherwise_is_rejected() {
    for (text, cause) in
        [("\u{feff}A=1\n", "byte order mark"), ("A\0=\0", "UTF-16"), ("export A=1\r\n", "CRLF")]
    {
        let error = variables(text).expect_err(text);
        assert!(error.contains(cause), "{error}");
    }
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
        ("ExecStart=/etcd", "expected one ExecStart="),
        ("ExecStart=\nExecStart=/bin/sh -c etcd", "it runs /bin/sh, not the server"),
        ("ExecStart=\nExecStart=/etcd-wrapper", "it runs /etcd-wrapper, not the server"),
        ("Environment=A=%m", "only systemd knows %m"),
        ("Environment='A=1", "a quotation mark is not closed"),
        ("EnvironmentFile=/no/such/file", "/no/such/file: no such file"),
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
