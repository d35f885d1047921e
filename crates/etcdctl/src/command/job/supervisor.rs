//! The process between etcdctl and a job. It terminates the job in time even if etcdctl is stopped
//! or killed.
//!
//! Its standard input is a socket with lines of JSON. etcdctl sends a [`Schedule`] after each
//! keep-alive, and the supervisor responds with one [`Outcome`]. The job is terminated when the
//! schedule elapses or the socket is closed.
//!
//! The job stays in etcdctl's process group. In one of its own, it would miss Ctrl-C and could not
//! read the terminal.

use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::net;
use std::process::{ExitCode, ExitStatus, Stdio};

use platform::uptime;
use rustix::process::{Pid, setsid};
use serde::Serialize;
use serde::de::DeserializeOwned;
use stdio::words::os_str;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::net::UnixStream;
use tokio::runtime::Builder;
use tokio::signal::unix::{Signal, SignalKind, signal};

use super::Outcome;
use super::schedule::Schedule;
use super::tree::ProcessTree;
use crate::command::child::failure;
use crate::output;

/// The first argument that makes etcdctl a supervisor. The job's command line follows.
pub(crate) const ARGUMENT: &str = "__supervise";

/// One end of the socket between etcdctl and the supervisor. If the other process is gone,
/// `receive` reports that.
pub(super) struct Channel(Lines<BufReader<UnixStream>>);

impl Channel {
    pub(super) fn new(socket: net::UnixStream) -> io::Result<Self> {
        socket.set_nonblocking(true)?;
        Ok(Self(BufReader::new(UnixStream::from_std(socket)?).lines()))
    }

    pub(super) async fn send(&mut self, message: &impl Serialize) {
        let line = serde_json::to_string(message).expect("plain data") + "\n";
        let _ = self.0.get_mut().write_all(line.as_bytes()).await;
    }

    pub(super) async fn finish_sending(&mut self) {
        let _ = self.0.get_mut().shutdown().await;
    }

    /// Returns `None` if no more messages will come. This method is cancel safe.
    pub(super) async fn receive<T: DeserializeOwned>(&mut self) -> Option<T> {
        serde_json::from_str(&self.0.next_line().await.ok()??).ok()
    }
}

pub(crate) fn main(program: &[u8], arguments: &[Vec<u8>]) -> ExitCode {
    let runtime = Builder::new_current_thread().enable_all().build();
    match runtime.and_then(|runtime| runtime.block_on(serve(program, arguments))) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            output::stderr(&format!("Error: the supervisor of `etcdctl lock` failed: {error}\n"));
            ExitCode::FAILURE
        }
    }
}

async fn serve(program: &[u8], arguments: &[Vec<u8>]) -> io::Result<()> {
    let mut channel = Channel::new(io::stdin().as_fd().try_clone_to_owned()?.into())?;
    let sigchld = signal(SignalKind::child())?;
    // Like etcdctl, this process survives SIGINT and SIGTERM, which systemd sends to all processes
    // of a service.
    let _stop = stdio::stop::Stop::new()?;
    let schedule: Schedule = channel.receive().await.ok_or(io::ErrorKind::UnexpectedEof)?;
    if schedule.terminate_at() <= uptime() {
        channel.send(&Outcome::Ended).await;
        return Ok(());
    }
    platform::adopt_orphans();
    let mut command = platform::user_command(os_str(program));
    command.args(arguments.iter().map(|argument| os_str(argument))).stdin(Stdio::null());
    let tree = match platform::end_with_parent(&mut command).spawn() {
        Ok(child) => ProcessTree::new(Pid::from_child(&child)),
        Err(error) => {
            channel.send(&Outcome::Finished(failure(program, Err(error)))).await;
            return Ok(());
        }
    };
    // Signals to etcdctl's process group, such as Ctrl-Z, must not reach the supervisor.
    setsid()?;
    // This handler comes after the spawn, so that the job inherits the effect of `nohup`.
    let _hangup = signal(SignalKind::hangup())?;
    Supervisor { channel, schedule, sigchld, tree }.run(program).await;
    Ok(())
}

struct Supervisor {
    channel: Channel,
    schedule: Schedule,
    sigchld: Signal,
    tree: ProcessTree,
}

impl Supervisor {
    async fn run(mut self, program: &[u8]) {
        let status = self.wait_for_exit().await;
        let outcome = match status {
            Some(status) => Outcome::Finished(failure(program, Ok(status))),
            None => Outcome::Ended,
        };
        if status.is_some_and(|status| status.code().is_some()) {
            // A job that exits may have started a daemon on purpose. The daemon survives if etcdctl
            // is still running, because etcdctl then kills this process.
            self.channel.send(&outcome).await;
            while self.wait_for_exit().await.is_some() {}
            self.tree.terminate(self.schedule);
        } else if self.tree.terminate(self.schedule) {
            self.channel.send(&outcome).await;
        } else {
            self.channel.send(&Outcome::Survived).await;
        }
    }

    /// Waits for the job's first process. Returns `None` when the job must be terminated.
    async fn wait_for_exit(&mut self) -> Option<ExitStatus> {
        loop {
            tokio::select! {
                biased;
                schedule = self.channel.receive() => self.schedule = schedule?,
                () = self.schedule.elapsed() => return None,
                _ = self.sigchld.recv() => if let Some(status) = self.tree.status() {
                    return Some(status);
                },
            }
        }
    }
}
