//! Tests of `auth apply`.

use testkit::Scratch;
use testkit::etcd::embedded::{Endpoints as _, TestCluster};

use crate::mock::at;

#[test]
fn only_users_with_the_marker_are_deleted_when_they_leave_the_file() {
    let cluster = TestCluster::start(1).expect("a cluster");
    let scratch = Scratch::new("auth-apply");
    std::fs::write(scratch.join("root.txt"), "secret").expect("a file");
    let as_root = |line: &str| at(&[&cluster.endpoint(0)], &format!("--user=root:secret {line}"));
    let apply = |users: &str, marker: &str| {
        let file = scratch.join("users.json");
        let text = format!(r#"{{"users": {{"root": {{"passwordFile": "root.txt"}}{users}}}}}"#);
        std::fs::write(&file, text).expect("a file");
        as_root(&format!("auth apply {} --marker-role={marker}", file.display())).code
    };
    assert_eq!(apply(r#", "kept": {}, "removed": {}"#, "managed"), 0);
    for line in ["user add manual:secret", "role add used", "role grant-permission used read k"] {
        assert_eq!(as_root(line).code, 0, "{line}");
    }
    assert_eq!(as_root("user grant-role manual used").code, 0);
    assert_ne!(apply("", "used"), 0);
    assert_eq!(apply(r#", "kept": {}"#, "managed"), 0);
    assert_eq!(as_root("user list").stdout, "kept\nmanual\nroot\n");
}
