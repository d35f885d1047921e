//! A cluster, and the doctor's reports about it.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use client::{Client, Config};
use harness::server::Member;
use harness::{Cluster, Wait, process};
use serde_json::Value;
use tokio::runtime::Runtime;

use super::Result;

pub(super) const TIMEOUT: Duration = Duration::from_secs(120);
pub(super) const WAIT: Wait = Wait::new(TIMEOUT).every(Duration::from_millis(200));

pub(super) struct Fixture {
    /// The name of the server under test, such as `3.5`.
    pub(super) server: &'static str,
    /// etcd's previous release.
    pub(super) previous: PathBuf,
    etcdctl: PathBuf,
    pub(super) dir: PathBuf,
    pub(super) cluster: Cluster,
    /// Where the doctor begins. It must find the other members itself.
    pub(super) endpoints: String,
    /// The variables of `etcdctl`.
    pub(super) variables: Vec<(&'static str, String)>,
    pub(super) runtime: Runtime,
    /// The number of cases that have passed.
    pub(super) passed: usize,
}

/// The doctor's output.
#[derive(Debug)]
pub(super) struct Report {
    pub(super) code: i32,
    json: Value,
}

impl Report {
    pub(super) fn parse(output: &process::Output) -> Result<Self> {
        let json = serde_json::from_slice(&output.stdout).map_err(|_| {
            format!("exit {}: {}", output.code, String::from_utf8_lossy(&output.stderr))
        })?;
        Ok(Self { code: output.code, json })
    }

    pub(super) fn list(&self, name: &str) -> &[Value] {
        self.json[name].as_array().map_or(&[], Vec::as_slice)
    }

    pub(super) fn has_passed(&self, check: &str) -> bool {
        self.list("passed").iter().any(|passed| passed == check)
    }

    /// Whether a check has failed to run, for a reason that has this text.
    pub(super) fn is_not_checked(&self, check: &str, reason: &str) -> bool {
        let is_match =
            |entry: &Value| entry["check"] == check && text(entry, "reason").contains(reason);
        let is_listed = self
            .list("not_checked")
            .iter()
            .any(|entry| is_match(entry) && entry["skipped"] == false);
        is_listed && !self.has_passed(check)
    }

    pub(super) fn require(&self, is_expected: bool) -> Result {
        if is_expected { Ok(()) } else { Err(format!("exit {}: {}", self.code, self.json)) }
    }
}

pub(super) fn text<'a>(object: &'a Value, field: &str) -> &'a str {
    object[field].as_str().unwrap_or_default()
}

impl Fixture {
    pub(super) fn new(
        server: &'static str,
        binary: &Path,
        previous: &Path,
        etcdctl: &Path,
        dir: PathBuf,
    ) -> Self {
        Self {
            server,
            previous: previous.to_owned(),
            etcdctl: etcdctl.to_owned(),
            dir,
            cluster: Cluster::new(binary, [], 3 * TIMEOUT),
            endpoints: String::new(),
            variables: Vec::new(),
            runtime: harness::runtime().expect("a runtime"),
            passed: 0,
        }
    }

    pub(super) fn member(&self, name: &str) -> Member {
        Member::named(name, self.dir.join(name))
    }

    /// Starts a new cluster of members with these names.
    pub(super) fn start(&mut self, names: &[&str], flags: &[&str]) -> Result {
        let members = names.iter().map(|name| self.member(name)).collect();
        self.start_members(members, flags.iter().map(|&flag| flag.to_owned()).collect())
    }

    pub(super) fn start_members(&mut self, members: Vec<Member>, flags: Vec<String>) -> Result {
        self.prepare(members, flags);
        self.cluster.start_all()
    }

    /// Sets the members of a new cluster, without starting them.
    pub(super) fn prepare(&mut self, members: Vec<Member>, flags: Vec<String>) {
        self.endpoints = members[0].client_url();
        self.cluster = Cluster::new(&self.cluster.binary, members, self.cluster.limit);
        self.cluster.flags = flags;
    }

    /// Retries calls to a member without TLS until they succeed.
    pub(super) fn call<T>(
        &self,
        index: usize,
        calls: impl AsyncFn(&Client) -> client::Result<T>,
    ) -> Result<T> {
        let config =
            Config::new([self.cluster.member(index).client_url()]).timeout(Duration::from_secs(20));
        WAIT.until("a call", || {
            let work = async { calls(&Client::connect(config.clone()).await?).await };
            self.runtime.block_on(work).map_err(|error| error.to_string())
        })
    }

    pub(super) fn status(&self, index: usize) -> Result<client::maintenance::StatusResponse> {
        self.call(index, async |client| {
            client.status(&self.cluster.member(index).client_url()).await
        })
    }

    pub(super) fn id(&self, index: usize) -> Result<u64> {
        Ok(self.status(index)?.header.unwrap_or_default().member_id)
    }

    /// Runs `etcdctl` with the fixture's endpoints and variables.
    pub(super) fn etcdctl(&self, args: &[&str]) -> Result<process::Output> {
        let mut command = Command::new(&self.etcdctl);
        command.envs(self.variables.clone()).arg(format!("--endpoints={}", self.endpoints));
        process::run(command.args(args), b"", TIMEOUT)
    }

    /// Retries a command of `etcdctl` until it succeeds.
    pub(super) fn retry(&self, line: &str) -> Result<String> {
        let args: Vec<&str> = line.split(' ').collect();
        WAIT.until(line, || self.etcdctl(&args)?.success(line))
    }

    /// Whether the server is a release of etcd.
    pub(super) fn is_etcd(&self) -> bool {
        self.server.starts_with("3.")
    }

    /// Whether the server is a release of etcd that is not safe beside ours.
    pub(super) fn is_unsafe(&self) -> bool {
        matches!(self.server, "3.4" | "3.5")
    }

    /// Allows an unsafe release, so that the exit code is that of the other findings.
    pub(super) fn run_doctor(&self, flags: &[&str]) -> Result<Report> {
        let allow = self.is_unsafe().then_some("--allow-unsafe-release");
        self.run_doctor_strictly(&[flags, allow.as_slice()].concat())
    }

    pub(super) fn run_doctor_strictly(&self, flags: &[&str]) -> Result<Report> {
        let args =
            ["doctor", "-w=json", "--observe=1s", "--command-timeout=2s", "--dial-timeout=10s"];
        Report::parse(&self.etcdctl(&[&args, flags].concat())?)
    }

    /// A case: waits for a report that satisfies `is_expected`.
    pub(super) fn expect(
        &mut self,
        what: &str,
        is_expected: impl Fn(&Report) -> bool,
    ) -> Result<Report> {
        let report = WAIT.until(what, || {
            let report = self.run_doctor(&[])?;
            report.require(is_expected(&report)).map(|()| report)
        })?;
        self.passed += 1;
        Ok(report)
    }

    /// A case whose result is known.
    pub(super) fn case(&mut self, what: &str, result: Result) -> Result {
        result.map(|()| self.passed += 1).map_err(|reason| format!("{what}: {reason}"))
    }

    /// A case: waits for a finding whose summary has this text, and for the exit code that goes
    /// with it.
    pub(super) fn expect_finding(
        &mut self,
        check: &str,
        severity: &str,
        summary: &str,
    ) -> Result<Value> {
        let is_match = |finding: &&Value| {
            finding["check"] == check
                && finding["severity"] == severity
                && text(finding, "summary").contains(summary)
                && !text(finding, "evidence").is_empty()
                && !text(finding, "remedy").is_empty()
        };
        let codes = match severity {
            "critical" => 2..=2,
            "warning" => 1..=2,
            _ => 0..=2,
        };
        let find = |report: &Report| report.list("findings").iter().find(is_match).cloned();
        let report = self.expect(&format!("{severity} {check}: {summary}"), |report| {
            find(report).is_some() && codes.contains(&report.code) && !report.has_passed(check)
        })?;
        Ok(find(&report).unwrap_or_default())
    }

    /// Runs the remedy of a finding in a shell.
    pub(super) fn run_remedy(&self, finding: &Value) -> Result {
        let script = format!("etcdctl() {{ \"$0\" \"$@\"; }}\n{}", text(finding, "remedy"));
        let mut shell = Command::new("sh");
        shell.envs(self.variables.clone()).args(["-e", "-c", &script]).arg(&self.etcdctl);
        shell.current_dir(&self.dir);
        process::succeed(&mut shell, TIMEOUT).map(drop)
    }

    /// A case: the remedy of a finding makes its check pass.
    pub(super) fn expect_remedy_works(&mut self, finding: &Value) -> Result {
        self.run_remedy(finding)?;
        let check = text(finding, "check");
        self.expect(&format!("the remedy for {check}"), |report| report.has_passed(check)).map(drop)
    }
}
