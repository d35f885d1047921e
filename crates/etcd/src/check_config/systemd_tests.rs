//! Compares our readers of units and environment files with the systemd of this machine.

use std::fs;
use std::path::Path;
use std::process::Command;

use testkit::Scratch;
use testkit::process::output_of;

use super::invocation::Variables;
use super::{env_file, unit};
use crate::file::budget::Budget;

const ANALYZE: &str = "/usr/bin/systemd-analyze";
/// `systemd-analyze` opens no `EnvironmentFile=`. This program has the same parser, and prints the
/// variables. It also expands `$` and drops empty values, so no case has those.
const GENERATOR: &str =
    "/lib/systemd/user-environment-generators/30-systemd-environment-d-generator";

/// A word as systemd prints it, if it has only the special characters of these tests.
fn quoted(word: &str) -> String {
    let is_plain = !word.is_empty() && !word.contains([' ', '\t', '\r', '\n', '\\', '"', '\'']);
    if is_plain { word.to_owned() } else { format!("{word:?}") }
}

fn stdout_of(command: &mut Command) -> String {
    String::from_utf8(output_of(command).stdout).expect("text")
}

#[test]
fn units_are_read_as_by_systemd_analyze() {
    if !Path::new(ANALYZE).exists() {
        return testkit::skip("the comparison with systemd, which is not installed");
    }
    let scratch = Scratch::new("analyze");
    let path = scratch.join("etcd-test.service");
    for lines in [
        r#"ExecStart=/etcd a\sb 'c\td' "e\"f" g\\h \'i"#,
        r#"ExecStart=/etcd a\,b c\ d "e\.f""#,
        r#"ExecStart=-/etcd a"b c"d '' 100%% %N #e"#,
        "ExecStart=/etcd a \\ \n  --b",
        "ExecStart=/etcd a \\\\\n  --b",
        "ExecStart=/etcd a \\\r\n  --b\r",
        "ExecStart=/etcd a\\\n# c \\\n; d\n b \\\n\nc",
        "ExecStart=/etcd a\u{a0}b\u{a0}\n\u{a0}Environment=A=1",
        "ExecStart=/etcd a\nExecStart=\nExecStart = /etcd b\n[Install]\nEnvironment=A=1",
        "ExecStart=/etcd\nEnvironment=A=1\nEnvironment=\nEnvironment=B=2 B=3 C=\nEnvironment",
        "ExecStart=/etcd\nEnvironment=A=a\\sb \"B=c d\" C='e\\\\f' 1D=2 E-F=3",
    ] {
        let text = format!("[Service]\n{lines}\n");
        fs::write(&path, &text).expect("a unit");
        let mut analyze = Command::new(ANALYZE);
        analyze.args(["verify", "--man=no"]).arg(&path).env_clear();
        // At this level it prints the unit. It needs no other unit for that.
        analyze.env("SYSTEMD_LOG_LEVEL", "debug").env("SYSTEMD_UNIT_PATH", scratch.path());
        let dump = stdout_of(&mut analyze);
        let fields = |name: &str| {
            let dumped = dump.lines().map(|line| line.trim_start_matches('\t'));
            let mut values = Vec::from_iter(dumped.filter_map(|line| line.strip_prefix(name)));
            values.sort_unstable();
            values
        };

        let ours = unit::parse("etcd-test.service", "host", &[text], Budget::default());
        let ours = ours.expect(lines);
        let mut command = vec!["/etcd".to_owned()];
        command.extend(ours.flags.iter().map(|flag| quoted(flag)));
        assert_eq!(fields("Command Line: "), [command.join(" ")], "{lines:?}");
        let variables = ours.variables.iter().map(|(name, value)| format!("{name}={value}"));
        assert_eq!(fields("Environment: "), Vec::from_iter(variables), "{lines:?}");
    }
}

#[test]
fn environment_files_are_read_as_by_the_parser_of_systemd() {
    if !Path::new(GENERATOR).exists() {
        return testkit::skip("the comparison with systemd, which is not installed");
    }
    let scratch = Scratch::new("generator");
    fs::create_dir(scratch.join("environment.d")).expect("a directory");
    for text in [
        "# a\n; b\n\n  A = one two \r\nB='x \\ \"'\n",
        "A=a,\\\nb\nB=\"c\n\\\"d\\e\\\nf\" \n",
        "A='a' \"b\" c 'd'\rB=\\'x\\ ",
        "\u{feff}A=1\nB=2",
        "A-B='x\nA=1'\n1A=2\nB=3",
        "export A=1\nB=2",
        "A=a,\\\r\nb\r\n",
        "A=\"a\\\r\nb\"",
        "A=a,\\ \nb\nB=1",
        "A=\"x\nB=2\n",
        "A='a' # b\nB=c # d",
        "A=a\u{a0}\n\u{a0}B=1",
    ] {
        fs::write(scratch.join("environment.d/etcd.conf"), text).expect("a file");
        let mut generator = Command::new(GENERATOR);
        let output = stdout_of(generator.env_clear().env("XDG_CONFIG_HOME", scratch.path()));
        // The other variables are from the files of this machine.
        let theirs = output.lines().filter(|line| line.starts_with("A=") || line.starts_with("B="));

        let mut variables = Variables::new();
        env_file::read(text.as_bytes(), &mut variables, &mut Budget::default()).expect(text);
        let ours = variables.iter().map(|(name, value)| format!("{name}={}", quoted(value)));
        assert_eq!(Vec::from_iter(theirs), Vec::from_iter(ours), "{text:?}");
    }
}
