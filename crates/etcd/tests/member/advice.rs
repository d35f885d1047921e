//! After a common mistake, the log names the cause and the next step, and that step works.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

use serde_json::Value;
use testkit::etcd::{Cluster, Launch, THREADS_VARIABLE};
use testkit::{End, Scratch};

use crate::support::{NO_ELECTIONS, add_member, assert_contains, configure, empty};

const MISMATCH: &str = "request sent was ignored by remote peer due to cluster ID mismatch";

/// The lines of the log that have this message.
pub(crate) fn lines(end: &End, message: &str) -> Vec<Value> {
    let lines = end.lines.iter().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    lines.filter(|line| line["msg"] == message).collect()
}

/// Checks the advice in the first line with this message.
#[track_caller]
fn assert_advice(end: &End, message: &str, expected: &str) {
    let lines = lines(end, message);
    let advice = lines.first().and_then(|line| line["advice"].as_str());
    assert!(advice.is_some_and(|advice| advice.contains(expected)), "{expected}:\n{}", end.log());
}

/// Runs an initial member until it has met another cluster. Then runs it until it has stored its
/// own.
fn until_mismatch(launch: impl Fn() -> Launch) -> End {
    // The advice needs a response of the other cluster, whose timeout follows the election timeout.
    let mut member = launch().flags(&NO_ELECTIONS).start_waiting();
    member.wait_for(MISMATCH);
    let end = member.kill();
    // It campaigns only once the initial members are in its Raft log. Killed before that, it would
    // repeat its first startup.
    launch().start_waiting().wait_for_text("is starting a new election");
    end
}

#[test]
fn an_initial_member_with_another_token_gets_advice_once() {
    let mut cluster = Cluster::start("advice-token", 0, &[]);
    let wrong =
        |cluster: &Cluster| cluster.launch(2, 3, "new").flags(&["--initial-cluster-token=other"]);
    let lone_member = cluster.launch(0, 3, "new").start_waiting();
    assert_advice(
        &until_mismatch(|| wrong(&cluster)),
        MISMATCH,
        "the two members differ in --initial-cluster-token",
    );
    drop(lone_member.kill());

    cluster.start_together([0, 1], |cluster, number| cluster.launch(number, 3, "new"));
    let end = until_mismatch(|| wrong(&cluster));
    assert_advice(&end, MISMATCH, "founded with another --initial-cluster-token");
    let mut member = wrong(&cluster).start_waiting();
    member.wait_for(MISMATCH);
    // Each election attempt lasts for at least ten rejected requests per stream.
    for _ in 0..2 {
        member.wait_for_text("is starting a new election");
    }
    let end = member.kill();
    // There are three kinds of lines, and the one about incoming requests appears once for each of
    // the two senders.
    let all = end.lines.iter().filter(|line| line.contains("cluster ID mismatch")).count();
    assert!(lines(&end, MISMATCH).len() == 1 && all <= 4, "{}", end.log());

    fs::remove_dir_all(cluster.data(2)).expect("its data");
    cluster.run(2, 3);
    cluster.put(2, "k");
    assert_eq!(cluster.agree(), 1);

    empty(&mut cluster, 2);
    assert_advice(&cluster.launch(2, 3, "new").end(), "failed to start", "replace the member");
    assert_advice(&until_mismatch(|| wrong(&cluster)), MISMATCH, "has served in the other cluster");
}

#[test]
fn a_new_member_is_led_through_the_steps_of_joining() {
    let cluster = Cluster::start("advice-join", 1, &[]);
    let remove_data = || fs::remove_dir_all(cluster.data(1)).expect("its data");
    let joining = cluster.launch(1, 2, "existing");
    let end = joining.end();
    assert_eq!(lines(&end, "this member has not been added to the running cluster").len(), 1);
    assert_advice(&end, "failed to start", "etcdctl member add");
    assert_advice(&until_mismatch(|| cluster.launch(1, 2, "new")), MISMATCH, "etcdctl member add");
    remove_data();

    add_member(&cluster, 0, 1, true);
    let end = cluster.launch(1, 3, "existing").end();
    let message = "--initial-cluster does not list the members of the running cluster";
    assert_eq!(lines(&end, message).len(), 1, "{}", end.log());
    // The right flag alone does not help any more, and the advice stays.
    for state in ["new", "existing"] {
        let expected = "has added this member, which has founded a cluster of its own";
        assert_advice(&until_mismatch(|| cluster.launch(1, 2, state)), MISMATCH, expected);
    }
    remove_data();
    joining.start().terminate();
}

#[test]
fn a_rejected_start_says_what_to_change() {
    let scratch = Scratch::new("advice-start");
    let server = Launch::new(&scratch.data()).start();
    let used_address = format!("--listen-client-urls=http://{}", server.address);
    let closed = testkit::Port::reserve();
    let unreachable_cluster =
        format!("--initial-cluster=default=http://localhost:2380,b=http://{}", closed.address());
    for (flags, expected) in [
        (&[used_address.as_str()][..], "another process listens at this address"),
        (&["--name=q", "--initial-cluster=n=http://127.0.0.1:1"], "Set --name"),
        (&[&used_address, "--log-outputs=/dev/full"], "another process listens at this address"),
        (&["--initial-cluster=default=http://127.0.0.1:1"], "write the same URLs"),
        (&[&unreachable_cluster, "--initial-cluster-state=existing"], "needs a running member"),
    ] {
        let end = Launch::new(&scratch.join("other")).flags(flags).end();
        assert_advice(&end, "failed to start", expected);
    }
}

#[test]
fn files_that_the_member_may_not_use_lead_to_their_owner() {
    let scratch = Scratch::new("advice-owner");
    let mut launch = Launch::new(&scratch.data());
    launch.start().terminate();
    let user = rustix::process::geteuid();
    if user.is_root() {
        let rights = "-dac_override,-dac_read_search";
        let without = [format!("--bounding-set={rights}"), format!("--inh-caps={rights}")];
        launch = launch.under(&["setpriv", &without[0], &without[1]]);
    }
    for file in ["", "member/snap/db", "member/wal/0000000000000000-0000000000000000.wal"] {
        let path = scratch.data().join(file);
        let before = fs::metadata(&path).expect("a file").permissions();
        fs::set_permissions(&path, Permissions::from_mode(0o000)).expect("no permissions");
        let end = launch.end();
        fs::set_permissions(&path, before).expect("the old permissions");
        assert_advice(&end, "failed to start", &format!("chown -R {} ", user.as_raw()));
    }
}

#[test]
fn a_directory_in_use_is_a_warning() {
    const IN_USE: &str = "another process uses the data directory; waiting until it ends";
    let scratch = Scratch::new("advice-lock");
    let _first = Launch::new(&scratch.data()).start();
    let mut second = Launch::new(&scratch.data()).flags(&["--log-level=warn"]).start_waiting();
    second.wait_for(IN_USE);
    assert_advice(&second.kill(), IN_USE, "its own --data-dir");
}

#[test]
fn settings_that_have_no_effect_are_named() {
    let scratch = Scratch::new("advice-ignored");
    let end = Launch::new(&scratch.data()).env("ETCD_DEBUG", "true").start().terminate();
    assert_advice(&end, "unrecognized environment variable", "ETCD_LOG_LEVEL=debug");

    let launch = configure(&scratch, "quota-backend-byte: 1").env("ETCD_VERSION", "3");
    // The server would inherit this one, and name it.
    let launch = launch.env(THREADS_VARIABLE, "");
    let end = launch.start().terminate();
    assert_advice(
        &end,
        "unrecognized key in the configuration file",
        "did you mean quota-backend-bytes?",
    );
    assert!(!end.log().contains("these are ignored"), "{}", end.log());
    let launch =
        launch.flags(&["--self-heal", "--discovery-password=hunter2"]).env("ETCD_NAME", "a");
    let log = launch.start().terminate().log();
    assert_contains(&log, "these are ignored: ETCD_NAME, --discovery-password, --self-heal;");
    assert!(!log.contains("hunter2"), "{log}");
}

#[test]
fn the_database_of_another_cluster_is_rejected_before_any_file_changes() {
    const DB: &str = "member/snap/db";
    let scratch = Scratch::new("advice-foreign");
    Launch::new(&scratch.data()).start().terminate();
    Launch::new(&scratch.join("other"))
        .flags(&["--initial-cluster-token=other"])
        .start()
        .terminate();
    fs::copy(scratch.join("other").join(DB), scratch.data().join(DB)).expect("a copy");
    fs::write(scratch.data().join("member/snap/db.tmp.1"), "an orphan").expect("a file");
    let files = || {
        let dirs = ["member", "member/snap", "member/wal"].map(|name| scratch.data().join(name));
        let entries = dirs.iter().flat_map(|dir| fs::read_dir(dir).expect("a folder").flatten());
        entries.map(|entry| (entry.path(), fs::read(entry.path()).ok())).collect::<BTreeMap<_, _>>()
    };
    let before = files();
    for flags in [
        &[][..],
        &["--self-heal"],
        &["--force-new-cluster"],
        &["--self-heal", "--force-new-cluster"],
    ] {
        let end = Launch::new(&scratch.data()).flags(flags).end();
        assert_advice(&end, "failed to start", "etcdutl snapshot restore");
        assert!(files() == before, "{flags:?}");
    }
}
