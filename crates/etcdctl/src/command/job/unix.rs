//! Starts a job's supervisor, and notifies it of each keep-alive.

use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::process::Child;

use client::concurrency::Session;
use stdio::words::os_str;

use super::schedule::Schedule;
use super::supervisor::{self, Channel};
use super::tree::ProcessTree;
use super::{Job, Outcome};

pub(super) async fn run(
    job: &Job<'_>,
    lease_session: &Session,
    mut schedule: Schedule,
) -> io::Result<Outcome> {
    // If the supervisor is killed, this process terminates the job. It cannot if a shell's `exec`
    // has left it other children.
    let can_be_subreaper = platform::descendants().is_empty();
    if can_be_subreaper {
        platform::adopt_orphans();
    }
    let (parent_socket, child_socket) = UnixStream::pair()?;
    let mut channel = Channel::new(parent_socket)?;
    let mut supervisor = spawn_supervisor(job, child_socket)?;
    let outcome = loop {
        channel.send(&schedule).await;
        let expiry = tokio::select! {
            outcome = channel.receive() => break outcome,
            expiry = lease_session.renewed_beyond(schedule.expiry) => expiry,
        };
        let Some(expiry) = expiry else {
            channel.finish_sending().await;
            break channel.receive().await;
        };
        schedule.expiry = expiry;
    };
    // The supervisor is killed before the socket closes, which it would mistake for a crash of
    // etcdctl. Both calls fail only if it is gone.
    let _ = supervisor.kill();
    let _ = supervisor.wait();
    if outcome.is_none() && can_be_subreaper && !ProcessTree::default().terminate(schedule) {
        return Ok(Outcome::Survived);
    }
    outcome.ok_or_else(|| io::Error::other("its supervisor has died"))
}

fn spawn_supervisor(job: &Job<'_>, socket: UnixStream) -> io::Result<Child> {
    // The supervisor passes the limits that it inherits on to the job.
    let mut command = platform::user_command(platform::own_binary());
    command.arg0("etcdctl").arg(supervisor::ARGUMENT).arg(os_str(job.program));
    job.add_arguments_and_variables(&mut command);
    command.stdin(OwnedFd::from(socket)).spawn()
}
