//! Measures what a member does with a filled data directory.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use harness::process;
use harness::server::{Member, Server, http_post, initial_cluster};
use harness::usage::anonymous_memory;

use super::{Result, with_client};
use crate::cluster::drop_from_cache;
use crate::median;

/// With the default pause of 10 ms between its steps, a compaction would measure little but the
/// pauses.
const FLAGS: [&str; 2] = ["--quota-backend-bytes=-1", "--compaction-sleep-interval=1ms"];
const TIME_LIMIT: Duration = Duration::from_secs(400);
const SAMPLE_INTERVAL: Duration = Duration::from_millis(20);

/// A server with a data directory, which is removed when this is dropped.
pub(super) struct MemberUnderTest<'a> {
    pub(super) binary: &'a Path,
    pub(super) member: Member,
}

/// What it takes until a member is healthy. Memory is anonymous memory, without the mapped file.
#[derive(Clone, Copy)]
pub(super) struct Start {
    pub(super) seconds: f64,
    pub(super) megabytes: f64,
    pub(super) peak_megabytes: f64,
}

impl MemberUnderTest<'_> {
    /// The same member with another server, and a copy of the files.
    pub(super) fn copy<'a>(&self, binary: &'a Path, dir: PathBuf) -> Result<MemberUnderTest<'a>> {
        let copy = MemberUnderTest { binary, member: self.member.with_dir(dir) };
        let dirs = [&self.member.dir, &copy.member.dir];
        process::succeed(Command::new("cp").arg("-a").args(dirs), TIME_LIMIT)?;
        drop_from_cache(&self.member.dir)?;
        Ok(copy)
    }

    pub(super) fn file_bytes(&self) -> Result<u64> {
        Ok(fs::metadata(self.member.dir.join("member/snap/db"))?.len())
    }

    /// Starts the member with none of its files in the page cache, and kills it.
    pub(super) fn cold_restart(&self) -> Result<Start> {
        median_start(|| {
            drop_from_cache(&self.member.dir)?;
            Ok(self.start(&[], || ())?.1)
        })
    }

    /// Starts the member after it was killed.
    pub(super) fn restart(&self) -> Result<(Server, Start)> {
        let mut running = None;
        let start = median_start(|| {
            running = None;
            let (server, start) = self.start(&[], || ())?;
            running = Some(server);
            Ok(start)
        })?;
        Ok((running.ok_or("no start")?, start))
    }

    /// Adds a learner with an empty disk, and removes it when it is healthy.
    pub(super) fn join(&self, leader: &Server) -> Result<Start> {
        // etcd's learner does not become healthy before it has applied an entry after its snapshot.
        let write =
            || drop(http_post(leader.member.client_port, "/v3/kv/put", r#"{"key":"Lw=="}"#));
        median_start(|| {
            let member = Member::named("learner", self.member.dir.with_file_name("scale-learner"));
            let members = format!("--initial-cluster={}", initial_cluster([&self.member, &member]));
            let learner = MemberUnderTest { binary: self.binary, member };
            with_client(&leader.endpoint(), async |client| {
                let added = client.member_add_as_learner([learner.member.peer_url()]).await?;
                let (server, start) =
                    learner.start(&[&members, "--initial-cluster-state=existing"], write)?;
                client.member_remove(added.member.unwrap_or_default().id).await?;
                server.wait_for_log("applied snapshot")?;
                Ok(start)
            })
        })
    }

    /// Starts the member, and calls `on_poll` repeatedly until it is healthy.
    fn start(&self, flags: &[&str], on_poll: impl Fn()) -> Result<(Server, Start)> {
        let mut server = Server::launch(self.binary, &self.member, &[&FLAGS, flags].concat())?;
        let pid = server.pid();
        let mut peak = 0.0_f64;
        thread::scope(|scope| {
            let waiting = scope.spawn(|| server.wait_healthy(TIME_LIMIT));
            while !waiting.is_finished() {
                on_poll();
                thread::sleep(SAMPLE_INTERVAL);
                peak = peak.max(anonymous_memory(pid).unwrap_or_default());
            }
            waiting.join().map_err(|_| "a thread has panicked".to_owned())?
        })?;
        let seconds = server.started_in.as_secs_f64();
        let megabytes = anonymous_memory(pid)? / 1e6;
        Ok((server, Start { seconds, megabytes, peak_megabytes: peak / 1e6 }))
    }
}

impl Drop for MemberUnderTest<'_> {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.member.dir);
    }
}

/// The seconds that it takes to download a snapshot.
pub(super) fn snapshot(server: &Server) -> Result<f64> {
    let download = || {
        with_client(&server.endpoint(), async |client| {
            let started_at = Instant::now();
            let mut parts = client.snapshot().await?;
            while parts.next().await?.is_some() {}
            Ok(started_at.elapsed().as_secs_f64())
        })
    };
    Ok(median(&mut repeat(download)?))
}

/// The seconds that it takes to remove all old revisions from the file.
pub(super) fn compact(server: &Server) -> Result<f64> {
    with_client(&server.endpoint(), async |client| {
        let revision = client.get("/").await?.header.unwrap_or_default().revision;
        let started_at = Instant::now();
        client.compact(revision, true).await?;
        Ok(started_at.elapsed().as_secs_f64())
    })
}

/// Measures three times, or only once if that takes long.
fn repeat<T>(mut measure: impl FnMut() -> Result<T>) -> Result<Vec<T>> {
    const LONG: Duration = Duration::from_secs(5);
    let started_at = Instant::now();
    let first = measure()?;
    Ok(if started_at.elapsed() > LONG { vec![first] } else { vec![first, measure()?, measure()?] })
}

fn median_start(measure: impl FnMut() -> Result<Start>) -> Result<Start> {
    let mut starts = repeat(measure)?;
    starts.sort_by(|a, b| a.seconds.total_cmp(&b.seconds));
    Ok(starts[starts.len() / 2])
}
