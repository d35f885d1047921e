//! Prometheus as the scraper of members.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use harness::process::{self, KillOnDrop};
use harness::server::{Member, free_port, http_page};
use harness::wait_for;
use serde_json::{Value, json};

use super::{PATIENCE, Result};

/// The labels of a series, with its name as `__name__`.
pub(super) type Labels = BTreeMap<String, String>;
/// The value of each series at one time.
pub(super) type Samples = BTreeMap<Labels, f64>;

/// The paths of Prometheus' programs.
pub(super) struct Programs {
    prometheus: PathBuf,
    pub(super) promtool: PathBuf,
}

impl Programs {
    /// Finds the programs on the path, or unpacks Debian's packages below `target`. An installation would start a service.
    pub(super) fn find() -> Result<Self> {
        let folder = harness::root().join("target/conformance/prometheus");
        let find = |name: &str| {
            let path = std::env::var_os("PATH").unwrap_or_default();
            let folders = std::env::split_paths(&path).chain([folder.join("usr/bin")]);
            folders.map(|folder| folder.join(name)).find(|file| file.is_file())
        };
        // Until Debian 12, the package `prometheus` has both programs.
        let get = |name: &str| {
            if find(name).is_none() {
                unpack(name, &folder)?;
            }
            find(name).ok_or_else(|| format!("the package {name} has no program of that name"))
        };
        Ok(Self { prometheus: get("prometheus")?, promtool: get("promtool")? })
    }
}

/// Unpacks a Debian package into `folder`. With lists of its own, apt needs no privileges.
fn unpack(package: &str, folder: &Path) -> Result {
    const LIMIT: Duration = Duration::from_secs(600);
    eprintln!("conformance: unpacking {package} in {}", folder.display());
    let downloads = folder.join("apt");
    let _ = fs::remove_dir_all(&downloads);
    fs::create_dir_all(downloads.join("lists/partial")).map_err(|e| e.to_string())?;
    for words in [&["update"][..], &["download", package]] {
        let mut apt = Command::new("apt-get");
        apt.current_dir(&downloads).arg(format!("-oDir::Cache={}", downloads.display()));
        apt.arg(format!("-oDir::State::Lists={}/lists", downloads.display()));
        process::succeed(apt.args(words), LIMIT)?;
    }
    for file in fs::read_dir(&downloads).map_err(|e| e.to_string())?.flatten() {
        if file.path().extension().is_some_and(|extension| extension == "deb") {
            process::succeed(
                Command::new("dpkg-deb").arg("-x").arg(file.path()).arg(folder),
                LIMIT,
            )?;
        }
    }
    fs::remove_dir_all(&downloads).map_err(|e| e.to_string())
}

/// A running Prometheus. The `instance` of a series is the name of its member.
pub(super) struct Prometheus {
    port: u16,
    log: PathBuf,
    _process: KillOnDrop,
}

impl Prometheus {
    /// Begins to scrape `members`, and keeps the metrics with these names.
    pub(super) fn start(
        programs: &Programs,
        folder: &Path,
        members: &[Member],
        names: &[&str],
    ) -> Result<Self> {
        let target =
            |it: &Member| json!({ "targets": [it.endpoint()], "labels": { "instance": it.name } });
        let config = json!({ "scrape_configs": [{
            "job_name": "etcd",
            "scrape_interval": "1s",
            "static_configs": members.iter().map(target).collect::<Vec<_>>(),
            "metric_relabel_configs": [
                { "source_labels": ["__name__"], "regex": names.join("|"), "action": "keep" },
            ],
        }]});
        fs::create_dir_all(folder).map_err(|e| e.to_string())?;
        fs::write(folder.join("prometheus.yml"), config.to_string()).map_err(|e| e.to_string())?;
        let (port, log) = (free_port(), folder.join("prometheus.log"));
        let mut command = Command::new(&programs.prometheus);
        command.current_dir(folder).arg(format!("--web.listen-address=127.0.0.1:{port}"));
        command.args(["--config.file=prometheus.yml", "--storage.tsdb.path=series"]);
        let child = command.stderr(File::create(&log).map_err(|e| e.to_string())?).spawn();
        let child = child.map_err(|e| format!("cannot run Prometheus: {e}"))?;
        Ok(Self { port, log, _process: KillOnDrop(child) })
    }

    /// Waits for scrapes that begin after this call, and in which exactly `running` answer.
    pub(super) fn scrape(&self, running: &[&str]) -> Result<Samples> {
        let now = jiff::Timestamp::now().as_duration().as_secs_f64();
        // One query sees one state: this one gives nothing until the scrapes of all members are new.
        let query = format!("{{job=\"etcd\"}} and on () (min(timestamp(up)) > {now})");
        let look = || {
            let samples = self.query(&query)?;
            let up = samples.iter().filter(|(it, value)| it["__name__"] == "up" && **value > 0.0);
            up.map(|(labels, _)| &labels["instance"]).eq(running).then_some(samples)
        };
        wait_for(PATIENCE, Duration::from_millis(100), look).ok_or_else(|| {
            let targets = self.ask("/api/v1/targets").unwrap_or_default();
            format!("Prometheus has not scraped {running:?}: {targets}; see {}", self.log.display())
        })
    }

    /// The result of a query, unless it is empty.
    fn query(&self, query: &str) -> Option<Samples> {
        let encoded: Vec<_> = query.bytes().map(|byte| format!("%{byte:02x}")).collect();
        let answer = self.ask(&format!("/api/v1/query?query={}", encoded.concat()))?;
        let sample = |it: &Value| {
            let labels = serde_json::from_value(it["metric"].clone()).ok()?;
            Some((labels, it["value"][1].as_str()?.parse().ok()?))
        };
        answer["data"]["result"]
            .as_array()
            .filter(|it| !it.is_empty())?
            .iter()
            .map(sample)
            .collect()
    }

    fn ask(&self, path: &str) -> Option<Value> {
        serde_json::from_str(&http_page(self.port, path, PATIENCE).ok()?).ok()
    }
}
