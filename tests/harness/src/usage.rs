//! Measures the resource usage of a process.

use std::fs;
use std::time::Duration;

/// User and system time that a process has used so far, in seconds. `/proc` has it only in steps of
/// 10 ms, or without the threads that have ended.
pub fn cpu_seconds(pid: u32) -> Result<f64, String> {
    let clock = nix::time::clock_getcpuclockid(nix::unistd::Pid::from_raw(pid.cast_signed()));
    let time = clock.and_then(nix::time::clock_gettime);
    let time = time.map_err(|e| format!("the CPU time of process {pid}: {e}"))?;
    Ok(Duration::from(time).as_secs_f64())
}

pub fn anonymous_memory(pid: u32) -> Result<f64, String> {
    status_bytes(pid, "RssAnon:")
}

/// The size in the line of a process's status that begins with `name`.
pub fn status_bytes(pid: u32, name: &str) -> Result<f64, String> {
    let path = format!("/proc/{pid}/status");
    let text = fs::read_to_string(&path).map_err(|e| format!("{path}: {e}"))?;
    let line = text.lines().find_map(|line| line.strip_prefix(name));
    let kilobytes = line.and_then(|line| line.split_whitespace().next()?.parse::<f64>().ok());
    kilobytes.map(|kb| kb * 1024.0).ok_or_else(|| format!("{path}: no line {name}"))
}
