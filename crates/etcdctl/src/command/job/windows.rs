//! Runs a job on Windows. It is killed without a grace period, since Windows has no SIGTERM.

use std::io;
use std::process::Command;

use client::concurrency::Session;

use super::schedule::Schedule;
use super::{Job, Outcome};
use crate::command::child::failure;

pub(super) async fn run(
    job: &Job<'_>,
    lease_session: &Session,
    mut schedule: Schedule,
) -> io::Result<Outcome> {
    let mut child = match job.command().spawn() {
        Ok(child) => child,
        Err(error) => return Ok(Outcome::Finished(failure(job.program, Err(error)))),
    };
    let id = child.id().to_string();
    // Another thread waits, because the lease must be kept alive at the same time.
    let mut waiting = tokio::task::spawn_blocking(move || child.wait());
    loop {
        let expiry = tokio::select! {
            biased;
            status = &mut waiting => return Ok(Outcome::Finished(failure(job.program, status?))),
            expiry = lease_session.renewed_beyond(schedule.expiry) => expiry,
            () = schedule.elapsed() => None,
        };
        let Some(expiry) = expiry else { break };
        schedule.expiry = expiry;
    }
    let killed = Command::new("taskkill").args(["/F", "/T", "/PID", &id]).output()?;
    Ok(if killed.status.success() || waiting.is_finished() {
        Outcome::Ended
    } else {
        Outcome::Survived
    })
}
