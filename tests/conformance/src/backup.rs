//! Part `backup`: restores random points in time, and compares each with what a reader saw then.
//!
//! `etcdutl backup follow` follows three members of ours, and three of etcd. During the writes, the
//! whole cluster and the follower are each killed three times. etcd's etcdutl must find the
//! reader's revision and hash in each restored directory, and etcd must serve the reader's keys
//! from the first few. `backup-long` writes for ten minutes, and starts etcd on every directory.

pub(super) mod s3;
mod workload;

use std::fs::{self};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use harness::process::{self, LogFile, Process};
use harness::server::{Member, Server};
use harness::{Cluster, Outcome, Wait, run_parallel};
use serde_json::Value;

use super::Setup;
use workload::{Observation, Workload};

pub(super) const LONG: &str = "backup-long";
const POINTS: usize = 50;
const KILLS: u32 = 3;
const TIMEOUT: Duration = Duration::from_secs(120);

type Result<T = (), E = Box<dyn std::error::Error>> = std::result::Result<T, E>;

/// The size of a run.
#[derive(Clone, Copy)]
struct Plan {
    write_duration: Duration,
    /// The pause in the writes before and after each observation. A time is exact only if a probe
    /// falls into it.
    pause: Duration,
    follower_flags: &'static str,
    /// On how many restored directories etcd is started.
    dirs_to_serve: usize,
}

const SHORT_PLAN: Plan = Plan {
    write_duration: Duration::from_secs(4),
    pause: Duration::from_millis(12),
    follower_flags: "--base-interval 2s --flush-interval 100ms --probe-interval 4ms",
    dirs_to_serve: 2,
};
const LONG_PLAN: Plan = Plan {
    write_duration: Duration::from_secs(600),
    pause: Duration::from_millis(150),
    follower_flags: "--base-interval 3m",
    dirs_to_serve: POINTS,
};

pub(super) fn run(setup: &Setup<'_>, outcome: &mut Outcome) -> Result<(), String> {
    let tool = &setup.our_tool("etcdutl")?;
    let plan = if setup.part == LONG { LONG_PLAN } else { SHORT_PLAN };
    let servers = vec![("ours", setup.quorate.to_owned()), ("etcd", setup.tools.bin("etcd"))];
    let results = run_parallel(servers, 2, |(name, server)| {
        let dir = setup.work.join(name);
        let members = ["n1", "n2", "n3"].map(|name| Member::named(name, dir.join(name)));
        let fixture = Fixture { setup, plan, tool, server, dir, members };
        (name, fixture.run().map_err(|error| error.to_string()))
    });
    for (name, result) in results {
        let result = result.map(|summary| println!("{}: {name}: {summary}", setup.part));
        outcome.case(&format!("{POINTS} points in time of {name}"), result);
    }
    Ok(())
}

/// The run with one kind of server.
struct Fixture<'a> {
    setup: &'a Setup<'a>,
    plan: Plan,
    tool: &'a Path,
    server: PathBuf,
    dir: PathBuf,
    members: [Member; 3],
}

impl Fixture<'_> {
    fn run(&self) -> Result<String> {
        let mut cluster = self.start_cluster()?;
        let mut follower = self.start_follower()?;
        let mut workload = Workload::new(&self.members, self.plan.pause)?;
        self.wait_for_backup()?;
        let phase = self.plan.write_duration / KILLS;
        for _ in 0..KILLS {
            workload.run(phase * 9 / 20)?;
            drop(cluster);
            cluster = self.start_cluster()?;
            workload.run(phase * 9 / 20)?;
            drop(follower);
            workload.run(phase * 2 / 20)?;
            follower = self.start_follower()?;
        }
        let mut restored = 0;
        let mut rejected = 0;
        let started_at = Instant::now();
        self.wait_for_backup()?;
        while restored < POINTS {
            match workload.take_random_observation() {
                Some(observation)
                    if self.check(&observation, restored < self.plan.dirs_to_serve)? =>
                {
                    restored += 1
                }
                Some(_) => rejected += 1,
                None if started_at.elapsed() > 3 * TIMEOUT => {
                    return Err("too few times are exact".into());
                }
                // On a loaded machine, the follower misses most of the pauses.
                None => {
                    workload.slow_down();
                    workload.run(SHORT_PLAN.write_duration / 2)?;
                    self.wait_for_backup()?;
                }
            }
        }
        drop((follower, cluster));
        let verify_output = process::succeed(&mut self.backup("verify"), TIMEOUT)?;
        fs::remove_dir_all(&self.dir)?;
        Ok(format!(
            "{restored} times restored, {rejected} refused with correct bounds. {}",
            verify_output.trim()
        ))
    }

    fn start_cluster(&self) -> Result<Cluster, String> {
        let flags = ["--heartbeat-interval=40", "--election-timeout=400"].map(String::from);
        Cluster::found(&self.server, self.members.clone(), &flags)
    }

    fn backup(&self, command: &str) -> Command {
        let mut tool = Command::new(self.tool);
        tool.args(["backup", command]).arg(self.dir.join("store"));
        tool
    }

    fn start_follower(&self) -> Result<Process<LogFile>, String> {
        let endpoints = self.members.each_ref().map(Member::endpoint).join(",");
        let mut command = self.backup("follow");
        command.args(["--endpoints", &endpoints]).args(self.plan.follower_flags.split(' '));
        Process::spawn_to(&self.dir.join("follower.log"), &mut command)
    }

    fn wait_for_backup(&self) -> Result {
        wait_for_backup(self.tool, &self.dir.join("store"))
    }

    /// Restores the time of an observation. Returns false if the tool correctly reports that it
    /// cannot determine the revision.
    fn check(&self, observation: &Observation, serve: bool) -> Result<bool> {
        let dir = self.dir.join("restored");
        let mut restore = self.backup("restore");
        restore
            .arg("--bump-revision=0")
            .args(["--tolerance", "0", "--at", &observation.time.to_string(), "--data-dir"])
            .arg(&dir);
        let output = process::run(&mut restore, b"", TIMEOUT)?;
        let bounds = rejection_bounds(&String::from_utf8_lossy(&output.stderr));
        if bounds.is_some_and(|(low, high)| (low..=high).contains(&observation.revision)) {
            return Ok(false);
        }
        output.success(&format!("the restore of revision {}", observation.revision))?;
        let tools = self.setup.tools;
        let actual =
            json(Command::new(tools.bin("etcdutl")).arg("hashkv").arg(dir.join("member/snap/db")))?;
        if actual["hash"] != observation.hash || actual["hashRevision"] != observation.revision {
            return Err(format!("restored {actual}, but the reader saw {observation:?}").into());
        }
        if serve {
            let flags = ["--heartbeat-interval=10", "--election-timeout=100"];
            let server = Server::start(&tools.bin("etcd"), &Member::new(dir.clone()), &flags)?;
            let served =
                Workload::new(std::slice::from_ref(&server.member), Duration::ZERO)?.keys()?;
            if served != observation.keys {
                return Err(
                    format!("etcd serves {served:?}, but the reader saw {observation:?}").into()
                );
            }
        }
        fs::remove_dir_all(dir)?;
        Ok(true)
    }
}

/// Waits until the first timeline of a store includes the present, which no kill may have ended.
pub(super) fn wait_for_backup(tool: &Path, store: &Path) -> Result {
    let now = jiff::Timestamp::now();
    let has_caught_up = || {
        let mut list = Command::new(tool);
        let timeline = json(list.args(["backup", "list", "--timeline", "1"]).arg(store)).ok()?;
        let end = timeline["bases"][0]["last_time"].as_str()?.parse::<jiff::Timestamp>().ok()?;
        (end > now).then_some(())
    };
    Ok(Wait::new(TIMEOUT).until("the follower to catch up", has_caught_up)?)
}

fn json(command: &mut Command) -> Result<Value> {
    Ok(serde_json::from_str(&process::succeed(command.args(["-w", "json"]), TIMEOUT)?)?)
}

/// The revisions that the rejection of a time names.
fn rejection_bounds(message: &str) -> Option<(i64, i64)> {
    let range = message.split_once("a revision from ")?.1.split_once(':')?.0;
    let (low, high) = range.split_once(" to ")?;
    low.parse().ok().zip(high.parse().ok())
}
