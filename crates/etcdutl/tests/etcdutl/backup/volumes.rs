//! Restores to the root of a volume.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use platform::{Disk as _, OsDisk};

use super::support::Setup;

fn setup_with(dirs: &[&str]) -> Setup {
    let setup = Setup::new();
    setup.put("k", "2");
    setup.follow("", "stored a base").stop();
    for dir in dirs {
        fs::create_dir_all(setup.dir.join(dir)).expect("a folder");
    }
    setup
}

fn names(setup: &Setup, dir: &str) -> Vec<String> {
    OsDisk.list(&setup.dir.join(dir)).expect("a folder")
}

#[test]
fn a_member_starts_on_a_new_volume() {
    let mut setup = setup_with(&["volume/lost+found", "volume/.snapshot/hourly/member"]);
    let lost = setup.dir.join("volume/lost+found");
    fs::set_permissions(&lost, fs::Permissions::from_mode(0o000)).expect("a mode");
    setup.succeeds("restore --data-dir volume");
    setup.serve("volume");
    assert_eq!(setup.call(async |client| client.get("k").await).kvs[0].value, "2");
    assert_eq!(names(&setup, "volume"), [".snapshot", "lost+found", "member"]);
    fs::set_permissions(&lost, fs::Permissions::from_mode(0o700)).expect("a mode");
}

#[test]
fn the_wal_may_have_a_volume_that_a_failure_leaves_as_it_was() {
    let setup = setup_with(&[]);
    for (data_dir, wal_dir) in [("a", "log"), ("b", "b/log"), ("c", "c/member/wal")] {
        for dir in [data_dir, wal_dir] {
            fs::create_dir_all(setup.dir.join(dir).join("lost+found")).expect("a folder");
        }
        let before = (names(&setup, data_dir), names(&setup, wal_dir));
        let restore = format!("restore --data-dir {data_dir} --wal-dir {wal_dir}");
        let failing = format!("{restore} --mark-compacted --bump-revision {}", u64::MAX);
        setup.fails_with(&failing, "too large");
        assert_eq!((names(&setup, data_dir), names(&setup, wal_dir)), before);
        setup.succeeds(&restore);
        let written = names(&setup, wal_dir);
        assert!(written[0].ends_with(".wal") && written.contains(&"lost+found".into()));
        setup.fails_with(&format!("restore --wal-dir {wal_dir}"), "exists");
        assert_eq!(names(&setup, wal_dir), written);
    }
}

#[test]
fn what_may_be_data_is_rejected() {
    let setup = setup_with(&["a/lost+found/#12", "b/lost+found", "b/member", "c/.git", "d", "e"]);
    fs::write(setup.dir.join("d/lost+found"), "a file").expect("a file");
    for dir in ["a", "b", "c", "d"] {
        let before = names(&setup, dir);
        setup.fails_with(&format!("restore --data-dir {dir}"), "not empty or could not be read");
        setup.fails_with(&format!("restore --wal-dir {dir}"), "exists");
        assert_eq!(names(&setup, dir), before);
    }
    setup.fails_with("restore --data-dir e --wal-dir e", "exists");
    assert!(names(&setup, "e").is_empty());
}
