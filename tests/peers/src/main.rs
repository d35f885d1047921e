//! `cargo xtask peers`: tests a member made of the crates transport and raft in a cluster with
//! etcd.
//!
//! The same scenario is run with each version of etcd. etcd is alone at first, and has compacted
//! its log. Our member joins as a learner, so it gets a snapshot. It is promoted, and etcd needs it
//! to commit. It becomes the leader, and etcd forwards requests to it. Another etcd joins, and gets
//! its snapshot from our member, which then transfers leadership back and is removed.

#![expect(clippy::print_stdout, reason = "reports for people to read")]

mod parity;
mod raft_member;

use std::path::Path;
use std::process::{Command, ExitCode};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use harness::Outcome;
use harness::process;
use harness::server::{Member, Server, free_port, http_get};
use harness::tools::{self, Tools};

use raft_member::RaftMember;

/// The timeout of each command and each step.
const TIMEOUT: Duration = Duration::from_secs(40);
/// How long to retry a command that etcd rejects for a while, because a learner is not ready or a
/// member was not connected for long enough.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);
/// Our member does not publish a name, so etcd does not count it as started, and would reject
/// membership changes.
const NO_STRICT_RECONFIG: &str = "--strict-reconfig-check=false";
/// The number of entries that releases before 3.6 keep after a snapshot, whatever the settings.
const CATCH_UP: usize = 5000;

fn main() -> ExitCode {
    let parse = |mut args: lexopt::Parser| match args.next()? {
        Some(arg) => Err(arg.unexpected()),
        None => Ok(()),
    };
    harness::main("usage: cargo xtask peers", parse, |()| run())
}

/// Runs the scenario with each version of etcd that is installed.
///
/// # Errors
/// If nothing can run on this machine.
fn run() -> Result<bool, String> {
    let started_at = Instant::now();
    let mut outcome = Outcome::default();
    let tools = tools::prepare(&mut outcome.skipped)?;
    let dir = tools.work.join("peers");
    let _ = std::fs::remove_dir_all(&dir);
    run_scenario(&tools, &dir.join("3.7.5"), &tools.bin("etcd"), &mut outcome);
    if tools.has_35() {
        run_scenario(&tools, &dir.join("3.5.1"), &tools.bin35("etcd"), &mut outcome);
    }
    Ok(outcome.finish("peers", started_at))
}

fn run_scenario(tools: &Tools, dir: &Path, etcd: &Path, outcome: &mut Outcome) {
    let name = dir.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let mut steps = Steps { name: &name, started_at: Instant::now(), outcome };
    if let Err(reason) = Scenario::run_steps(tools, dir, etcd, &mut steps) {
        steps.outcome.case(&format!("{name} the rest"), Err(reason));
    }
}

/// Records the steps that have succeeded.
struct Steps<'a> {
    name: &'a str,
    started_at: Instant,
    outcome: &'a mut Outcome,
}

impl Steps<'_> {
    fn done(&mut self, what: &str) {
        println!("{} {:5.1} s {what}", self.name, self.started_at.elapsed().as_secs_f64());
        self.outcome.case(what, Ok(()));
    }
}

/// The first etcd, and our member.
struct Scenario<'a> {
    tools: &'a Tools,
    first: Server,
    our_member: RaftMember,
}

impl<'a> Scenario<'a> {
    fn run_steps(
        tools: &'a Tools,
        dir: &Path,
        etcd: &Path,
        steps: &mut Steps<'_>,
    ) -> Result<(), String> {
        let member = Member::new(dir.join("n1"));
        let is_old = etcd == tools.bin35("etcd");
        let mut args = vec!["--snapshot-count=5", NO_STRICT_RECONFIG];
        args.extend((!is_old).then_some("--snapshot-catchup-entries=2"));
        let first = Server::start(etcd, &member, &args)?;
        if is_old {
            fill(tools, &first)?;
        }
        for number in 0..20 {
            let key = format!("early{number}");
            etcdctl(tools, &first, &["put", &key, "value"])?;
        }
        let port = free_port();
        let url = format!("http://127.0.0.1:{port}");
        let peers = format!("--peer-urls={url}");
        etcdctl(tools, &first, &["member", "add", "ours", "--learner", &peers])?;
        let our_member = RaftMember::join(&dir.join("ours"), port, &member.peer_url())?;
        let mut scenario = Scenario { tools, first, our_member };
        steps.done("our member reads the members from etcd's page");

        let etcd_id = scenario.our_member.others().next().ok_or("no other member")?;
        let etcd_port = parity::Port { port: member.peer_port, id: etcd_id };
        let our_port = parity::Port { port, id: scenario.our_member.config.id };
        let cluster_id = scenario.our_member.config.cluster_id;
        let comparison =
            std::thread::spawn(move || parity::check(etcd_port, our_port, cluster_id, is_old));
        let request_count = scenario.our_member.run_while(comparison)??;
        steps.done(&format!("both peer ports answer {request_count} requests alike"));

        scenario.catch_up_as_learner(steps)?;
        scenario.promote(steps)?;
        scenario.stay_idle(steps)?;
        scenario.lead(steps)?;
        let second = scenario.add_second_etcd(dir, etcd, steps)?;
        scenario.leave(&second, steps)
    }

    /// Runs etcdctl while our member runs.
    fn etcdctl(&mut self, args: &[&str]) -> Result<String, String> {
        self.try_etcdctl(args)?
    }

    /// Runs etcdctl while our member runs. The outer error is our member's, the inner one
    /// etcdctl's.
    fn try_etcdctl(&mut self, args: &[&str]) -> Result<Result<String, String>, String> {
        let mut command = self.tools.etcdctl(&self.first.endpoint());
        command.args(["--command-timeout=20s"]).args(args);
        self.our_member.run_while(in_background(command, args.join(" ")))
    }

    /// Retries an etcdctl command until it succeeds.
    fn etcdctl_retried(&mut self, args: &[&str]) -> Result<String, String> {
        let deadline = Instant::now() + RETRY_TIMEOUT;
        loop {
            let result = self.try_etcdctl(args)?;
            if result.is_ok() || Instant::now() > deadline {
                return result;
            }
            self.our_member.run_for(Duration::from_millis(200))?;
        }
    }

    fn catch_up_as_learner(&mut self, steps: &mut Steps<'_>) -> Result<(), String> {
        self.our_member
            .run_until("the snapshot of etcd", |our_member| our_member.snapshot_index() > 0)?;
        let db = self.our_member.db.display().to_string();
        let mut check = Command::new(self.tools.bin("bboltcheck"));
        process::run(check.arg(&db), &[], TIMEOUT)?.success("bboltcheck")?;
        steps.done("a snapshot of etcd arrives, with a sound database");
        self.etcdctl(&["put", "after", "the snapshot"])?;
        self.our_member
            .run_until("an entry", |our_member| our_member.has_committed(b"the snapshot"))?;
        steps.done("a learner gets the leader's appends");
        let metrics =
            http_get(self.first.member.client_port, "/metrics").map_err(|e| e.to_string())?;
        let our_member = format!("Remote=\"{:x}\"}} 1", self.our_member.config.id);
        let is_active = metrics.lines().any(|line| {
            line.starts_with("etcd_network_active_peers{") && line.ends_with(&our_member)
        });
        if !is_active {
            return Err("etcd does not count our member as active".to_owned());
        }
        steps.done("etcd counts our member as active");
        Ok(())
    }

    fn promote(&mut self, steps: &mut Steps<'_>) -> Result<(), String> {
        let id = format!("{:x}", self.our_member.config.id);
        self.etcdctl_retried(&["member", "promote", &id])?;
        self.our_member.run_until("the promotion", RaftMember::is_voter)?;
        steps.done("etcd finds the learner ready, and promotes it");
        self.etcdctl(&["put", "voted", "by two"])?;
        self.our_member
            .run_until("the commit", |our_member| our_member.has_committed(b"by two"))?;
        steps.done("etcd commits with our member's acknowledgement");
        Ok(())
    }

    /// Waits longer than an idle connection is kept, and than the first probes take.
    fn stay_idle(&mut self, steps: &mut Steps<'_>) -> Result<(), String> {
        self.our_member.run_for(Duration::from_secs(7))?;
        let metrics = http_get(self.first.member.client_port, "/metrics");
        let metrics = metrics.map_err(|e| e.to_string())?;
        let id = format!("{:x}", self.our_member.config.id);
        let has_peer_metric =
            |name: &str| metrics.lines().any(|line| line.starts_with(name) && line.contains(&id));
        if has_peer_metric("etcd_network_disconnected_peers_total{") {
            return Err("etcd has lost our member".to_owned());
        }
        if !has_peer_metric("etcd_network_peer_round_trip_time_seconds_count{") {
            return Err("etcd has not probed our member".to_owned());
        }
        if self.our_member.disconnections() > 0 {
            return Err("our member has lost etcd".to_owned());
        }
        steps.done("nobody loses the other in seven quiet seconds");
        Ok(())
    }

    fn lead(&mut self, steps: &mut Steps<'_>) -> Result<(), String> {
        let id = format!("{:x}", self.our_member.config.id);
        self.etcdctl(&["move-leader", &id])?;
        self.our_member.run_until("leadership", |our_member| our_member.is_leader)?;
        steps.done("etcd hands leadership to our member");
        self.etcdctl(&["put", "led", "by ours"])?;
        let value = self.etcdctl(&["get", "led", "--print-value-only"])?;
        if value.trim() != "by ours" {
            return Err(format!("read {value:?}"));
        }
        steps.done("etcd forwards proposals and reads to our member, and follows it");
        Ok(())
    }

    fn add_second_etcd(
        &mut self,
        dir: &Path,
        etcd: &Path,
        steps: &mut Steps<'_>,
    ) -> Result<Server, String> {
        let member = Member::new(dir.join("n3"));
        let url = member.peer_url();
        let peers = format!("--peer-urls={url}");
        self.etcdctl_retried(&["member", "add", "n3", &peers])?;
        self.our_member
            .run_until("the third member", |our_member| our_member.members.len() == 3)?;
        // Our member has no database of its own, but that of etcd at the same log index is
        // equivalent.
        self.etcdctl(&["put", "last", "before the snapshot"])?;
        let file = dir.join("n1.snapshot");
        let applied = self.our_member.applied;
        self.etcdctl(&["snapshot", "save", &file.display().to_string()])?;
        let status = self.etcdctl(&["endpoint", "status", "--write-out=json"])?;
        if !status.contains(&format!("\"raftAppliedIndex\":{applied},")) {
            return Err(format!("our member has applied {applied}: {status}"));
        }
        self.our_member.compact(&file, applied)?;
        let first_url = self.first.member.peer_url();
        let initial = format!("n1={first_url},ours={},n3={url}", self.our_member.url());
        let etcd = etcd.to_owned();
        let starting = std::thread::spawn(move || {
            let existing = ["--initial-cluster-state", "existing"];
            let args = ["--name", "n3", "--initial-cluster", &initial, NO_STRICT_RECONFIG];
            Server::start(&etcd, &member, &[args.as_slice(), &existing].concat())
        });
        let second = self.our_member.run_while(starting)??;
        if self.our_member.snapshots_sent == 0 {
            return Err("the new etcd has got no snapshot of our member".to_owned());
        }
        steps.done("a new etcd gets its snapshot from our member, and is healthy");
        let mut get = |key: &str, consistency: &str| {
            let mut command = self.tools.etcdctl(&second.endpoint());
            command.args(["get", key, consistency, "--print-value-only"]);
            self.our_member.run_while(in_background(command, format!("get {key}")))?
        };
        let early = get("early7", "--consistency=s")?;
        let led = get("led", "--consistency=l")?;
        if (early.trim(), led.trim()) != ("value", "by ours") {
            return Err(format!("the new etcd reads {early:?} and {led:?}"));
        }
        steps.done("it has the database and what came after, and reads through our member");
        Ok(second)
    }

    fn leave(&mut self, second: &Server, steps: &mut Steps<'_>) -> Result<(), String> {
        self.our_member.transfer_leadership();
        self.our_member.run_until("another leader", |our_member| {
            !our_member.is_leader && our_member.leader != 0
        })?;
        steps.done("our member hands leadership to etcd");
        let id = format!("{:x}", self.our_member.config.id);
        self.etcdctl_retried(&["member", "remove", &id])?;
        self.our_member.run_until("the word of the removal", |our_member| our_member.is_removed)?;
        steps.done("our member is removed, and told so");
        let endpoints = format!("{},{}", self.first.endpoint(), second.endpoint());
        let mut command = self.tools.etcdctl(&endpoints);
        command.args(["endpoint", "hashkv", "--write-out=json"]);
        let hashes = process::run(&mut command, &[], TIMEOUT)?.success("endpoint hashkv")?;
        let hashes: serde_json::Value = serde_json::from_str(&hashes).map_err(|e| e.to_string())?;
        let hash = |at: usize| hashes[at]["HashKV"]["hash"].as_u64();
        if hash(0).is_none() || hash(0) != hash(1) {
            return Err(format!("hashes differ: {hashes}"));
        }
        steps.done("both etcds have the same data");
        Ok(())
    }
}

/// Writes more entries than etcd keeps in its log.
fn fill(tools: &Tools, server: &Server) -> Result<(), String> {
    let endpoints = format!("--endpoints={}", server.endpoint());
    let total = format!("--total={}", CATCH_UP + 100);
    let mut command = Command::new(tools.bin("benchmark"));
    command.args(["put", "--clients=50", "--conns=2", "--val-size=8", &endpoints, &total]);
    process::run(&mut command, &[], TIMEOUT)?.success("benchmark put").map(drop)
}

fn etcdctl(tools: &Tools, server: &Server, args: &[&str]) -> Result<String, String> {
    let mut command = tools.etcdctl(&server.endpoint());
    process::run(command.args(args), &[], TIMEOUT)?.success(&args.join(" "))
}

fn in_background(mut command: Command, what: String) -> JoinHandle<Result<String, String>> {
    std::thread::spawn(move || process::run(&mut command, &[], TIMEOUT)?.success(&what))
}
