//! Members that run out of disk space or file descriptors, or have a slow disk.

use std::process::{Command, Stdio};

use client::EtcdError;
use harness::process::{self, KillOnDrop};
use tokio::task::JoinSet;

use super::Result;
use super::lab::{Lab, PATIENCE, WAIT};
use super::sound::while_writing;

const QUOTA: &str = "--quota-backend-bytes=64000000";

pub(super) fn space(lab: &mut Lab) -> Result {
    lab.start(&["a"], &[QUOTA])?;
    lab.call(0, async |client| {
        let mut writers = JoinSet::new();
        for client in vec![client.clone(); 100] {
            writers.spawn(async move {
                for _ in 0..101 {
                    client.put("key", "value").await?;
                }
                Ok(())
            });
        }
        writers.join_all().await.into_iter().collect::<client::Result<()>>()
    })?;
    let finding = lab.finds("compaction", "info", "never compacted")?;
    lab.cures(&finding)?;

    while_writing(&lab.cluster.member(0).client_url(), 150_000, || {
        lab.finds("forecast", "warning", "reaches its quota")
    })?;

    fill(lab)?;
    lab.finds("quota", "critical", "of its quota")?;
    let finding = lab.finds("alarms", "critical", "NOSPACE")?;
    lab.cures(&finding)?;

    lab.call(0, async |client| {
        for _ in 0..30 {
            client.put("written", vec![b'x'; 500_000]).await?;
        }
        Ok(())
    })?;
    lab.insist(&format!(
        "compaction --physical {}",
        lab.status(0)?.header.unwrap_or_default().revision
    ))?;
    // Only later commits release the pages that the compaction has freed.
    let finding = while_writing(&lab.cluster.member(0).client_url(), 1, || {
        lab.finds("fragmentation", "warning", "free space")
    })?;
    lab.cures(&finding)
}

/// Overwrites a key until the quota rejects it.
fn fill(lab: &Lab) -> Result {
    lab.call(0, async |client| {
        loop {
            match client.put("written", vec![b'x'; 500_000]).await {
                Err(error) if error.is(EtcdError::NoSpace) => return Ok(()),
                result => result?,
            };
        }
    })
}

pub(super) fn host(lab: &mut Lab) -> Result {
    lab.start(&["a"], &[])?;
    let pid = lab.cluster.server(0)?.pid().to_string();
    let mut strace = Command::new("strace");
    strace.args(["-f", "-p", &pid, "-o", "/dev/null", "-e", "trace=fsync,fdatasync"]);
    strace.args(["-e", "inject=fsync,fdatasync:delay_enter=200000"]).stderr(Stdio::null());
    let strace = KillOnDrop::spawn(&mut strace)?;
    while_writing(&lab.cluster.member(0).client_url(), 1, || {
        lab.finds("disk", "warning", "the disk of a is slow")
    })?;
    drop(strace);

    let connect = |_| std::net::TcpStream::connect(lab.cluster.member(0).endpoint());
    let leaked: Vec<_> =
        (0..200).map(connect).collect::<std::io::Result<_>>().map_err(|e| e.to_string())?;
    let limit = WAIT.until("the connections", || {
        // A member accepts in order, so a response shows that it has all earlier connections.
        harness::server::http_get(lab.cluster.member(0).client_port, "/version")
            .map_err(|e| e.to_string())?;
        let open = std::fs::read_dir(format!("/proc/{pid}/fd")).map_err(|e| e.to_string())?.count();
        if open > leaked.len() { Ok(open * 100 / 85) } else { Err(format!("{open} are open")) }
    })?;
    let mut prlimit = Command::new("prlimit");
    process::succeed(prlimit.args(["--pid", &pid, &format!("--nofile={limit}")]), PATIENCE)?;
    lab.finds("descriptors", "warning", "a is running out of file descriptors").map(drop)
}
