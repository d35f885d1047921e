//! The commands `lock` and `elect`.

use std::io;
use std::process::{Command as Process, ExitStatus, Stdio};

use client::concurrency::{Election, Mutex};
use client::{Client, GetResponse, ResponseHeader};
use stdio::words::os_str;

use super::job;
use crate::answer::Answer;
use crate::exit::{ERROR, Exit};
use crate::session::Session;

/// The exit code and the error text of a failed command, in Go's form; `None` if it succeeded.
pub(crate) fn failure(program: &[u8], status: io::Result<ExitStatus>) -> Option<(u8, String)> {
    let name = gotext::quote(program);
    let is_path = program.iter().any(|byte| std::path::is_separator(char::from(*byte)));
    match status {
        Ok(status) if status.success() => None,
        Ok(status) => Some(match status.code() {
            Some(code) => (u8::try_from(code).unwrap_or(ERROR), format!("exit status {code}")),
            None => (u8::MAX, format!("signal: {}", signal_name(status))),
        }),
        Err(error) if error.kind() == io::ErrorKind::NotFound && !is_path => {
            let variable = if cfg!(windows) { "%PATH%" } else { "$PATH" };
            Some((ERROR, format!("exec: {name}: executable file not found in {variable}")))
        }
        Err(error) => {
            let path = String::from_utf8_lossy(program);
            let what = gotext::os_error(&error);
            Some((ERROR, format!("fork/exec {path}: {what}")))
        }
    }
}

/// Only on Unix can a process end without an exit code.
#[cfg(not(unix))]
fn signal_name(status: ExitStatus) -> String {
    status.to_string()
}

#[cfg(unix)]
fn signal_name(status: ExitStatus) -> String {
    match std::os::unix::process::ExitStatusExt::signal(&status).unwrap_or_default() {
        1 => "hangup".to_owned(),
        2 => "interrupt".to_owned(),
        6 => "aborted".to_owned(),
        9 => "killed".to_owned(),
        11 => "segmentation fault".to_owned(),
        13 => "broken pipe".to_owned(),
        15 => "terminated".to_owned(),
        number => format!("signal {number}"),
    }
}

pub(crate) fn lock(session: &mut Session) -> Result<(), Exit> {
    if session.args().is_empty() {
        return Err(Exit::arguments(
            "lock takes a lock name argument and an optional command to execute",
        ));
    }
    let client = session.client()?;
    let name = session.arg(0);
    let ttl = session.input.int("ttl");
    let command = session.args()[1..].to_vec();
    session.wait(async {
        let mut stop = Stop::new()?;
        let held = stop.begin(client.session().ttl(ttl)).await?;
        let mut mutex = Mutex::new(&held, &name);
        let locked = tokio::select! {
            locked = mutex.lock() => Some(locked),
            () = stop.wait() => None,
        };
        let Some(locked) = locked else { return canceled(held).await };
        locked?;
        if !command.is_empty() {
            let failed = run_holding(&command, &mutex, &held).await?;
            let unlocked = mutex.unlock().await;
            return match failed {
                Some((code, why)) => Err(Exit::new(code, why)),
                None => unlocked.map_err(Exit::from),
            };
        }
        show(session, &client, mutex.key().to_vec(), "lock lost on init").await?;
        tokio::select! {
            () = stop.wait() => mutex.unlock().await.map_err(Exit::from),
            () = held.done() => Err(Exit::new(ERROR, "session expired")),
        }
    })
}

/// Prints a key that was just written.
async fn show(session: &Session, client: &Client, key: Vec<u8>, lost: &str) -> Result<(), Exit> {
    let answer = client.get(key).await?;
    if answer.kvs.is_empty() && !lost.is_empty() {
        return Err(Exit::new(ERROR, lost));
    }
    session.print(&Answer::Get(&answer))
}

/// Ends the session after an interrupt while waiting. Revoking the lease also removes the place in the queue.
async fn canceled(held: client::concurrency::Session) -> Result<(), Exit> {
    // If this fails, the lease expires by itself.
    let _ = held.close().await;
    Err(Exit::new(ERROR, "context canceled"))
}

/// Runs the user's command while the lock is held. Returns the exit code and the error text if it fails.
///
/// # Errors
/// If the lease is lost before the command's end is seen. The command is ended then.
// DIFF(etcd): etcd lets the command run on beside that of the next holder, and does not report the loss.
async fn run_holding(
    command: &[Vec<u8>],
    mutex: &Mutex,
    held: &client::concurrency::Session,
) -> Result<Option<(u8, String)>, Exit> {
    let lost = |what: &str| {
        Exit::new(
            ERROR,
            format!("session expired: the lock's lease was revoked or not renewed in time, {what}"),
        )
    };
    let Some((program, arguments)) = command.split_first() else { return Ok(None) };
    if held.is_done() {
        return Err(lost("so the command was not started"));
    }
    let child = Process::new(os_str(program))
        .args(arguments.iter().map(|argument| os_str(argument)))
        .env("ETCD_LOCK_KEY", os_str(mutex.key()))
        .env("ETCD_LOCK_REV", mutex.header().revision.to_string())
        .stdin(Stdio::null())
        .spawn();
    let mut child = match child {
        Ok(child) => child,
        Err(error) => return Ok(failure(program, Err(error))),
    };
    let id = child.id();
    // Another thread waits, because the lease must be kept alive at the same time.
    let mut waiting = tokio::task::spawn_blocking(move || child.wait());
    let ended = tokio::select! {
        biased;
        ended = &mut waiting => Some(ended),
        () = held.done() => None,
    };
    match ended {
        None => {
            job::end(id);
            let _ = waiting.await;
            Err(lost("so the command was ended"))
        }
        // This program may have stood still while the command ran.
        Some(_) if held.is_done() => Err(lost("so the command may have run without the lock")),
        Some(ended) => Ok(failure(program, ended.unwrap_or_else(|error| Err(error.into())))),
    }
}

pub(crate) fn elect(session: &mut Session) -> Result<(), Exit> {
    let (name, proposal) = match session.args() {
        [_] => (session.arg(0), None),
        [_, proposal] => (session.arg(0), Some(proposal.clone())),
        _ => {
            return Err(Exit::arguments(
                "elect takes one election name argument and an optional proposal argument",
            ));
        }
    };
    let client = session.client()?;
    match (proposal, session.input.bool("listen")) {
        (None, true) => session.wait(observe(session, &client, &name)),
        (Some(proposal), false) => session.wait(campaign(session, &client, &name, proposal)),
        (None, false) => Err(Exit::arguments("no proposal argument but -l not set")),
        (Some(_), true) => Err(Exit::arguments("proposal given but -l is set")),
    }
}

async fn observe(session: &Session, client: &Client, name: &str) -> Result<(), Exit> {
    let mut stop = Stop::new()?;
    let held = stop.begin(client.session()).await?;
    // The header of the member that answers, for the formats that print it.
    let header = client.get(name).count_only().await?.header.unwrap_or_default();
    let mut observer = Election::new(&held, name).observe();
    loop {
        let leader = tokio::select! {
            leader = observer.next() => leader,
            () = stop.wait() => return Ok(()),
        };
        let leader = leader.map_err(|_| Exit::new(ERROR, "elect: observer lost"))?;
        let header = ResponseHeader { revision: leader.mod_revision, ..header };
        let answer =
            GetResponse { header: Some(header), kvs: vec![leader], ..GetResponse::default() };
        session.print(&Answer::Get(&answer))?;
    }
}

async fn campaign(
    session: &Session,
    client: &Client,
    name: &str,
    proposal: Vec<u8>,
) -> Result<(), Exit> {
    let mut stop = Stop::new()?;
    let held = stop.begin(client.session()).await?;
    let mut election = Election::new(&held, name);
    let elected = tokio::select! {
        elected = election.campaign(proposal) => Some(elected),
        () = stop.wait() => None,
    };
    let Some(elected) = elected else { return canceled(held).await };
    elected?;
    let key = election.lead().map(|(key, _)| key.to_vec()).unwrap_or_default();
    show(session, client, key, "").await?;
    tokio::select! {
        () = stop.wait() => election.resign().await.map_err(Exit::from),
        () = held.done() => Err(Exit::new(ERROR, "elect: session expired")),
    }
}

/// Waits for Ctrl-C or SIGTERM.
pub(super) struct Stop(stdio::stop::Stop);

impl Stop {
    pub(super) fn new() -> Result<Self, Exit> {
        stdio::stop::Stop::new().map(Self).map_err(|error| Exit::new(ERROR, error))
    }

    /// Opens a session. Without an answer from a server, this can be interrupted.
    async fn begin(
        &mut self,
        session: client::concurrency::SessionBuilder,
    ) -> Result<client::concurrency::Session, Exit> {
        tokio::select! {
            held = session.into_future() => Ok(held?),
            () = self.wait() => Err(Exit::new(ERROR, "context canceled")),
        }
    }

    pub(super) async fn wait(&mut self) {
        self.0.wait().await;
    }
}
