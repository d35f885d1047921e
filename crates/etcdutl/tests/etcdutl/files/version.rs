//! Tests the two ways to ask for the version.

use std::process::Command;

use testkit::process::output_of;

fn stdout(argument: &str) -> String {
    let output = output_of(Command::new(env!("CARGO_BIN_EXE_etcdutl")).arg(argument));
    assert_eq!(output.code, 0, "{output:?}");
    String::from_utf8(output.stdout).expect("text")
}

#[test]
fn the_flag_adds_our_version_to_the_lines_that_scripts_read() {
    let upstream_lines = "etcdutl version: 3.7.5\nAPI version: 3.7\n";
    assert_eq!(stdout("version"), upstream_lines);
    let crate_version = env!("CARGO_PKG_VERSION");
    assert_eq!(stdout("--version"), format!("{upstream_lines}quorate version: {crate_version}\n"));
}
