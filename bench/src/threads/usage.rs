//! The CPU time of a member's threads, and of the stages that they run inline for each other.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use harness::process::{self, KillOnDrop, Signal};
use harness::usage::cpu_seconds;

use crate::rounds::Result;

/// The beginnings of the threads' names. Threads that begin alike are added up, and so are all that
/// are not named here.
pub(super) const THREADS: [&str; 7] =
    ["peers", "disk", "apply", "commit", "watch", "front-door", "others"];
const OTHERS: usize = THREADS.len() - 1;
/// The modules whose code may run inline, and the threads that otherwise run it.
const STAGES: [(&str, &str); 4] = [
    ("server::threads::consensus::", "peers"),
    ("server::threads::watch::", "watch"),
    ("mvcc::watch::hub::", "watch"),
    ("rpc::reactor::", "front-door"),
];
const PERF_PATIENCE: Duration = Duration::from_secs(120);

/// A value for each of the [`THREADS`].
pub(super) type PerThread = [f64; THREADS.len()];

fn thread_index(name: &str) -> usize {
    THREADS.iter().position(|thread| name.starts_with(thread)).unwrap_or(OTHERS)
}

/// The seconds that the threads of a process have run so far.
pub(super) fn thread_seconds(pid: u32) -> Result<PerThread> {
    let mut seconds = PerThread::default();
    for task in fs::read_dir(format!("/proc/{pid}/task"))? {
        let task = task?.path();
        // A helper thread may just have ended.
        let Ok(name) = fs::read_to_string(task.join("comm")) else { continue };
        let Ok(counters) = fs::read_to_string(task.join("schedstat")) else { continue };
        let nanoseconds: f64 = counters.split(' ').next().unwrap_or_default().parse()?;
        seconds[thread_index(&name)] += nanoseconds / 1e9;
    }
    // The process's clock includes the threads that have ended.
    seconds[OTHERS] = cpu_seconds(pid)? - seconds[..OTHERS].iter().sum::<f64>();
    Ok(seconds)
}

/// A running `perf record`, which samples the stacks of one process.
pub(super) struct Recorder {
    perf: KillOnDrop,
    file: PathBuf,
}

impl Recorder {
    pub(super) fn start(pid: u32, dir: &Path) -> Result<Self> {
        let file = dir.join(format!("perf-{pid}.data"));
        let mut perf = Command::new("perf");
        perf.args("record -q -N -B -e cpu-clock -F 499 --call-graph dwarf,16384 -p".split(' '));
        perf.arg(pid.to_string()).arg("-o").arg(&file).stdin(Stdio::null());
        Ok(Self { perf: KillOnDrop::spawn(&mut perf)?, file })
    }

    pub(super) fn finish(mut self) -> Result<Profile> {
        process::signal(&self.perf.0, Signal::INT)?;
        let interval = Duration::from_millis(10);
        process::wait_within(&mut self.perf.0, PERF_PATIENCE, interval)?
            .ok_or("it does not end")?;
        let mut script = Command::new("perf");
        script.args(["script", "--no-inline", "-F", "comm,ip,sym", "-i"]).arg(&self.file);
        let stacks = process::run(&mut script, b"", PERF_PATIENCE);
        let _ = fs::remove_file(&self.file);
        Profile::parse(&stacks?.success("perf script")?)
    }
}

/// For each thread, the number of its samples that belong to each thread's stage.
pub(super) struct Profile([PerThread; THREADS.len()]);

impl Profile {
    /// Each paragraph has the name of a thread, and then its frames from the innermost one.
    fn parse(stacks: &str) -> Result<Self> {
        let mut samples = [PerThread::default(); THREADS.len()];
        let mut has_symbols = false;
        for stack in stacks.split("\n\n") {
            let mut lines = stack.trim().lines();
            let Some(thread) = lines.next().map(thread_index) else { continue };
            let stage = lines.find_map(|frame| STAGES.iter().find(|it| frame.contains(it.0)));
            has_symbols |= stage.is_some();
            samples[thread][stage.map_or(thread, |(_, home)| thread_index(home))] += 1.0;
        }
        if has_symbols { Ok(Self(samples)) } else { Err("no stack has a known symbol".into()) }
    }

    /// Moves the time of inline work from the thread that did it to the thread of its stage.
    pub(super) fn by_stage(&self, by_thread: PerThread) -> PerThread {
        let mut stages = by_thread;
        for (thread, samples) in self.0.iter().enumerate() {
            let total = samples.iter().sum::<f64>().max(1.0);
            for (stage, count) in samples.iter().enumerate() {
                let time = by_thread[thread] * count / total;
                stages[thread] -= time;
                stages[stage] += time;
            }
        }
        stages
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inline_work_counts_for_the_innermost_stage() {
        let stacks = "disk \n\t1 fdatasync\n\n\
            disk \n\t2 writev\n\t3 server::threads::consensus::start\n\n\
            apply \n\t4 server::threads::consensus::start\n\t5 rpc::reactor::Loop::poll\n\n\
            apply \n\t5 rpc::reactor::Loop::poll\n\n\
            front-door-1 \n\t5 rpc::reactor::Loop::poll\n\n";
        let profile = Profile::parse(stacks).expect("it has symbols");
        let stages = profile.by_stage([10.0, 8.0, 6.0, 1.0, 0.0, 5.0, 2.0]);
        assert_eq!(stages, [17.0, 4.0, 0.0, 1.0, 0.0, 8.0, 2.0]);
        assert!(Profile::parse("disk \n\t1 [unknown]\n\n").is_err());
    }
}
