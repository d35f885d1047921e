//! `cargo xtask peers`: tests a member made of the crates transport and raft in a cluster with
//! etcd.
//!
//! The same scenario is run with each version of etcd. etcd is alone at first, and has compacted
//! its log. Our member joins as a learner, so it gets a snapshot. It is promoted, and etcd needs it
//! to commit. It becomes the leader, and etcd forwards requests to it. Another etcd joins, and gets
//! its snapshot from ours. Then ours transfers leadership back, and is removed.

#![expect(clippy::print_stdout, reason = "reports for people to read")]

mod alike;
mod player;

use std::path::Path;
use std::process::{Command, ExitCode};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use harness::Outcome;
use harness::process;
use harness::server::{Member, Server, free_port, http_get};
use harness::tools::{self, Tools};

use player::Player;

/// The timeout of each command and each step.
const LIMIT: Duration = Duration::from_secs(40);
/// How long to retry a command that etcd rejects for a while, because a learner is not ready or a
/// member was not connected for long enough.
const RETRY_LIMIT: Duration = Duration::from_secs(30);
/// Our member does not publish a name, so etcd does not count it as started, and would reject
/// membership changes.
const LENIENT: &str = "--strict-reconfig-check=false";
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
    let mut outcome = Outcome::default();
    let tools = tools::prepare(&mut outcome.skipped)?;
    let folder = tools.work.join("peers");
    let _ = std::fs::remove_dir_all(&folder);
    story(&tools, &folder.join("3.7.5"), &tools.bin("etcd"), &mut outcome);
    if tools.has_35() {
        story(&tools, &folder.join("3.5.1"), &tools.bin35("etcd"), &mut outcome);
    }
    outcome.print_skipped();
    println!("peers: {} passed, {} failed", outcome.passed, outcome.failed);
    Ok(outcome.success())
}

fn story(tools: &Tools, folder: &Path, etcd: &Path, outcome: &mut Outcome) {
    let name = folder.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let mut steps = Steps { name: &name, begun: Instant::now(), outcome };
    if let Err(why) = Story::tell(tools, folder, etcd, &mut steps) {
        steps.outcome.case(&format!("{name} the rest"), Err(why));
    }
}

/// Records the steps that have succeeded.
struct Steps<'a> {
    name: &'a str,
    begun: Instant,
    outcome: &'a mut Outcome,
}

impl Steps<'_> {
    fn done(&mut self, what: &str) {
        println!("{} {:5.1} s {what}", self.name, self.begun.elapsed().as_secs_f64());
        self.outcome.case(what, Ok(()));
    }
}

/// The first etcd, and our member.
struct Story<'a> {
    tools: &'a Tools,
    first: Server,
    ours: Player,
}

impl<'a> Story<'a> {
    fn tell(
        tools: &'a Tools,
        folder: &Path,
        etcd: &Path,
        steps: &mut Steps<'_>,
    ) -> Result<(), String> {
        let member = Member::new(folder.join("n1"));
        let is_old = etcd == tools.bin35("etcd");
        let mut args = vec!["--snapshot-count=5", LENIENT];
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
        let first_url = format!("http://127.0.0.1:{}", member.peer_port);
        let ours = Player::join(&folder.join("ours"), port, &first_url)?;
        let mut story = Story { tools, first, ours };
        steps.done("our member reads the members from etcd's page");

        let etcd_id = story.ours.others().next().ok_or("no other member")?;
        let theirs = alike::Port { port: member.peer_port, id: etcd_id };
        let own = alike::Port { port, id: story.ours.config.id };
        let cluster_id = story.ours.config.cluster_id;
        let asking = std::thread::spawn(move || alike::check(theirs, own, cluster_id, is_old));
        let asked = story.ours.run_while(asking)??;
        steps.done(&format!("both peer ports answer {asked} requests alike"));

        story.learn(steps)?;
        story.vote(steps)?;
        story.rest(steps)?;
        story.lead(steps)?;
        let second = story.welcome(folder, etcd, steps)?;
        story.leave(&second, steps)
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
        self.ours.run_while(in_background(command, args.join(" ")))
    }

    /// Retries an etcdctl command until it succeeds.
    fn etcdctl_retried(&mut self, args: &[&str]) -> Result<String, String> {
        let deadline = Instant::now() + RETRY_LIMIT;
        loop {
            let result = self.try_etcdctl(args)?;
            if result.is_ok() || Instant::now() > deadline {
                return result;
            }
            self.ours.run_for(Duration::from_millis(200))?;
        }
    }

    fn learn(&mut self, steps: &mut Steps<'_>) -> Result<(), String> {
        self.ours.run_until("the snapshot of etcd", |ours| ours.snapshot_index() > 0)?;
        let db = self.ours.db.display().to_string();
        let mut check = Command::new(self.tools.bin("bboltcheck"));
        process::run(check.arg(&db), &[], LIMIT)?.success("bboltcheck")?;
        steps.done("a snapshot of etcd arrives, with a sound database");
        self.etcdctl(&["put", "after", "the snapshot"])?;
        self.ours.run_until("an entry", |ours| ours.has_committed(b"the snapshot"))?;
        steps.done("a learner gets the leader's appends");
        let metrics =
            http_get(self.first.member.client_port, "/metrics").map_err(|e| e.to_string())?;
        let ours = format!("Remote=\"{:x}\"}} 1", self.ours.config.id);
        let is_active = metrics
            .lines()
            .any(|line| line.starts_with("etcd_network_active_peers{") && line.ends_with(&ours));
        if !is_active {
            return Err("etcd does not count our member as active".to_owned());
        }
        steps.done("etcd counts our member as active");
        Ok(())
    }

    fn vote(&mut self, steps: &mut Steps<'_>) -> Result<(), String> {
        let id = format!("{:x}", self.ours.config.id);
        self.etcdctl_retried(&["member", "promote", &id])?;
        self.ours.run_until("the promotion", Player::is_voter)?;
        steps.done("etcd finds the learner ready, and promotes it");
        self.etcdctl(&["put", "voted", "by two"])?;
        self.ours.run_until("the commit", |ours| ours.has_committed(b"by two"))?;
        steps.done("etcd commits with our member's acknowledgement");
        Ok(())
    }

    /// Waits longer than a silent connection is kept, and than the first probes take.
    fn rest(&mut self, steps: &mut Steps<'_>) -> Result<(), String> {
        self.ours.run_for(Duration::from_secs(7))?;
        let metrics = http_get(self.first.member.client_port, "/metrics");
        let metrics = metrics.map_err(|e| e.to_string())?;
        let id = format!("{:x}", self.ours.config.id);
        let of_ours =
            |name: &str| metrics.lines().any(|line| line.starts_with(name) && line.contains(&id));
        if of_ours("etcd_network_disconnected_peers_total{") {
            return Err("etcd has lost our member".to_owned());
        }
        if !of_ours("etcd_network_peer_round_trip_time_seconds_count{") {
            return Err("etcd has not probed our member".to_owned());
        }
        if self.ours.disconnections() > 0 {
            return Err("our member has lost etcd".to_owned());
        }
        steps.done("nobody loses the other in seven quiet seconds");
        Ok(())
    }

    fn lead(&mut self, steps: &mut Steps<'_>) -> Result<(), String> {
        let id = format!("{:x}", self.ours.config.id);
        self.etcdctl(&["move-leader", &id])?;
        self.ours.run_until("leadership", |ours| ours.is_leader)?;
        steps.done("etcd hands leadership to our member");
        self.etcdctl(&["put", "led", "by ours"])?;
        let got = self.etcdctl(&["get", "led", "--print-value-only"])?;
        if got.trim() != "by ours" {
            return Err(format!("read {got:?}"));
        }
        steps.done("etcd forwards proposals and reads to our member, and follows it");
        Ok(())
    }

    fn welcome(
        &mut self,
        folder: &Path,
        etcd: &Path,
        steps: &mut Steps<'_>,
    ) -> Result<Server, String> {
        let member = Member::new(folder.join("n3"));
        let url = format!("http://127.0.0.1:{}", member.peer_port);
        let peers = format!("--peer-urls={url}");
        self.etcdctl_retried(&["member", "add", "n3", &peers])?;
        self.ours.run_until("the third member", |ours| ours.members.len() == 3)?;
        // Our member has no database of its own, but that of etcd at the same log index is
        // equivalent.
        self.etcdctl(&["put", "last", "before the snapshot"])?;
        let file = folder.join("n1.snapshot");
        let applied = self.ours.applied;
        self.etcdctl(&["snapshot", "save", &file.display().to_string()])?;
        let status = self.etcdctl(&["endpoint", "status", "--write-out=json"])?;
        if !status.contains(&format!("\"raftAppliedIndex\":{applied},")) {
            return Err(format!("our member has applied {applied}: {status}"));
        }
        self.ours.compact(&file, applied)?;
        let first_url = format!("http://127.0.0.1:{}", self.first.member.peer_port);
        let initial = format!("n1={first_url},ours={},n3={url}", self.ours.url());
        let etcd = etcd.to_owned();
        let starting = std::thread::spawn(move || {
            let existing = ["--initial-cluster-state", "existing"];
            let args = ["--name", "n3", "--initial-cluster", &initial, LENIENT];
            Server::start(&etcd, &member, &[args.as_slice(), &existing].concat())
        });
        let second = self.ours.run_while(starting)??;
        if self.ours.snapshots_sent == 0 {
            return Err("the new etcd has got no snapshot of our member".to_owned());
        }
        steps.done("a new etcd gets its snapshot from our member, and is healthy");
        let mut get = |key: &str, consistency: &str| {
            let mut command = self.tools.etcdctl(&second.endpoint());
            command.args(["get", key, consistency, "--print-value-only"]);
            self.ours.run_while(in_background(command, format!("get {key}")))?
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
        self.ours.hand_over();
        self.ours.run_until("another leader", |ours| !ours.is_leader && ours.leader != 0)?;
        steps.done("our member hands leadership to etcd");
        let id = format!("{:x}", self.ours.config.id);
        self.etcdctl_retried(&["member", "remove", &id])?;
        self.ours.run_until("the word of the removal", |ours| ours.is_removed)?;
        steps.done("our member is removed, and told so");
        let endpoints = format!("{},{}", self.first.endpoint(), second.endpoint());
        let mut command = self.tools.etcdctl(&endpoints);
        command.args(["endpoint", "hashkv", "--write-out=json"]);
        let hashes = process::run(&mut command, &[], LIMIT)?.success("endpoint hashkv")?;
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
    process::run(&mut command, &[], LIMIT)?.success("benchmark put").map(drop)
}

fn etcdctl(tools: &Tools, server: &Server, args: &[&str]) -> Result<String, String> {
    let mut command = tools.etcdctl(&server.endpoint());
    process::run(command.args(args), &[], LIMIT)?.success(&args.join(" "))
}

fn in_background(mut command: Command, what: String) -> JoinHandle<Result<String, String>> {
    std::thread::spawn(move || process::run(&mut command, &[], LIMIT)?.success(&what))
}
