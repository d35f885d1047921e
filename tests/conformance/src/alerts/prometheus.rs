//! Prometheus as the scraper of members.

use std::collections::BTreeMap;
use std::fs::{self};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use harness::process::{LogFile, Process};
use harness::prometheus::Programs;
use harness::server::{Member, free_port, http_page};
use harness::wait_for;
use serde_json::{Value, json};

use super::{Result, TIMEOUT};

/// The labels of a series, with its name as `__name__`.
pub(super) type Labels = BTreeMap<String, String>;
/// The value of each series at one time.
pub(super) type Samples = BTreeMap<Labels, f64>;

/// A running Prometheus. The `instance` of a series is the name of its member.
pub(super) struct Prometheus {
    port: u16,
    process: Process<LogFile>,
}

impl Prometheus {
    /// Begins to scrape `members`, and keeps the metrics with these names.
    pub(super) fn start(
        programs: &Programs,
        dir: &Path,
        members: &[Member],
        names: &[&str],
    ) -> Result<Self> {
        let target = |member: &Member| json!({ "targets": [member.endpoint()], "labels": { "instance": member.name } });
        let config = json!({ "scrape_configs": [{
            "job_name": "etcd",
            "scrape_interval": "1s",
            "static_configs": members.iter().map(target).collect::<Vec<_>>(),
            "metric_relabel_configs": [
                { "source_labels": ["__name__"], "regex": names.join("|"), "action": "keep" },
            ],
        }]});
        fs::create_dir_all(dir).map_err(|e| e.to_string())?;
        fs::write(dir.join("prometheus.yml"), config.to_string()).map_err(|e| e.to_string())?;
        let port = free_port();
        let mut command = Command::new(&programs.prometheus);
        command.current_dir(dir).arg(format!("--web.listen-address=127.0.0.1:{port}"));
        command.args(["--config.file=prometheus.yml", "--storage.tsdb.path=series"]);
        Ok(Self { port, process: Process::spawn_to(&dir.join("prometheus.log"), &mut command)? })
    }

    /// Waits for scrapes that begin after this call, and in which exactly `running` answer.
    pub(super) fn scrape(&self, running: &[&str]) -> Result<Samples> {
        let now = jiff::Timestamp::now().as_duration().as_secs_f64();
        // One query sees one state: this one gives nothing until the scrapes of all members are
        // new.
        let query = format!("{{job=\"etcd\"}} and on () (min(timestamp(up)) > {now})");
        let poll = || {
            let samples = self.query(&query)?;
            let up = samples
                .iter()
                .filter(|(series, value)| series["__name__"] == "up" && **value > 0.0);
            up.map(|(labels, _)| &labels["instance"]).eq(running).then_some(samples)
        };
        wait_for(TIMEOUT, Duration::from_millis(100), poll).ok_or_else(|| {
            let targets = self.get_json("/api/v1/targets").unwrap_or_default();
            let log = self.process.log_path().display();
            format!("Prometheus has not scraped {running:?}: {targets}; see {log}")
        })
    }

    /// The result of a query, unless it is empty.
    fn query(&self, query: &str) -> Option<Samples> {
        let encoded: Vec<_> = query.bytes().map(|byte| format!("%{byte:02x}")).collect();
        let response = self.get_json(&format!("/api/v1/query?query={}", encoded.concat()))?;
        let sample = |value: &Value| {
            let labels = serde_json::from_value(value["metric"].clone()).ok()?;
            Some((labels, value["value"][1].as_str()?.parse().ok()?))
        };
        response["data"]["result"]
            .as_array()
            .filter(|value| !value.is_empty())?
            .iter()
            .map(sample)
            .collect()
    }

    fn get_json(&self, path: &str) -> Option<Value> {
        serde_json::from_str(&http_page(self.port, path, TIMEOUT).ok()?).ok()
    }
}
