//! Tests the two ways to ask for the version.

use crate::mock::etcdctl;

fn stdout(argument: &str) -> String {
    let run = etcdctl(&[argument]);
    assert_eq!(run.code, 0, "{run:?}");
    run.stdout
}

#[test]
fn the_flag_adds_our_version_to_the_lines_that_scripts_read() {
    let etcd_lines = "etcdctl version: 3.7.5\nAPI version: 3.7\n";
    assert_eq!(stdout("version"), etcd_lines);
    let quorate_version = env!("CARGO_PKG_VERSION");
    assert_eq!(stdout("--version"), format!("{etcd_lines}quorate version: {quorate_version}\n"));
}
