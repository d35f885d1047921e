use super::*;

fn parse_line(line: &str) -> String {
    let arguments: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
    match parse(&arguments) {
        Ok(parsed) => format!("{:?} {:?}", parsed.values, parsed.rest),
        Err(UsageError::Help) => "help".to_owned(),
        Err(UsageError::FlagError(error)) => error.to_string(),
    }
}

#[test]
fn go_syntax() {
    #[rustfmt::skip]
    let table = [
        ("--name a -data-dir=b", r#"[("name", "a"), ("data-dir", "b")] []"#),
        ("-pre-vote --unsafe-no-fsync=false", r#"[("pre-vote", "true"), ("unsafe-no-fsync", "false")] []"#),
        ("--name a foo --name b", r#"[("name", "a")] ["foo", "--name", "b"]"#),
        ("--name a -- -x", r#"[("name", "a")] ["-x"]"#),
        ("--nope", "flag provided but not defined: -nope"),
        ("--experimental-initial-corrupt-check --proxy off", r#"[("experimental-initial-corrupt-check", "true"), ("proxy", "off")] []"#),
        ("--data-dri=a", "flag provided but not defined: -data-dri; did you mean --data-dir?"),
        ("--debug", "flag provided but not defined: -debug; it was replaced by --log-level=debug"),
        ("--name", "flag needs an argument: -name"),
        ("---name", "bad flag syntax: ---name"),
        ("-h", "help"),
        ("--pre-vote=maybe", "invalid boolean value \"maybe\" for -pre-vote: parse error"),
        ("--max-txn-ops=-1", "invalid value \"-1\" for flag -max-txn-ops: parse error"),
        ("--max-txn-ops=many", "invalid value \"many\" for flag -max-txn-ops: parse error"),
        ("--initial-cluster-state=zzz", "invalid value \"zzz\" for flag -initial-cluster-state: invalid value"),
        ("--v2-deprecation=not-yet", "invalid value \"not-yet\" for flag -v2-deprecation: invalid value \"not-yet\"; remove the setting, because the v2 store is gone"),
        ("--cors=http://a/b", "invalid value \"http://a/b\" for flag -cors: URL address does not have the form \"host:port\": http://a/b"),
        ("--cors=https://a,http://b:1", r#"[("cors", "https://a,http://b:1")] []"#),
        ("--cors=*", r#"[("cors", "*")] []"#),
        ("--cluster-active-size=3", r#"[("cluster-active-size", "3")] []"#),
        ("--cluster-active-size 3", r#"[("cluster-active-size", "true")] ["3"]"#),
    ];
    for (line, expected) in table {
        assert_eq!(parse_line(line), expected, "{line}");
    }
}
