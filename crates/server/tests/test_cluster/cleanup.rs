//! Checks that clusters leave their process as they found it. Each test has a process of its own.

use std::process::Command;
use std::sync::{Barrier, mpsc};
use std::{env, fs, thread};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use server::{Config, LaunchError, TestCluster};
use testkit::process::{self, Output};
use testkit::{PATIENCE, Scratch, Wait, must};
use tokio::runtime::{Builder, Runtime};

use crate::{connect, put};

/// Is set in the process that runs only one test.
const ALONE: &str = "TEST_RUNS_ALONE";
const CLUSTERS: usize = 50;

/// Runs the calling test again in a new process, with an empty temporary directory. Returns the
/// output of that process, or `None` within it.
fn run_alone() -> Option<Output> {
    if env::var_os(ALONE).is_some() {
        return None;
    }
    let scratch = Scratch::new("test-cluster");
    let mut test = Command::new(env::current_exe().expect("the test binary"));
    test.args(["--exact", thread::current().name().expect("the name of the test")]);
    test.env(ALONE, "1").env("TMPDIR", scratch.path());
    Some(must(process::run(&mut test, b"", PATIENCE * 3 / 2)))
}

/// Runs `test` in a process of its own, and checks that it leaves nothing behind.
fn leaves_nothing(test: impl FnOnce()) {
    if let Some(output) = run_alone() {
        let text = output.text() + &String::from_utf8_lossy(&output.stderr);
        return assert!(text.contains("ok. 1 passed"), "exit {}: {text}", output.code);
    }
    // With its first runtime, tokio opens a pair of sockets for the rest of the process.
    drop(runtime());
    let before = footprint();
    test();
    assert_eq!(fs::read_dir(env::temp_dir()).expect("a directory").count(), 0);
    // A few threads are not joined, but end by themselves.
    must(Wait::new(PATIENCE / 2).until("the process to be as before", || {
        let after = footprint();
        if after == before { Ok(()) } else { Err(format!("{after:#?} was {before:#?}")) }
    }));
    let logger = tracing::subscriber::NoSubscriber::default();
    tracing::subscriber::set_global_default(logger).expect("there is no global logger");
}

/// The threads, descriptors, mapped data files, signal handlers and limits of this process.
fn footprint() -> Vec<String> {
    let read = |path: &str| fs::read_to_string(path).expect("a file");
    let paths = |dir| fs::read_dir(dir).expect("a directory").flatten().map(|entry| entry.path());
    let threads = paths("/proc/self/task").flat_map(|task| fs::read_to_string(task.join("comm")));
    let descriptors = paths("/proc/self/fd").flat_map(fs::read_link);
    // The link of the directory that is being read has no fixed place in the list.
    let descriptors = descriptors.filter(|target| !target.starts_with("/proc"));
    let mut items: Vec<String> = threads.collect();
    items.extend(descriptors.map(|target| target.display().to_string()));
    let text = read("/proc/self/status") + &read("/proc/self/limits") + &read("/proc/self/maps");
    let marks = ["SigCgt", "SigIgn", "Umask", "Max ", "quorate-test-"];
    let lines = text.lines().filter(|line| marks.iter().any(|mark| line.contains(mark)));
    items.extend(lines.map(str::to_owned));
    items
}

fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().expect("a runtime")
}

fn limit_descriptors(current: Option<u64>) {
    let limit = Rlimit { current, ..getrlimit(Resource::Nofile) };
    setrlimit(Resource::Nofile, limit).expect("a limit");
}

/// Runs 50 tests at once, of which every fifth has three members. Each panics while all clusters
/// run, with an open watch. Returns the errors of the clusters that did not start.
fn panic_in_many_tests() -> Vec<LaunchError> {
    let all_started = Barrier::new(CLUSTERS);
    let (refusals, errors) = mpsc::channel();
    let test = |number: usize| {
        let cluster = TestCluster::start(if number.is_multiple_of(5) { 3 } else { 1 });
        all_started.wait();
        let cluster = match cluster {
            Ok(cluster) => cluster,
            Err(error) => {
                refusals.send(error).expect("a receiver");
                panic!("on purpose");
            }
        };
        runtime().block_on(async {
            let client = connect(&cluster.endpoints()).await;
            let _watcher = client.watch("k").await.expect("a watch");
            put(&client, &number.to_string()).await;
            // This starts the threads that hash passwords.
            drop(client.user_add("ann", "password").await);
            // The cluster is dropped first, while the client is connected.
            let _cluster = cluster;
            panic!("on purpose");
        });
    };
    thread::scope(|scope| {
        let tests: Vec<_> = (0..CLUSTERS).map(|number| scope.spawn(move || test(number))).collect();
        for test in tests {
            let payload = test.join().expect_err("a panic");
            assert_eq!(payload.downcast_ref(), Some(&"on purpose"));
        }
    });
    errors.try_iter().collect()
}

#[test]
fn fifty_tests_panic_while_their_clusters_run() {
    if env::var_os(ALONE).is_some() {
        limit_descriptors(Some(4096));
    }
    leaves_nothing(|| {
        let errors = panic_in_many_tests();
        assert!(errors.is_empty(), "{errors:?}");
    });
}

#[test]
fn clusters_beyond_the_descriptor_limit_are_refused() {
    if env::var_os(ALONE).is_some() {
        limit_descriptors(Some(1024));
    }
    leaves_nothing(|| {
        let errors = panic_in_many_tests();
        assert!((1..CLUSTERS).contains(&errors.len()), "{errors:?}");
        for error in errors.iter().map(ToString::to_string) {
            assert!(error.contains("limit of 1024") && error.contains("`ulimit -n`"), "{error}");
        }
        drop(TestCluster::start(3).expect("the descriptors are free again"));
    });
}

#[test]
fn a_failed_start_leaves_nothing_behind() {
    type Mistake = (fn(&mut Config), &'static str);
    let mistakes: [Mistake; 7] = [
        (|config| config.heartbeat_ms = 0, "--heartbeat-interval must be >0"),
        (|config| config.self_heal = true, "supports neither"),
        (|config| config.advertise_client_urls.clear(), "must advertise a client URL"),
        (|config| config.auth_token = "unknown".to_owned(), "auth"),
        (|config| config.initial_cluster = "other=http://127.0.0.1:1".to_owned(), "member-2"),
        (|config| config.listen_metrics_urls = config.listen_peer_urls.clone(), "already in use"),
        (|config| config.data_dir = env::current_exe().expect("a file"), "ot a directory"),
    ];
    leaves_nothing(|| {
        for size in [0, 8, usize::MAX] {
            let error = TestCluster::start(size).expect_err("a wrong size").to_string();
            assert_eq!(error, format!("a test cluster has 1 to 7 members, not {size}"));
        }
        for (mistake, expected) in mistakes {
            let in_last_member = |config: &mut Config| {
                if config.name == "member-2" {
                    mistake(config);
                }
            };
            let error = TestCluster::start_with(3, in_last_member).expect_err(expected).to_string();
            assert!(error.contains(expected), "{error}");
        }
        let in_a_panic = || drop(TestCluster::start_with(1, |_| panic!("on purpose")));
        thread::spawn(in_a_panic).join().expect_err("a panic");
    });
}

#[test]
fn restarts_leave_nothing_behind() {
    leaves_nothing(|| {
        let mut cluster = TestCluster::start(3).expect("a cluster");
        (0..3).for_each(|index| cluster.restart(index).expect("a restart"));
    });
}

#[test]
fn a_member_that_ends_the_process_says_why_without_a_logger() {
    if let Some(output) = run_alone() {
        let text = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.code, 1, "{text}");
        return assert!(text.contains("failed to") && text.contains("member-0"), "{text}");
    }
    let cluster = TestCluster::start(1).expect("a cluster");
    let dir = cluster.config(0).data_dir.join("member/wal");
    fs::rename(&dir, dir.with_file_name("moved")).expect("a rename");
    runtime().block_on(async {
        let client = connect(&cluster.endpoints()).await;
        // These fill a WAL segment, and the next one cannot be created.
        for _ in 0..20 {
            put(&client, &"v".repeat(1 << 20)).await;
        }
    });
}
