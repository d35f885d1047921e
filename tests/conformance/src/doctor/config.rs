//! Compares the results of `etcdctl doctor config` with what our server does with the same
//! settings.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use harness::Outcome;
use harness::certificates::Certificates;
use harness::process::{self, KillOnDrop};
use harness::server::{Member, http_get};

use super::Result;
use super::fixture::{Report, TIMEOUT, WAIT};
use crate::Setup;

/// Where a case has its settings, beside those that every member needs.
#[derive(Clone, Copy)]
enum Settings {
    Flags(&'static str),
    /// Lines that systemd and a shell read in the same way.
    Variables(&'static str),
    /// Lines of a configuration file, and flags beside it.
    File(&'static str, &'static str),
}

use Settings::{File, Flags, Variables};

/// The settings, the doctor's exit code, and texts in its findings. Certificates are in `../tls`.
#[rustfmt::skip]
const CASES: [(Settings, i32, &[&str]); 27] = [
    (Flags("--snapshot-count 10000"), 0, &[]),
    (Flags("--enable-v2 --experimental-initial-corrupt-check=true --logger zap --proxy off"), 2, &["--enable-v2", "the v2 API is gone"]),
    (Flags("--enable-v2=false --experimental-initial-corrupt-check=true --proxy off"), 0, &[]),
    (Flags("--pre-vote false"), 2, &["is not a valid flag"]),
    (Flags("--heartbeat-interval=500"), 2, &["--election-timeout"]),
    (Flags("--initial-cluster=other=http://127.0.0.1:1"), 2, &["first start"]),
    (Flags("--auth-token=jwt,pub-key=missing.pub,sign-method=RS256"), 2, &["missing.pub"]),
    (Flags("--listen-metrics-urls=https://127.0.0.1:0"), 2, &["--cert-file"]),
    (Flags("--listen-metrics-urls=https://127.0.0.1:0 --auto-tls"), 0, &[]),
    (Flags("--peer-cert-file=missing.crt --peer-key-file=../tls/server.key"), 2, &["missing.crt"]),
    (Flags("--peer-cert-file=../tls/server.crt --peer-key-file=../tls/alice.key"), 2, &["does not match"]),
    (Flags("--peer-cert-file=../tls/expired-server.crt --peer-key-file=../tls/expired-server.key"), 1, &["has expired", "scheme is HTTP"]),
    (Flags("--peer-client-cert-auth"), 2, &["--listen-peer-urls"]),
    (Flags("--auto-compaction-mode=revision --auto-compaction-retention=5m"), 1, &["is a duration"]),
    (File("", "--client-cert-auth"), 2, &["would be ignored"]),
    (Flags("--max-cluster-version=3.4"), 2, &["--max-cluster-version must be"]),
    (Flags("--access-log=../tls/server.crt/access.log"), 2, &["cannot open the access log"]),
    (Flags("--log-outputs=missing/etcd.log"), 2, &["cannot open the log"]),
    (Flags("--join"), 2, &["--join needs --self-heal"]),
    (Flags("--backend-bbolt-freelist-type=array"), 1, &["has no effect"]),
    (Variables("# a comment\nETCD_SNAPSHOT_COUNT=\"10000\"\nOTHER=1\n"), 0, &[]),
    (Variables("ETCD_ENABLE_V2=true\nETCD_ROOT_PASSWORD=hunter2\n"), 1, &["ETCD_ENABLE_V2", "ETCD_ROOT_PASSWORD"]),
    (Variables("ETCD_MAX_WALS=many\n"), 2, &["ETCD_MAX_WALS"]),
    (Variables("ETCD_NAME=twice\n"), 2, &["conflicting environment variable", "ETCD_NAME"]),
    (File("snapshot-count: 10000\n", ""), 0, &[]),
    (File("enable-v2: true\n", "--max-wals=3"), 1, &["enable-v2", "these are ignored", "--max-wals"]),
    (File("max-wals: [1\n", ""), 2, &["line"]),
];

pub(super) fn run(setup: &Setup<'_>, etcdctl: &Path, outcome: &mut Outcome) -> Result {
    let server = setup.quorate.canonicalize().map_err(|e| e.to_string())?;
    let etcdctl = etcdctl.canonicalize().map_err(|e| e.to_string())?;
    Certificates::make(&setup.work.join("tls"))?;
    for (index, (settings, code, texts)) in CASES.into_iter().enumerate() {
        let dir = setup.work.join(format!("config-{index}"));
        let result = Case::prepare(&dir, settings).map_err(|e| e.to_string());
        let result = result.and_then(|case| case.compare(&server, &etcdctl, code, texts));
        outcome.case(&format!("doctor config {index}"), result);
    }
    outcome.case(
        "doctor config, Go's etcd on PATH",
        ignores_go_etcd_on_path(setup, &server, &etcdctl),
    );
    Ok(())
}

struct Case<'a> {
    dir: &'a Path,
    member: Member,
    flags: Vec<String>,
    has_env_file: bool,
}

impl<'a> Case<'a> {
    fn prepare(dir: &'a Path, settings: Settings) -> std::io::Result<Self> {
        fs::create_dir_all(dir)?;
        let member = Member::new(dir.join("data"));
        let mut flags = member.args();
        let mut extra = "";
        match settings {
            Flags(line) => extra = line,
            Variables(lines) => fs::write(dir.join("env"), lines)?,
            File(lines, other_flags) => {
                let keys = flags.chunks(2).map(|pair| format!("{}: {}\n", &pair[0][2..], pair[1]));
                fs::write(dir.join("etcd.yml"), keys.collect::<String>() + lines)?;
                flags = vec!["--config-file=etcd.yml".to_owned()];
                extra = other_flags;
            }
        }
        flags.extend(extra.split_whitespace().map(str::to_owned));
        Ok(Self { dir, member, flags, has_env_file: matches!(settings, Variables(_)) })
    }

    fn compare(&self, server: &Path, etcdctl: &Path, code: i32, texts: &[&str]) -> Result {
        let mut doctor = Command::new(etcdctl);
        doctor.current_dir(self.dir).args(["doctor", "config", "-w=json", "--server"]).arg(server);
        doctor
            .args(self.has_env_file.then_some("--env-file=env"))
            .args(["--", "etcd"])
            .args(&self.flags);
        let output = process::run(&mut doctor, b"", TIMEOUT)?;
        let report = Report::parse(&output)?;
        let has_texts = texts.iter().all(|text| output.text().contains(text));
        report.require(report.code == code && has_texts && !output.text().contains("hunter2"))?;
        if self.member.dir.exists() {
            return Err("the doctor has made the data directory".to_owned());
        }
        match (self.starts(server)?, code) {
            (true, 0 | 1) | (false, 2) => Ok(()),
            (starts, _) => {
                Err(format!("the doctor exits with {code}, but the server's start is {starts}"))
            }
        }
    }

    /// Whether the server becomes healthy, rather than ending.
    fn starts(&self, server: &Path) -> Result<bool> {
        let mut shell = Command::new("sh");
        shell.current_dir(self.dir).stdout(Stdio::null()).stderr(Stdio::null());
        shell.args(["-c", r#"set -a; [ -e env ] && . ./env; exec "$0" "$@""#]).arg(server);
        let mut child = KillOnDrop::spawn(shell.args(&self.flags))?;
        WAIT.until("the start", || {
            if child.0.try_wait().map_err(|e| e.to_string())?.is_some() {
                return Ok(false);
            }
            let body = http_get(self.member.client_port, "/health").map_err(|e| e.to_string())?;
            if body.contains("\"true\"") { Ok(true) } else { Err(body) }
        })
    }
}

/// An `etcdctl` that has no server beside it passes over Go's on PATH.
fn ignores_go_etcd_on_path(setup: &Setup<'_>, server: &Path, etcdctl: &Path) -> Result {
    let etcdctl_copy = setup.work.join("etcdctl");
    let linked = fs::hard_link(etcdctl, &etcdctl_copy)
        .or_else(|_| fs::copy(etcdctl, &etcdctl_copy).map(drop));
    linked.map_err(|e| e.to_string())?;
    let go = setup.tools.programs();
    for (dirs, code) in [(vec![go], 3), (vec![go, server.parent().ok_or("no folder")?], 0)] {
        let mut doctor = Command::new(&etcdctl_copy);
        doctor.env("PATH", std::env::join_paths(dirs).map_err(|e| e.to_string())?);
        doctor.current_dir(setup.work).args(["doctor", "config", "--", "--name=a"]);
        let output = process::run(&mut doctor, b"", TIMEOUT)?;
        if output.code != code || setup.work.join("a.etcd").exists() {
            return Err(format!(
                "exit {}: {}",
                output.code,
                String::from_utf8_lossy(&output.stderr)
            ));
        }
    }
    Ok(())
}
