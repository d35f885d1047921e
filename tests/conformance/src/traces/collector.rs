//! OpenTelemetry's receiver as a process, and the batches that it has got.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use harness::process::KillOnDrop;
use harness::wait_for;
use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(90);

/// A request that the receiver has decoded.
pub(super) struct Batch {
    /// When it arrived, counted from the start of the collector.
    pub(super) at: Duration,
    pub(super) is_accepted: bool,
    pub(super) spans: Vec<Value>,
}

pub(super) struct Collector {
    output: PathBuf,
    _process: KillOnDrop,
}

impl Collector {
    /// Starts a collector that answers its first batches with `rejections`: each is a gRPC code,
    /// which may be followed by a colon and the delay of a `RetryInfo`.
    pub(super) fn start(
        binary: &Path,
        address: &str,
        rejections: &[&str],
        output: PathBuf,
    ) -> Result<Self, String> {
        let file = File::create(&output).map_err(|e| format!("{}: {e}", output.display()))?;
        let mut command = Command::new(binary);
        command
            .args(["-listen", address])
            .args(rejections.iter().flat_map(|code| ["-refuse", code]));
        let child = KillOnDrop::spawn(command.stdin(Stdio::piped()).stdout(file))?;
        let collector = Self { output, _process: child };
        collector.wait("start", || collector.output().contains("listening\n").then_some(()))?;
        Ok(collector)
    }

    /// Waits until `count` spans of calls in this trace are accepted, and returns all batches so
    /// far.
    pub(super) fn wait_for_calls(&self, trace: &str, count: usize) -> Result<Vec<Batch>, String> {
        self.wait(&format!("{count} calls of the trace {trace}"), || {
            let batches = self.batches();
            let is_call = |span: &&Value| span["trace"] == trace && span["kind"] == "Server";
            (accepted(&batches).filter(is_call).count() >= count).then_some(batches)
        })
    }

    /// Waits until this many batches have arrived, accepted or not.
    pub(super) fn wait_for_batches(&self, count: usize) -> Result<(), String> {
        self.wait(&format!("{count} batches"), || (self.batches().len() >= count).then_some(()))
    }

    fn wait<T>(&self, what: &str, poll: impl FnMut() -> Option<T>) -> Result<T, String> {
        wait_for(TIMEOUT, Duration::from_millis(100), poll)
            .ok_or_else(|| format!("no {what} in {}", self.output.display()))
    }

    fn output(&self) -> String {
        fs::read_to_string(&self.output).unwrap_or_default()
    }

    /// Leaves out a line that is still being written.
    fn batches(&self) -> Vec<Batch> {
        let batch = |line: &str| {
            let line: Value = serde_json::from_str(line).ok()?;
            Some(Batch {
                at: Duration::from_millis(line["millis"].as_u64()?),
                is_accepted: line["accepted"].as_bool()?,
                spans: line["spans"].as_array()?.clone(),
            })
        };
        self.output().lines().filter_map(batch).collect()
    }
}

/// The spans of the accepted batches.
pub(super) fn accepted(batches: &[Batch]) -> impl Iterator<Item = &Value> {
    batches.iter().filter(|batch| batch.is_accepted).flat_map(|batch| &batch.spans)
}
