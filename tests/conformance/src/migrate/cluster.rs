//! A cluster whose members change their servers, and the commands that are run against it.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use harness::process::{self, KillOnDrop, Output};
use harness::server::{Member, Server, free_port, http_get, initial_cluster};
use harness::wait_for;
use serde_json::Value;

use crate::Setup;

/// The time limit of each command, and of everything that takes a while.
pub(super) const PATIENCE: Duration = Duration::from_secs(180);
const PAUSE: Duration = Duration::from_millis(50);
/// The flags of a shadow that compares three times.
pub(super) const SHORT: [&str; 2] = ["--duration=1s", "--interval=500ms"];
pub(super) const ALLOW: &str = "--allow-unsafe-release";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Release 3.5.1, which is not safe beside ours.
    Etcd351,
    Etcd35,
    Etcd36,
    Etcd37,
    Ours,
}

impl Kind {
    /// The version of a cluster of such members.
    pub(super) fn version(self) -> &'static str {
        match self {
            Self::Etcd351 | Self::Etcd35 => "3.5",
            Self::Etcd36 => "3.6",
            Self::Etcd37 | Self::Ours => "3.7",
        }
    }
}

pub(super) struct Node {
    pub(super) member: Member,
    /// `None` while the member is down.
    pub(super) server: Option<Server>,
}

pub(super) struct Cluster<'a> {
    pub(super) setup: &'a Setup<'a>,
    etcdctl: &'a Path,
    etcd35: &'a Path,
    pub(super) folder: PathBuf,
    name: &'static str,
    /// The server of the founders.
    pub(super) kind: Kind,
    /// Whether the doctor, the shadow and the plan always get [`ALLOW`].
    pub(super) allows_unsafe_release: bool,
    /// Flags for all members.
    pub(super) flags: Vec<String>,
    /// Variables for all clients.
    pub(super) variables: Vec<(&'static str, PathBuf)>,
    pub(super) nodes: Vec<Node>,
    begun: Instant,
    cases: Vec<(String, Result<(), String>)>,
}

impl<'a> Cluster<'a> {
    pub(super) fn new(
        setup: &'a Setup<'a>,
        etcdctl: &'a Path,
        etcd35: &'a Path,
        folder: PathBuf,
        name: &'static str,
        kind: Kind,
    ) -> Self {
        Self {
            setup,
            etcdctl,
            etcd35,
            folder,
            name,
            kind,
            allows_unsafe_release: kind == Kind::Etcd351,
            flags: Vec::new(),
            variables: Vec::new(),
            nodes: Vec::new(),
            begun: Instant::now(),
            cases: Vec::new(),
        }
    }

    pub(super) fn case(&mut self, name: &str, result: Result<(), String>) {
        let verdict = if result.is_ok() { "ok" } else { "FAIL" };
        let seconds = self.begun.elapsed().as_secs_f64();
        eprintln!("migrate: {} {seconds:5.1} s {verdict} {name}", self.name);
        self.cases.push((format!("{}: {name}", self.name), result));
    }

    pub(super) fn into_cases(self) -> Vec<(String, Result<(), String>)> {
        self.cases
    }

    /// Gives a further member its name and its ports.
    pub(super) fn add_node(&mut self, name: &str) -> &mut Member {
        let member = Member::named(name, self.folder.join(name));
        let number = self.nodes.len();
        self.nodes.push(Node { member, server: None });
        &mut self.nodes[number].member
    }

    /// Starts a new cluster with the members n1, n2 and so on.
    pub(super) fn found(&mut self, size: usize) -> Result<(), String> {
        for number in 1..=size {
            self.add_node(&format!("n{number}"));
        }
        self.start_all()
    }

    /// Starts all members with the founders' server.
    pub(super) fn start_all(&mut self) -> Result<(), String> {
        let numbers = 0..self.nodes.len();
        numbers.clone().try_for_each(|number| self.launch(number, self.kind, &[]))?;
        numbers.into_iter().try_for_each(|number| self.wait_healthy(number))?;
        eventually("cluster version", || self.has_version(self.kind.version()))
    }

    pub(super) fn launch(
        &mut self,
        number: usize,
        kind: Kind,
        extra: &[&str],
    ) -> Result<(), String> {
        let tools = self.setup.tools;
        let binary = match kind {
            Kind::Etcd351 => tools.bin35("etcd"),
            Kind::Etcd35 => self.etcd35.to_owned(),
            Kind::Etcd36 => tools.bin("etcd36"),
            Kind::Etcd37 => tools.bin("etcd"),
            Kind::Ours => self.setup.ours.to_owned(),
        };
        let list = initial_cluster(self.nodes.iter().map(|node| &node.member));
        let mut flags = vec!["--initial-cluster", &list];
        flags.extend(self.flags.iter().map(String::as_str));
        flags.extend(extra);
        let node = &mut self.nodes[number];
        node.server = Some(Server::launch(&binary, &node.member, &flags)?);
        Ok(())
    }

    pub(super) fn wait_healthy(&mut self, number: usize) -> Result<(), String> {
        let Node { member, server } = &mut self.nodes[number];
        let healthy = server.as_mut().ok_or("it is down")?.wait_healthy(PATIENCE);
        healthy.map_err(|why| format!("{}: {why}", member.name))
    }

    pub(super) fn start(
        &mut self,
        number: usize,
        kind: Kind,
        extra: &[&str],
    ) -> Result<(), String> {
        self.launch(number, kind, extra)?;
        self.wait_healthy(number)
    }

    pub(super) fn take(&mut self, number: usize) -> Result<Server, String> {
        self.nodes[number].server.take().ok_or_else(|| format!("member {number} is down"))
    }

    pub(super) fn stop(&mut self, number: usize) -> Result<(), String> {
        self.take(number)?.stop()
    }

    pub(super) fn number(&self, name: &str) -> Result<usize, String> {
        let found = self.nodes.iter().position(|node| node.member.name == name);
        found.ok_or_else(|| format!("no member {name}"))
    }

    /// Whether all running members report this cluster version.
    pub(super) fn has_version(&self, version: &str) -> Result<(), String> {
        let wanted = format!("etcd_cluster_version{{cluster_version=\"{version}\"}} 1");
        for server in self.nodes.iter().filter_map(|node| node.server.as_ref()) {
            let page = http_get(server.member.health_port, "/metrics").unwrap_or_default();
            if !page.contains(&wanted) {
                let lines = page.lines().filter(|line| line.starts_with("etcd_cluster_version"));
                return Err(format!("{}: {:?}", server.member.name, lines.collect::<Vec<_>>()));
            }
        }
        Ok(())
    }

    /// The client URLs of the running members.
    pub(super) fn endpoints(&self) -> String {
        let running = self.nodes.iter().filter(|node| node.server.is_some());
        let url = |Node { member, .. }: &Node| {
            format!("{}://{}", member.client_scheme, member.endpoint())
        };
        running.map(url).collect::<Vec<_>>().join(",")
    }

    /// Our `etcdctl` for the running members, in the cluster's folder.
    pub(super) fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(self.etcdctl);
        command.current_dir(&self.folder).envs(self.variables.iter().cloned());
        command.env("ETCDCTL_ENDPOINTS", self.endpoints());
        command.args(["--dial-timeout=20s", "--command-timeout=20s"]).args(args);
        if self.allows_unsafe_release && args.iter().any(|it| ["doctor", "migrate"].contains(it)) {
            command.arg(ALLOW);
        }
        command
    }

    pub(super) fn run(&self, args: &[&str]) -> Result<Output, String> {
        process::run(&mut self.command(args), b"", PATIENCE)
    }

    /// The output of a command that must succeed.
    pub(super) fn succeed(&self, args: &[&str]) -> Result<String, String> {
        let output = self.run(args)?;
        expect(&output, 0, &[]).map_err(|why| format!("{}: {why}", args.join(" ")))?;
        Ok(output.text())
    }

    pub(super) fn json(&self, args: &[&str]) -> Result<Value, String> {
        let text = self.succeed(&[&["--write-out=json"], args].concat())?;
        serde_json::from_str(&text).map_err(|error| format!("{error}: {text}"))
    }

    /// The members, one on each line.
    pub(super) fn members(&self) -> Result<String, String> {
        let list = eventually("list of members", || self.succeed(&["member", "list"]))?;
        let mut lines: Vec<&str> = list.lines().collect();
        lines.sort_unstable();
        Ok(lines.join("\n"))
    }

    /// The id of the member whose line in the list contains `text`.
    pub(super) fn id(&self, text: &str) -> Result<String, String> {
        let members = self.members()?;
        let id =
            members.lines().find(|line| line.contains(text)).and_then(|it| it.split(',').next());
        id.map(str::to_owned).ok_or_else(|| format!("no {text} among {members}"))
    }

    /// Whether the cluster has these members, and no shadow has left its folder.
    pub(super) fn is_as_before(&self, members: &str) -> Result<(), String> {
        let now = self.members()?;
        ensure(now == members, || format!("the members were\n{members}\nand are\n{now}"))?;
        ensure(!self.shadow_folder().exists(), || "the shadow's folder is left".to_owned())
    }

    pub(super) fn shadow_folder(&self) -> PathBuf {
        self.folder.join("quorate-shadow")
    }

    /// A shadow on a free port.
    pub(super) fn shadow(&self, args: &[&str]) -> Command {
        let scheme = self.nodes[0].member.peer_scheme;
        let url = format!("--peer-url={scheme}://127.0.0.1:{}", free_port());
        let mut command = self.command(&["migrate", "shadow", &url]);
        // It finds the server beside etcdctl, unless the tests were given one in another place.
        if self.etcdctl.with_file_name("etcd") != self.setup.ours {
            command.arg("--server").arg(self.setup.ours);
        }
        command.args(args);
        command
    }

    pub(super) fn run_shadow(&self, args: &[&str]) -> Result<Output, String> {
        process::run(&mut self.shadow(args), b"", PATIENCE)
    }

    /// Runs a short shadow, which must find equal hashes and ranges, measure all members, and leave nothing.
    pub(super) fn shadow_agrees(&self, args: &[&str]) -> Result<(), String> {
        let members = self.members()?;
        let output = self.run_shadow(&[&["--write-out=json"], &SHORT[..], args].concat())?;
        let names: Vec<&str> = self.nodes.iter().map(|node| node.member.name.as_str()).collect();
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
        self.is_as_before(&members)
    }

    /// Starts a shadow without an end, and waits for its first comparison.
    pub(super) fn start_shadow(&self) -> Result<Shadow, String> {
        let path = self.folder.join("shadow.out");
        let file = File::create(&path).map_err(|e| e.to_string())?;
        let mut command = self.shadow(&["--duration=0", "--interval=300ms"]);
        command.args(self.flags.iter().filter(|flag| flag.starts_with("--max-learners=")));
        command.stdin(Stdio::null()).stdout(file.try_clone().map_err(|e| e.to_string())?);
        let child = command.stderr(file).spawn().map_err(|e| e.to_string())?;
        let shadow = Shadow { child: KillOnDrop(child), path };
        shadow.wait_for_comparisons(1)?;
        Ok(shadow)
    }
}

/// A running `etcdctl migrate shadow`.
pub(super) struct Shadow {
    child: KillOnDrop,
    path: PathBuf,
}

impl Shadow {
    fn text(&self) -> String {
        fs::read_to_string(&self.path).unwrap_or_default()
    }

    /// Waits for this many further comparisons with equal hashes.
    pub(super) fn wait_for_comparisons(&self, more: usize) -> Result<(), String> {
        let count = || self.text().matches("the same hash as").count();
        let wanted = count() + more;
        eventually("comparison", || ensure(count() >= wanted, || self.text()))
    }

    /// The process id of its server.
    pub(super) fn server_id(&self) -> Result<u32, String> {
        let text = self.text();
        let id = text.split("as process ").nth(1).and_then(|rest| rest.split('.').next());
        id.and_then(|id| id.parse().ok()).ok_or(text)
    }

    pub(super) fn signal(self, name: &str) -> Result<Output, String> {
        process::signal(&self.child.0, name)?;
        self.wait()
    }

    pub(super) fn wait(mut self) -> Result<Output, String> {
        let ended = wait_for(PATIENCE, PAUSE, || self.child.0.try_wait().ok().flatten());
        let code = ended.ok_or_else(|| format!("it goes on: {}", self.text()))?.code();
        Ok(Output { stdout: self.text().into(), stderr: Vec::new(), code: code.unwrap_or(-1) })
    }
}

/// Checks the exit code of a command, and that it has printed all of `texts`.
pub(super) fn expect(output: &Output, code: i32, texts: &[&str]) -> Result<(), String> {
    let all = output.text() + &String::from_utf8_lossy(&output.stderr);
    ensure(output.code == code && texts.iter().all(|text| all.contains(text)), || {
        format!("expected exit {code} and {texts:?}, got exit {}:\n{all}", output.code)
    })
}

pub(super) fn ensure(is_true: bool, why: impl FnOnce() -> String) -> Result<(), String> {
    if is_true { Ok(()) } else { Err(why()) }
}

/// Calls `look` until it succeeds. At the end of the time limit, the error contains the last reason.
pub(super) fn eventually<T>(
    what: &str,
    mut look: impl FnMut() -> Result<T, String>,
) -> Result<T, String> {
    let mut last = String::new();
    let found = wait_for(PATIENCE, PAUSE, || look().map_err(|why| last = why).ok());
    found.ok_or_else(|| format!("no {what}: {last}"))
}
