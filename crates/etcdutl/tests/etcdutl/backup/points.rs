//! Restore points: times as people and the program `date` write them, and the printed flags.

use std::process::Command;

use testkit::process::output_of;

use super::support::Setup;

#[test]
fn the_output_of_date_names_the_same_time_in_each_zone() {
    let mut setup = Setup::new();
    setup.follow("", "stored a base").stop();
    // The second of the two times is in an hour that Berlin's clocks repeat.
    let times =
        [("@1593606600", "2020-07-01T12:30:00.0"), ("@1603589400", "2020-10-25T01:30:00.0")];
    // These need no database of zones.
    for zone in ["UTC0", "CET-1CEST,M3.5.0,M10.5.0/3", "<+0545>-5:45", "<-03>3", "CST-8"] {
        setup.env_vars = vec![("TZ", zone.to_owned())];
        for (time, expected) in times {
            for format in ["--", "-u", "-R", "-Ins", "--rfc-3339=seconds", "+%a %d %b %Y %r %Z"] {
                let mut date = Command::new("date");
                date.env("TZ", zone).env("LC_ALL", "C").args(["-d", time, format]);
                let text = String::from_utf8(output_of(&mut date).stdout).expect("text");
                let output = output_of(setup.command("get --at").arg(&text));
                let log = String::from_utf8_lossy(&output.stderr);
                assert!(log.contains(&format!("from before {expected}")), "{zone} {text}: {log}");
            }
        }
    }
}

#[test]
fn now_is_the_newest_revision_and_the_future_is_called_that() {
    let setup = Setup::new();
    setup.back_up("", 2..=3);
    assert_eq!(setup.succeeds("get --at now"), "\"k\" \"3\"\n");
    assert_eq!(setup.succeeds("diff --from 2 --to now").lines().count(), 2);
    assert_eq!(setup.succeeds("history --to now").lines().count(), 2);
    setup.fails_with("restore --at now --tolerance 0", "revision 3 or later");
    setup.fails_with("restore --at @9000000000 --tolerance 100000d", "is in the future: it is now");
    let (code, out, log) = setup.run("history --to @9000000000");
    assert!(code == 0 && out.lines().count() == 2 && log.contains("in the future"), "{log}");
}

#[test]
fn the_flags_for_the_other_members_repeat_an_explicit_bump() {
    let setup = Setup::new();
    setup.back_up("", 2..=3);
    let flags = setup.succeeds("restore --data-dir bumped --bump-revision=7");
    assert!(flags.ends_with(" --bump-revision 7\n"), "{flags}");
}

#[test]
fn a_restore_exceeds_the_revisions_of_all_timelines() {
    const AHEAD_OF_THE_CLOCK: i64 = 1 << 60;
    let mut setup = Setup::new();
    setup.back_up("", 2..=3);
    setup.serve_bumped("", AHEAD_OF_THE_CLOCK);
    setup.follow("", "stored a base").stop();
    let pair = "--initial-cluster=default=http://localhost:2380,other=http://127.0.0.1:1";
    for (dir, flags) in ["--timeline 1", "--bump-revision 7", pair].into_iter().enumerate() {
        let result = setup.succeeds(&format!("restore --data-dir {dir} --at 2 {flags} -w json"));
        let result: serde_json::Value = serde_json::from_str(&result).expect("JSON");
        assert!(result["bump_revision"].as_i64() > Some(AHEAD_OF_THE_CLOCK), "{result}");
    }
}
