//! Members that run out of disk space or file descriptors, or have a slow disk.

use std::process::Command;

use client::EtcdError;
use harness::injection::Injection;
use harness::process::{self};
use tokio::task::JoinSet;

use super::Result;
use super::consistency::while_writing;
use super::fixture::{Fixture, TIMEOUT, WAIT};

const QUOTA: &str = "--quota-backend-bytes=64000000";

pub(super) fn space(fixture: &mut Fixture) -> Result {
    fixture.start(&["a"], &[QUOTA])?;
    fixture.call(0, async |client| {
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
    let finding = fixture.expect_finding("compaction", "info", "never compacted")?;
    fixture.expect_remedy_works(&finding)?;

    while_writing(&fixture.cluster.member(0).client_url(), 150_000, || {
        fixture.expect_finding("forecast", "warning", "reaches its quota")
    })?;

    fill(fixture)?;
    fixture.expect_finding("quota", "critical", "of its quota")?;
    let finding = fixture.expect_finding("alarms", "critical", "NOSPACE")?;
    fixture.expect_remedy_works(&finding)?;

    fixture.call(0, async |client| {
        for _ in 0..30 {
            client.put("written", vec![b'x'; 500_000]).await?;
        }
        Ok(())
    })?;
    fixture.retry(&format!(
        "compaction --physical {}",
        fixture.status(0)?.header.unwrap_or_default().revision
    ))?;
    // Only later commits release the pages that the compaction has freed.
    let finding = while_writing(&fixture.cluster.member(0).client_url(), 1, || {
        fixture.expect_finding("fragmentation", "warning", "free space")
    })?;
    fixture.expect_remedy_works(&finding)
}

/// Overwrites a key until the quota rejects it.
fn fill(fixture: &Fixture) -> Result {
    fixture.call(0, async |client| {
        for _ in 0..1000 {
            match client.put("written", vec![b'x'; 500_000]).await {
                Err(error) if error.is(EtcdError::NoSpace) => return Ok(Ok(())),
                result => result?,
            };
        }
        Ok(Err("500 MB of puts have not reached the quota".into()))
    })?
}

pub(super) fn host(fixture: &mut Fixture) -> Result {
    fixture.start(&["a"], &[])?;
    let pid = fixture.cluster.try_server(0)?.pid();
    let strace = Injection::start(pid, "fsync,fdatasync", "delay_enter=200000")?;
    while_writing(&fixture.cluster.member(0).client_url(), 1, || {
        fixture.expect_finding("disk", "warning", "the disk of a is slow")
    })?;
    drop(strace);

    let connect = |_| std::net::TcpStream::connect(fixture.cluster.member(0).endpoint());
    let leaked: Vec<_> =
        (0..200).map(connect).collect::<std::io::Result<_>>().map_err(|e| e.to_string())?;
    let limit = WAIT.until("the connections", || {
        // A member accepts in order, so a response shows that it has all earlier connections.
        harness::server::http_get(fixture.cluster.member(0).client_port, "/version")
            .map_err(|e| e.to_string())?;
        let open = std::fs::read_dir(format!("/proc/{pid}/fd")).map_err(|e| e.to_string())?.count();
        if open > leaked.len() { Ok(open * 100 / 85) } else { Err(format!("{open} are open")) }
    })?;
    let mut prlimit = Command::new("prlimit");
    prlimit.args(["--pid", &pid.to_string(), &format!("--nofile={limit}")]);
    process::succeed(&mut prlimit, TIMEOUT)?;
    fixture
        .expect_finding("descriptors", "warning", "a is running out of file descriptors")
        .map(drop)
}
