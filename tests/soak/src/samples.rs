//! Measures the processes, and writes each sample to a file at once.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use harness::usage::{anonymous_memory, cpu_seconds};

use crate::SURVIVOR;
use crate::metrics::Metrics;

pub(crate) const INTERVAL: Duration = Duration::from_secs(2);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(30);
const COLUMNS: &str = "process,seconds,revision,memory_bytes,descriptors,threads,disk_bytes,cpu_seconds,client_cpu_seconds";

/// A member or the backup process, over all its restarts.
#[derive(Clone)]
pub(crate) struct Process {
    pub(crate) name: String,
    pub(crate) dir: PathBuf,
    pub(crate) metrics_port: u16,
    pub(crate) restarts: bool,
    pub(crate) pid: Arc<Mutex<Option<u32>>>,
}

impl Process {
    pub(crate) fn new(name: &str, out: &Path, metrics_port: u16) -> Self {
        Self {
            name: name.to_owned(),
            dir: out.join(name),
            metrics_port,
            restarts: false,
            pid: Arc::default(),
        }
    }

    pub(crate) fn log(&self) -> PathBuf {
        self.dir.with_extension("log")
    }

    pub(crate) fn set_pid(&self, pid: Option<u32>) {
        *self.pid.lock().expect("no holder panics") = pid;
    }
}

#[derive(Clone, Copy, Default)]
pub(crate) struct Sample {
    pub(crate) time: Duration,
    /// The cluster's revision, which counts its writes.
    pub(crate) revision: f64,
    /// Anonymous memory, which leaves out the mapped pages of the database.
    pub(crate) memory: f64,
    pub(crate) descriptors: f64,
    pub(crate) threads: f64,
    pub(crate) disk: f64,
    /// The CPU seconds since the start of the run, of this process and of Go's client.
    pub(crate) cpu: f64,
    pub(crate) client_cpu: f64,
}

pub(crate) struct Series {
    pub(crate) process: Process,
    pub(crate) samples: Vec<Sample>,
    last_pid: Option<u32>,
    cpu_before_restart: f64,
}

impl Series {
    fn new(process: Process) -> Self {
        Self { process, samples: Vec::new(), last_pid: None, cpu_before_restart: 0.0 }
    }

    /// Returns `None` while the process is down.
    fn measure(&mut self, time: Duration, revision: f64, client: u32) -> Option<Sample> {
        let pid = (*self.process.pid.lock().expect("no holder panics"))?;
        if self.last_pid.replace(pid) != Some(pid) {
            self.cpu_before_restart = self.samples.last().map_or(0.0, |last| last.cpu);
        }
        let count = |name| Some(fs::read_dir(format!("/proc/{pid}/{name}")).ok()?.count() as f64);
        Some(Sample {
            time,
            revision,
            memory: anonymous_memory(pid).ok()?,
            descriptors: count("fd")?,
            threads: count("task")?,
            disk: tree_bytes(&self.process.dir) as f64,
            cpu: self.cpu_before_restart + cpu_seconds(pid).ok()?,
            client_cpu: cpu_seconds(client).ok()?,
        })
    }
}

pub(crate) struct Sampler {
    series: Vec<Series>,
    client_pid: u32,
    file: File,
    next_progress: Duration,
}

impl Sampler {
    /// `processes` begins with the members.
    pub(crate) fn new(processes: Vec<Process>, client_pid: u32, out: &Path) -> io::Result<Self> {
        let mut file = File::create(out.join("samples.csv"))?;
        writeln!(file, "{COLUMNS}")?;
        let series = processes.into_iter().map(Series::new).collect();
        Ok(Self { series, client_pid, file, next_progress: Duration::ZERO })
    }

    pub(crate) fn series(&self) -> &[Series] {
        &self.series
    }

    pub(crate) fn sample(&mut self, now: Duration) -> io::Result<()> {
        let metrics = Metrics::read(self.series[SURVIVOR].process.metrics_port).ok();
        let revision =
            metrics.and_then(|scrape| scrape.get("etcd_debugging_mvcc_current_revision"));
        let Some(revision) = revision else { return Ok(()) };
        let seconds = now.as_secs();
        let mut progress = Vec::new();
        for series in &mut self.series {
            let Some(sample) = series.measure(now, revision, self.client_pid) else { continue };
            series.samples.push(sample);
            let name = &series.process.name;
            let Sample { memory, descriptors, threads, disk, cpu, client_cpu, .. } = sample;
            let line = format!(
                "{name},{seconds},{revision},{memory},{descriptors},{threads},{disk},{cpu:.4},{client_cpu:.4}\n"
            );
            self.file.write_all(line.as_bytes())?;
            progress.push(format!("{name} {:.1}/{:.0}", memory / 1e6, disk / 1e6));
        }
        if now >= self.next_progress {
            println!(
                "soak: {seconds} s, revision {revision}, MB of memory/disk: {}",
                progress.join(", ")
            );
            self.next_progress += PROGRESS_INTERVAL;
        }
        Ok(())
    }
}

/// The size of all files below a directory. Those that vanish meanwhile count as empty.
fn tree_bytes(dir: &Path) -> u64 {
    let size = |entry: fs::DirEntry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => tree_bytes(&entry.path()),
        Ok(metadata) => metadata.len(),
        Err(_) => 0,
    };
    fs::read_dir(dir).into_iter().flatten().flatten().map(size).sum()
}
