//! The backup process, which lives through the whole run.

use std::path::{Path, PathBuf};
use std::process::Command;

use harness::certificates::Certificates;
use harness::guard;
use harness::process::{self, KillOnDrop, LogFile, succeed};
use harness::server::{free_port, http_page};

use crate::members::{COUNT, Members};
use crate::metrics::Metrics;
use crate::samples::Process;
use crate::{Result, SURVIVOR, TIMEOUT, WAIT, daily};

const FLAGS: [&str; 3] = ["--flush-interval=1s", "--merge-after=20s", "--command-timeout=10s"];

pub(crate) struct Backup {
    guard: KillOnDrop,
    child: process::Process<LogFile>,
    etcdutl: PathBuf,
    process: Process,
}

impl Backup {
    /// Returns when the store has its first base snapshot.
    pub(crate) fn start(
        etcdutl: &Path,
        members: &Members,
        certificates: &Certificates,
        out: &Path,
    ) -> Result<Self> {
        let process = Process::new("backup", out, free_port());
        let port = process.metrics_port;
        let urls: Vec<_> = (0..COUNT).map(|number| members.url(number)).collect();
        let mut command = Command::new(etcdutl);
        command.args(["backup", "follow"]).arg(&process.dir).arg("--work-dir").arg(out);
        command.args(FLAGS).args(["base-interval", "hash-interval", "keep"].map(daily));
        command.arg(format!("--listen-metrics-urls=http://127.0.0.1:{port}"));
        command.env("ETCDCTL_ENDPOINTS", urls.join(",")).envs(certificates.etcdctl("root"));
        let child = process::Process::spawn_to(&process.log(), &mut command)?;
        process.set_pid(Some(child.pid()));
        let mut backup =
            Self { guard: guard(child.pid())?, child, etcdutl: etcdutl.to_owned(), process };
        WAIT.until("the first base", || {
            backup.has_ended() || http_page(port, "/health", TIMEOUT).is_ok()
        })?;
        backup.check_running()?;
        Ok(backup)
    }

    pub(crate) fn process(&self) -> &Process {
        &self.process
    }

    pub(crate) fn has_ended(&mut self) -> bool {
        self.child.status() != Ok(None)
    }

    fn check_running(&mut self) -> Result {
        if self.has_ended() {
            return Err(
                format!("the backup has ended; see {}", self.process.log().display()).into()
            );
        }
        Ok(())
    }

    /// Checks that the backup has missed no revision, that its store is intact, and that a restore
    /// has the cluster's hash.
    pub(crate) fn finish(mut self, members: &Members) -> Result {
        self.check_running()?;
        let revision = members.revision(SURVIVOR)? as f64;
        let metrics = WAIT.until("the backup of the last revision", || {
            let metrics = Metrics::read(self.process.metrics_port).ok()?;
            (metrics.get("etcd_backup_stored_revision")? >= revision).then_some(metrics)
        })?;
        if metrics.get("etcd_backup_timeline") != Some(1.0) {
            return Err(format!(
                "it has begun a new timeline; see {}",
                self.process.log().display()
            )
            .into());
        }
        drop(self.guard);
        drop(self.child);
        for flags in [&[][..], &["--restore"]] {
            let mut verify = Command::new(&self.etcdutl);
            verify.args(["backup", "verify"]).arg(&self.process.dir).args(flags);
            for line in succeed(&mut verify, TIMEOUT)?.lines() {
                println!("soak: backup: {line}");
            }
        }
        Ok(())
    }
}
