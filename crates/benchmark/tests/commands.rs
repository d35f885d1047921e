//! Runs each command as a process, against a member in the test's process.

use std::fs;
use std::process::Command;

use server::TestCluster;
use testkit::process::{self, Output};
use testkit::{PATIENCE, Scratch, must};

/// A running member, and the directory of the commands.
struct Bench {
    dir: Scratch,
    cluster: TestCluster,
}

impl Bench {
    fn new(name: &str) -> Self {
        Self { dir: Scratch::new(name), cluster: TestCluster::start(1).expect("a member") }
    }

    fn run(&self, line: &str) -> Output {
        let endpoint = self.cluster.config(0).listen_client_urls[0].address();
        let mut command = Command::new(env!("CARGO_BIN_EXE_benchmark"));
        command.args(line.split_whitespace()).args(["--endpoints", endpoint]);
        must(process::run(
            command.current_dir(self.dir.path()).env_remove("ARTIFACTS"),
            b"",
            PATIENCE,
        ))
    }

    fn success(&self, line: &str) -> String {
        must(self.run(line).success(line))
    }

    fn failure(&self, line: &str) -> String {
        let output = self.run(line);
        assert_eq!(output.code, 1, "{line}");
        assert!(output.stdout.is_empty(), "{line}");
        String::from_utf8(output.stderr).expect("text")
    }
}

/// The operation and the number of requests in a JSON report.
fn requests(line: &str) -> (String, u64) {
    let text =
        |rest: &str| rest.chars().take_while(|c| !matches!(c, '"' | ',')).collect::<String>();
    let after = |name: &str| line.split_once(name).map(|(_, rest)| text(rest)).unwrap_or_default();
    assert!(line.contains("\"errors\":{}"), "{line}");
    let count = after("\"requests\":").parse().expect("a number");
    (after("\"operation\":\""), count)
}

#[test]
fn every_command_sends_the_configured_number_of_requests() {
    let bench = Bench::new("commands");
    for (line, expected) in [
        ("put --total 200 --clients 8 --conns 3 --key-space-size 50", &[("put", 200)][..]),
        ("put --total 20 --sequential-keys --key-space-size 20 --rate 2000", &[("put", 20)]),
        ("range a z --total 50 --clients 4", &[("range", 50)]),
        ("range --prefix --stream --consistency s --total 20 a", &[("range", 20)]),
        ("range --paginate --limit 5 --keys-only --total 3 ! ~", &[("range", 3)]),
        ("txn-put --total 40 --txn-ops 3 --key-space-size 9", &[("txn-put", 40)]),
        ("txn-mixed --total 1 --rw-ratio 0", &[("txn-mixed-read", 0), ("txn-mixed-write", 1)]),
        ("stm --total 30 --clients 3 --keys 5 --keys-per-txn 2 --isolation ss", &[("stm", 30)]),
        ("stm --total 10 --clients 2 --stm-locker lock-client", &[("stm", 10)]),
        ("stm --total 10 --clients 2 --stm-locker lock-rpc", &[("stm", 10)]),
        ("lease-keepalive --total 30 --clients 2", &[("lease-keepalive", 30)]),
        (
            "watch --streams 3 --watch-per-stream 4 --watched-key-total 2 --key-space-size 2 --sequential-keys --put-total 10",
            &[("watch-create", 12), ("watch-events", 60)],
        ),
        (
            "watch-latency --streams 2 --watchers-per-stream 3 --put-total 10 --put-rate 1000 --prevkv",
            &[("watch-latency-put", 10), ("watch-latency", 60)],
        ),
        ("mvcc put --total 500 --txn --txn-ops 2", &[("mvcc-put", 500)]),
    ] {
        let stdout = bench.success(&format!("{line} --json"));
        let actual: Vec<(String, u64)> =
            stdout.lines().filter(|line| line.starts_with('{')).map(requests).collect();
        let actual: Vec<(&str, u64)> =
            actual.iter().map(|(name, count)| (name.as_str(), *count)).collect();
        assert_eq!(actual, expected, "{line}");
    }
    // The number of reads depends on how long the watchers need to catch up.
    let stdout = bench.success("watch-get --watchers 20 --events 3 --json");
    assert_eq!(requests(stdout.trim()).0, "watch-get");
}

#[test]
fn text_report_has_all_sections() {
    let bench = Bench::new("report");
    let text = bench.success("put --total 100 --check-hashkv --sample");
    for part in [
        "\nSummary:\n  Total:\t",
        "\nResponse time histogram:\n  0.",
        "\nLatency distribution:\n  10% in 0.",
        "\nThis tool's own CPU:\t",
        "\nUNIX-SECOND,MIN-LATENCY-MS,AVG-LATENCY-MS,MAX-LATENCY-MS,AVG-THROUGHPUT\n",
        "\nHashKV Summary:\n\tHashKV: ",
        "\n\tDB size: ",
    ] {
        assert!(text.contains(part), "{part:?} is not in {text}");
    }
    let text = bench.success("range --total 10 --precise key");
    assert!(text.starts_with("bench with linearizable range\n\nSummary:\n"), "{text}");
    let text = bench.success("put --total 10 --report-perfdash");
    let (_, path) = text.trim().rsplit_once(" at ").expect("a path");
    let dash = fs::read_to_string(bench.dir.join(path)).expect("a file");
    assert!(dash.contains("\"Operation\": \"PUT\""), "{dash}");
}

#[test]
fn invalid_commands_report_an_error() {
    let bench = Bench::new("refused");
    for (line, expected) in [
        ("put --key-space-size 0", "expected positive --key-space-size, got (0)\n"),
        ("put --total -1", "expected non-negative --total, got (-1)\n"),
        (
            "txn-put --txn-ops 2",
            "expected --txn-ops no larger than --key-space-size, got txn-ops(2) key-space-size(1)\n",
        ),
        ("stm --txn-wr-percent 101", "expected [0, 100] --txn-wr-percent, got (101)\n"),
        ("stm --keys-per-txn 2", "expected --keys-per-txn between 0 and 1, got (2)\n"),
        ("stm --stm-locker what", "unexpected stm locker \"what\"\n"),
        ("range", "expected at most a key and a range end, got 0\n"),
        ("range --consistency x key", "unknown --consistency \"x\", want l or s\n"),
        ("put --cacert x", "bad tls config: open x: no such file or directory\n"),
    ] {
        assert_eq!(bench.failure(line), expected, "{line}");
    }
    let stderr = bench.failure("put --nope");
    assert!(
        stderr.starts_with("Error: unknown flag: --nope\nUsage:\n  benchmark put [flags]\n"),
        "{stderr}"
    );
    let stderr = bench.failure("nope");
    assert_eq!(
        stderr,
        "Error: unknown command \"nope\" for \"benchmark\"\nRun 'benchmark --help' for usage.\n"
    );
}

#[test]
fn version_flag_prints_etcd_and_quorate_versions() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_benchmark"));
    let output = must(process::succeed(command.arg("--version"), PATIENCE));
    let version = env!("CARGO_PKG_VERSION");
    let expected = format!("benchmark version: 3.7.5\nquorate version: {version}\n");
    assert_eq!(output, expected);
}
