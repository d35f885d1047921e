//! Part `patroni`: Patroni manages two PostgreSQL servers, and uses a cluster of three members of
//! ours, through the JSON gateway, to choose the leader. While members are killed, the PostgreSQL
//! leader must stay the same. When it is killed itself, the other node must take over.
//!
//! Members use TLS with clients, and Patroni authenticates with a password as a user who may write
//! only under its own prefix. The part `patroni-plain` has neither.
//!
//! `conformance/patroni` lists the libraries. Patroni's lease lasts at least 20 seconds, so a
//! failover takes that long. PostgreSQL refuses to run as root. In that case it runs as another
//! user, of a namespace or of the machine.

mod node;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use harness::certificates::Certificates;
use harness::process;
use harness::server::Member;
use harness::tools::Tools;
use harness::{Cluster, Outcome, Wait};

use self::node::{Environment, Node};
use super::{Setup, zoo};

/// The timeout for every wait.
const TIMEOUT: Duration = Duration::from_secs(150);
const WAIT: Wait = Wait::new(TIMEOUT);
/// The least time for which the leader is watched while a member is down.
const WATCHED_SECONDS: u64 = 5;
/// The directory in which Debian's packages install each version.
const POSTGRESQL: &str = "/usr/lib/postgresql";
/// The name of the PostgreSQL cluster, and the key that names its leader.
const SCOPE: &str = "conformance";
const LEADER_KEY: &str = "/service/conformance/leader";
/// Users with their passwords.
const PATRONI: [&str; 2] = ["patroni", "a long one"];
const ROOT: &str = "root:root";

pub(super) fn run(setup: &Setup<'_>, outcome: &mut Outcome) -> Result<(), String> {
    let Setup { tools, part, quorate, work, .. } = *setup;
    let environment = match prepare(tools, work) {
        Ok(environment) => environment,
        Err(reason) => {
            outcome.skipped.push(format!("patroni: {reason}"));
            return Ok(());
        }
    };
    let certificates = match part {
        "patroni" => Some(Certificates::make(&work.join("certificates"))?),
        _ => None,
    };
    let mut scenario = Scenario::start(tools, quorate, environment, certificates)?;
    let steps: [(&str, Step<'_>); 8] = [
        ("a leader and a replica", Scenario::bootstrap),
        ("a member is killed, the leader is held", Scenario::kill_follower),
        ("the members' leader is killed, the leader is held", Scenario::kill_leader),
        ("the last member is killed, the leader is held", Scenario::kill_last_member),
        ("the leader hands over", Scenario::switch_over),
        ("the leader is killed, the other takes over with all data", Scenario::fail_over),
        ("the killed node comes back as a replica", Scenario::rejoin),
        ("the nodes stop", Scenario::stop),
    ];
    for (name, step) in steps {
        let started_at = Instant::now();
        let result = step(&mut scenario);
        let failed = result.is_err();
        let result = result.map_err(|reason| format!("{reason}\n{}", scenario.logs()));
        outcome.case(&format!("{part}, {name}"), result);
        println!("{part}: {name}: {:.1} s", started_at.elapsed().as_secs_f64());
        if failed {
            break;
        }
    }
    Ok(())
}

/// Finds PostgreSQL, Patroni, and a user who can run them.
///
/// # Errors
/// What is missing on this machine.
fn prepare(tools: &Tools, work: &Path) -> Result<Environment, String> {
    let postgresql = find_postgresql()?;
    let cache = harness::root().join("target/conformance/patroni");
    let modules = zoo::python_modules(tools.source.join("patroni"), cache)?;
    Environment::new(postgresql, modules, work)
}

/// The directory of the newest PostgreSQL's programs.
fn find_postgresql() -> Result<PathBuf, String> {
    let versions = std::fs::read_dir(POSTGRESQL).into_iter().flatten().filter_map(Result::ok);
    let bins = versions.map(|version| version.path().join("bin"));
    let newest = bins.filter(|bin| bin.join("initdb").exists()).max();
    newest.ok_or_else(|| format!("no PostgreSQL under {POSTGRESQL}"))
}

/// A step of the scenario. Each continues from the state that the previous one has left.
type Step<'a> = fn(&mut Scenario<'a>) -> Result<(), String>;

/// Three members, one of which may be down, and two nodes.
struct Scenario<'a> {
    tools: &'a Tools,
    /// If there are certificates, members use TLS and have users.
    certificates: Option<Certificates>,
    cluster: Cluster,
    /// The members that have been killed.
    killed: BTreeSet<usize>,
    nodes: Vec<Node>,
    environment: Environment,
    /// The number of rows that were written, and must be kept.
    rows: usize,
}

impl<'a> Scenario<'a> {
    fn start(
        tools: &'a Tools,
        binary: &Path,
        environment: Environment,
        certificates: Option<Certificates>,
    ) -> Result<Self, String> {
        let member = |name: &str| {
            let member = Member::named(name, environment.work.join(name));
            if certificates.is_some() { member.secured() } else { member }
        };
        let members = ["m1", "m2", "m3"].map(member);
        let endpoints = members.each_ref().map(Member::endpoint);
        let flags = certificates.as_ref().map(Certificates::open_server_flags).unwrap_or_default();
        let mut cluster = Cluster::found(binary, members, &flags)?;
        cluster.limit = TIMEOUT;
        let killed = BTreeSet::new();
        let nodes = Vec::new();
        let mut scenario =
            Self { tools, certificates, cluster, killed, nodes, environment, rows: 0 };
        scenario.make_users()?;
        for name in ["p1", "p2"] {
            let node =
                Node::new(name, &endpoints, &scenario.environment, scenario.certificates.as_ref())?;
            scenario.nodes.push(node);
        }
        Ok(scenario)
    }

    /// Makes a user for Patroni, who may read and write the keys of its service, and nothing else.
    fn make_users(&self) -> Result<(), String> {
        if self.certificates.is_none() {
            return Ok(());
        }
        let patroni = PATRONI.join(":");
        let steps: [&[&str]; 8] = [
            &["role", "add", "service"],
            &["role", "grant-permission", "service", "readwrite", "/service/", "--prefix"],
            &["user", "add", &patroni],
            &["user", "grant-role", PATRONI[0], "service"],
            &["user", "add", ROOT],
            &["role", "add", "root"],
            &["user", "grant-role", "root", "root"],
            &["auth", "enable"],
        ];
        // While authentication is off, credentials are ignored, so all steps can use root's.
        steps.into_iter().try_for_each(|args| self.etcdctl(args).map(drop))
    }

    /// The first node bootstraps the PostgreSQL cluster, and the second copies it.
    fn bootstrap(&mut self) -> Result<(), String> {
        self.nodes[0].start(&self.environment)?;
        self.nodes[0].wait_for_role("/primary")?;
        self.nodes[1].start(&self.environment)?;
        self.nodes[1].wait_for_role("/replica")?;
        self.nodes[0].query(&self.environment, "CREATE TABLE kept (number int PRIMARY KEY)")?;
        self.write(0)
    }

    fn kill_follower(&mut self) -> Result<(), String> {
        let leader = self.cluster.leader()?;
        self.expect_leader_survives((leader + 1) % self.cluster.size())
    }

    fn kill_leader(&mut self) -> Result<(), String> {
        let leader = self.cluster.leader()?;
        self.expect_leader_survives(leader)
    }

    /// Kills the member that has not been killed yet. After this step, each node has lost the
    /// member that it was using.
    fn kill_last_member(&mut self) -> Result<(), String> {
        let last = (0..self.cluster.size()).find(|member| !self.killed.contains(member));
        last.map_or(Ok(()), |last| self.expect_leader_survives(last))
    }

    /// Kills a member. The key of PostgreSQL's leader must be renewed, and the leader must go on.
    /// Then the member comes back.
    fn expect_leader_survives(&mut self, member: usize) -> Result<(), String> {
        let primary = self.primary()?;
        let key = self.leader_key()?;
        let started = self.nodes[primary].started()?;
        let before = self.remaining_ttl(&key.lease)?;
        let started_at = Instant::now();
        self.cluster.try_take(member)?.kill();
        self.killed.insert(member);
        // Without keep-alives, the time left and the time passed would have a constant sum. The
        // election of a new leader among the members extends the lease once, by the duration of the
        // election.
        WAIT.until("renewals of the lease", || {
            let elapsed = started_at.elapsed().as_secs();
            let ttl = self.remaining_ttl(&key.lease).unwrap_or_default();
            elapsed >= WATCHED_SECONDS && ttl + elapsed >= before + WATCHED_SECONDS
        })?;
        self.write(primary)?;
        self.cluster.start(member, &[])?;
        expect_equal("the leader's key", &self.leader_key()?, &key)?;
        expect_equal("the leader", &self.primary()?, &primary)?;
        expect_equal("the start of its PostgreSQL", &self.nodes[primary].started()?, &started)
    }

    fn switch_over(&mut self) -> Result<(), String> {
        let old = self.primary()?;
        let new = 1 - old;
        let body = format!(
            r#"{{"leader":"{}","candidate":"{}"}}"#,
            self.nodes[old].name, self.nodes[new].name
        );
        self.nodes[old].post("/switchover", &body)?;
        self.wait_for_leader(new)?;
        self.nodes[old].wait_for_role("/replica")?;
        self.write(new)
    }

    /// Kills Patroni and PostgreSQL at the same time, like the failure of a machine, so that the
    /// leader's key is not released.
    fn fail_over(&mut self) -> Result<(), String> {
        let old = self.primary()?;
        self.nodes[old].kill()?;
        let started_at = Instant::now();
        self.wait_for_leader(1 - old)?;
        println!("patroni: the other node led after {:.1} s", started_at.elapsed().as_secs_f64());
        self.write_to_primary(1 - old)
    }

    fn rejoin(&mut self) -> Result<(), String> {
        let old_primary = 1 - self.primary()?;
        self.nodes[old_primary].start(&self.environment)?;
        self.nodes[old_primary].wait_for_role("/replica")?;
        self.wait_for_rows(old_primary)
    }

    fn stop(&mut self) -> Result<(), String> {
        self.nodes.iter_mut().try_for_each(Node::stop)
    }

    /// Waits until a node leads, is named in the leader's key, and has all rows.
    fn wait_for_leader(&mut self, node: usize) -> Result<(), String> {
        self.nodes[node].wait_for_role("/primary")?;
        expect_equal("the leader's key", &self.leader_key()?.value, &self.nodes[node].name)?;
        self.wait_for_rows(node)
    }

    /// Writes a row through the leader, and waits until the replica has it.
    fn write(&mut self, primary: usize) -> Result<(), String> {
        self.write_to_primary(primary)?;
        self.wait_for_rows(1 - primary)
    }

    fn write_to_primary(&mut self, primary: usize) -> Result<(), String> {
        let insert = format!("INSERT INTO kept VALUES ({}) ON CONFLICT DO NOTHING", self.rows);
        // A new leader can write only after it has left recovery.
        WAIT.until("a write", || self.nodes[primary].query(&self.environment, &insert).is_ok())?;
        self.rows += 1;
        Ok(())
    }

    fn wait_for_rows(&self, node: usize) -> Result<(), String> {
        let count = self.rows.to_string();
        WAIT.until("the rows that were written", || {
            let response = self.nodes[node].query(&self.environment, "SELECT count(*) FROM kept");
            response.is_ok_and(|response| response.trim() == count)
        })
    }

    /// The number of the only node that leads.
    fn primary(&self) -> Result<usize, String> {
        let mut leaders = Vec::new();
        WAIT.until("one leader", || {
            leaders =
                (0..self.nodes.len()).filter(|&i| self.nodes[i].has_role("/primary")).collect();
            leaders.len() == 1
        })?;
        Ok(leaders[0])
    }

    /// Runs an etcdctl command with the first member that answers, and returns the output.
    fn etcdctl(&self, args: &[&str]) -> Result<String, String> {
        let mut reason = "no member".to_owned();
        for server in self.cluster.servers() {
            let mut command = self.tools.etcdctl(&server.endpoint());
            if let Some(certificates) = &self.certificates {
                command.envs(certificates.etcdctl("root")).env("ETCDCTL_USER", ROOT);
            }
            let output = process::run(command.args(args), b"", Duration::from_secs(10));
            match output.and_then(|output| output.success("etcdctl")) {
                Ok(text) => return Ok(text),
                Err(error) => reason = error,
            }
        }
        Err(reason)
    }

    fn leader_key(&self) -> Result<LeaderKey, String> {
        let text = self.etcdctl(&["get", LEADER_KEY, "--write-out", "fields"])?;
        let field = |name: &str| {
            let line = text.lines().find_map(|line| line.strip_prefix(&format!("\"{name}\" : ")));
            line.map(|value| value.trim_matches('"').to_owned()).ok_or(format!("no {name}: {text}"))
        };
        let lease = field("Lease")?.parse::<i64>().map_err(|e| format!("lease: {e}"))?;
        let create_revision = field("CreateRevision")?;
        let value = field("Value")?;
        Ok(LeaderKey { create_revision, lease: format!("{lease:x}"), value })
    }

    /// The remaining time of a lease, in seconds.
    fn remaining_ttl(&self, lease: &str) -> Result<u64, String> {
        let text = self.etcdctl(&["lease", "timetolive", lease])?;
        let ttl = text.split("remaining(").nth(1).and_then(|rest| rest.split('s').next());
        ttl.and_then(|ttl| ttl.parse().ok()).ok_or(format!("no time left: {text}"))
    }

    fn logs(&self) -> String {
        self.nodes.iter().map(Node::log_tail).collect::<Vec<_>>().join("\n")
    }
}

/// PostgreSQL's leader, and its lease.
#[derive(Debug, PartialEq)]
struct LeaderKey {
    create_revision: String,
    /// The lease's ID, as etcdctl writes it.
    lease: String,
    value: String,
}

fn expect_equal<T: PartialEq + std::fmt::Debug>(
    what: &str,
    got: &T,
    want: &T,
) -> Result<(), String> {
    if got == want { Ok(()) } else { Err(format!("{what}: {got:?} instead of {want:?}")) }
}

/// Runs a command that takes little time, and returns its output.
fn run_command(command: &mut Command, what: &str) -> Result<String, String> {
    process::run(command, b"", Duration::from_secs(60))?.success(what)
}
