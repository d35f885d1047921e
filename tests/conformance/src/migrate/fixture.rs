//! A cluster whose members change their servers, and the commands that are run against it.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use harness::process::{self, LogFile, Output, Process, Signal};
use harness::server::{Member, free_port, http_get};
use harness::{Cluster, Wait};
use serde_json::Value;

use crate::Setup;
use crate::scenario::{Cases, Kind, ensure};

/// The timeout of each command, and of everything that takes a while.
pub(super) const TIMEOUT: Duration = Duration::from_secs(180);
pub(super) const WAIT: Wait = Wait::new(TIMEOUT);
/// The flags of a shadow that compares three times.
pub(super) const SHORT_SHADOW: [&str; 2] = ["--duration=1s", "--interval=500ms"];
pub(super) const ALLOW_UNSAFE: &str = "--allow-unsafe-release";

/// The cluster of one scenario, and its cases.
pub(super) struct Fixture<'a> {
    pub(super) setup: &'a Setup<'a>,
    etcdctl: &'a Path,
    pub(super) cluster: Cluster,
    pub(super) dir: PathBuf,
    /// The server of the initial members.
    pub(super) kind: Kind,
    /// Whether the doctor, the shadow and the plan always get [`ALLOW_UNSAFE`].
    pub(super) allows_unsafe_release: bool,
    /// Variables for all clients.
    pub(super) variables: Vec<(&'static str, PathBuf)>,
    pub(super) cases: Cases,
}

impl<'a> Fixture<'a> {
    pub(super) fn new(
        setup: &'a Setup<'a>,
        etcdctl: &'a Path,
        dir: PathBuf,
        name: &'static str,
        kind: Kind,
    ) -> Self {
        Self {
            setup,
            etcdctl,
            cluster: Cluster::new(&kind.binary(setup), [], TIMEOUT),
            dir,
            kind,
            allows_unsafe_release: kind == Kind::Etcd351,
            variables: Vec::new(),
            cases: Cases::new(setup.part, name),
        }
    }

    pub(super) fn case(&mut self, name: &str, result: Result<(), String>) {
        self.cases.add(name, result);
    }

    /// Gives a further member its name and its ports.
    pub(super) fn add_node(&mut self, name: &str) -> &mut Member {
        let index = self.cluster.add(Member::named(name, self.dir.join(name)));
        &mut self.cluster.nodes[index].plan.member
    }

    /// Starts a new cluster with the members n1, n2 and so on.
    pub(super) fn bootstrap(&mut self, size: usize) -> Result<(), String> {
        for index in 1..=size {
            self.add_node(&format!("n{index}"));
        }
        self.start_all()
    }

    /// Starts all members with the initial members' server.
    pub(super) fn start_all(&mut self) -> Result<(), String> {
        for node in &mut self.cluster.nodes {
            node.plan.binary = self.kind.binary(self.setup);
        }
        self.cluster.start_all()?;
        WAIT.until("cluster version", || self.has_version(self.kind.version()))
    }

    pub(super) fn launch(
        &mut self,
        index: usize,
        kind: Kind,
        extra: &[&str],
    ) -> Result<(), String> {
        self.cluster.nodes[index].plan.binary = kind.binary(self.setup);
        self.cluster.launch(index, extra).map(drop)
    }

    pub(super) fn start(&mut self, index: usize, kind: Kind, extra: &[&str]) -> Result<(), String> {
        self.launch(index, kind, extra)?;
        self.cluster.wait_healthy(index)
    }

    /// Stops a member, and starts it with this server.
    pub(super) fn replace(
        &mut self,
        index: usize,
        kind: Kind,
        extra: &[&str],
    ) -> Result<(), String> {
        self.cluster.stop(index)?;
        self.start(index, kind, extra)
    }

    pub(super) fn index_of(&self, name: &str) -> Result<usize, String> {
        let position = self.cluster.nodes.iter().position(|node| node.plan.member.name == name);
        position.ok_or_else(|| format!("no member {name}"))
    }

    /// Whether all running members report this cluster version.
    pub(super) fn has_version(&self, version: &str) -> Result<(), String> {
        let expected = format!("etcd_cluster_version{{cluster_version=\"{version}\"}} 1");
        for server in self.cluster.servers() {
            let metrics = http_get(server.member.health_port, "/metrics").unwrap_or_default();
            if !metrics.contains(&expected) {
                let lines = metrics.lines().filter(|line| line.starts_with("etcd_cluster_version"));
                return Err(format!("{}: {:?}", server.member.name, lines.collect::<Vec<_>>()));
            }
        }
        Ok(())
    }

    /// The client URLs of the running members.
    pub(super) fn endpoints(&self) -> String {
        self.cluster
            .servers()
            .map(|server| server.member.client_url())
            .collect::<Vec<_>>()
            .join(",")
    }

    /// Our `etcdctl` for the running members, in the cluster's directory.
    pub(super) fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(self.etcdctl);
        command.current_dir(&self.dir).envs(self.variables.iter().cloned());
        command.env("ETCDCTL_ENDPOINTS", self.endpoints());
        command.args(["--dial-timeout=20s", "--command-timeout=20s"]).args(args);
        if self.allows_unsafe_release && args.iter().any(|arg| ["doctor", "migrate"].contains(arg))
        {
            command.arg(ALLOW_UNSAFE);
        }
        command
    }

    pub(super) fn run(&self, args: &[&str]) -> Result<Output, String> {
        process::run(&mut self.command(args), b"", TIMEOUT)
    }

    /// The output of a command that must succeed.
    pub(super) fn succeed(&self, args: &[&str]) -> Result<String, String> {
        let output = self.run(args)?;
        expect(&output, 0, &[]).map_err(|reason| format!("{}: {reason}", args.join(" ")))?;
        Ok(output.text())
    }

    pub(super) fn json(&self, args: &[&str]) -> Result<Value, String> {
        let text = self.succeed(&[&["--write-out=json"], args].concat())?;
        serde_json::from_str(&text).map_err(|error| format!("{error}: {text}"))
    }

    /// The members, one on each line.
    pub(super) fn members(&self) -> Result<String, String> {
        let list = WAIT.until("list of members", || self.succeed(&["member", "list"]))?;
        let mut lines: Vec<&str> = list.lines().collect();
        lines.sort_unstable();
        Ok(lines.join("\n"))
    }

    /// The ID of the member whose line in the list contains `text`.
    pub(super) fn id(&self, text: &str) -> Result<String, String> {
        let members = self.members()?;
        let id = members
            .lines()
            .find(|line| line.contains(text))
            .and_then(|line| line.split(',').next());
        id.map(str::to_owned).ok_or_else(|| format!("no {text} among {members}"))
    }

    /// Whether the cluster has these members, and no shadow has left its directory.
    pub(super) fn expect_unchanged(&self, members: &str) -> Result<(), String> {
        let now = self.members()?;
        ensure(now == members, || format!("the members were\n{members}\nand are\n{now}"))?;
        ensure(!self.shadow_dir().exists(), || "the shadow's folder is left".to_owned())
    }

    pub(super) fn shadow_dir(&self) -> PathBuf {
        self.dir.join("quorate-shadow")
    }

    /// A shadow on a free port.
    pub(super) fn shadow(&self, args: &[&str]) -> Command {
        let scheme = self.cluster.member(0).peer_scheme;
        let url = format!("--peer-url={scheme}://127.0.0.1:{}", free_port());
        let mut command = self.command(&["migrate", "shadow", &url]);
        // It finds the server beside etcdctl, unless the tests were given one in another place.
        if self.etcdctl.with_file_name("etcd") != self.setup.quorate {
            command.arg("--server").arg(self.setup.quorate);
        }
        command.args(args);
        command
    }

    pub(super) fn run_shadow(&self, args: &[&str]) -> Result<Output, String> {
        process::run(&mut self.shadow(args), b"", TIMEOUT)
    }

    /// Runs a short shadow, which must find equal hashes and ranges, measure all members, and leave
    /// nothing.
    pub(super) fn expect_shadow_matches(&self, args: &[&str]) -> Result<(), String> {
        let members = self.members()?;
        let output = self.run_shadow(&[&["--write-out=json"], &SHORT_SHADOW[..], args].concat())?;
        let names: Vec<&str> =
            self.cluster.nodes.iter().map(|node| node.plan.member.name.as_str()).collect();
        expect(&output, 0, &[&format!("the same hash as {}", names.join(", "))])?;
        let report: Value = serde_json::from_slice(&output.stdout).map_err(|e| e.to_string())?;
        let usages = report["members"].as_array().map(Vec::as_slice).unwrap_or_default();
        let is_measured = |usage: &Value| {
            usage["lag_entries_max"].is_u64()
                && usage["cpu_percent"].is_number()
                && usage["resident_bytes_max"].as_u64() > Some(1 << 20)
        };
        let is_complete = usages.len() == names.len() + 1
            && usages.iter().all(is_measured)
            && report["sampled_keys"].as_u64() > Some(0);
        ensure(is_complete, || report.to_string())?;
        self.expect_unchanged(&members)
    }

    /// Starts a shadow without an end, and waits for its first comparison.
    pub(super) fn start_shadow(&self) -> Result<Shadow, String> {
        let mut command = self.shadow(&["--duration=0", "--interval=300ms"]);
        command.args(self.cluster.flags.iter().filter(|flag| flag.starts_with("--max-learners=")));
        let shadow = Shadow(Process::spawn_to(&self.dir.join("shadow.out"), &mut command)?);
        shadow.wait_for_comparisons(1)?;
        Ok(shadow)
    }
}

/// A running `etcdctl migrate shadow`.
pub(super) struct Shadow(Process<LogFile>);

impl Shadow {
    /// Waits for this many further comparisons with equal hashes.
    pub(super) fn wait_for_comparisons(&self, more: usize) -> Result<(), String> {
        let count = || self.0.log().matches("the same hash as").count();
        let expected = count() + more;
        WAIT.until("comparison", || ensure(count() >= expected, || self.0.log()))
    }

    /// The process ID of its server.
    pub(super) fn server_id(&self) -> Result<u32, String> {
        let text = self.0.log();
        let id = text.split("as process ").nth(1).and_then(|rest| rest.split('.').next());
        id.and_then(|id| id.parse().ok()).ok_or(text)
    }

    pub(super) fn signal(self, signal: Signal) -> Result<Output, String> {
        self.0.signal(signal)?;
        self.wait()
    }

    pub(super) fn wait(mut self) -> Result<Output, String> {
        let ended = WAIT.until("its end", || self.0.status().ok().flatten());
        let code = ended.map_err(|reason| format!("{reason}: {}", self.0.log()))?.code();
        Ok(Output { stdout: self.0.log().into(), stderr: Vec::new(), code: code.unwrap_or(-1) })
    }
}

/// Checks the exit code of a command, and that it has printed all of `texts`.
pub(super) fn expect(output: &Output, code: i32, texts: &[&str]) -> Result<(), String> {
    let all = output.text() + &String::from_utf8_lossy(&output.stderr);
    ensure(output.code == code && texts.iter().all(|text| all.contains(text)), || {
        format!("expected exit {code} and {texts:?}, got exit {}:\n{all}", output.code)
    })
}
