//! Triggers every failpoint that the suite may draw, one after the other, because the suite may
//! never draw some of them.
//!
//! A point is set to panic on one member of a cluster of three, and something is done that reaches
//! it. The process must exit with the exit code of a Go program that panics, and the member must
//! come back. At the end all members must have the same data.

use std::path::Path;
use std::time::Duration;

use api::etcdserverpb as pb;
use harness::grpc;
use harness::server::{Member, free_port, http};
use harness::{Cluster, Outcome, Wait};
use prost::Message;

/// The timeout for a process to exit, or to become healthy.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The number of entries between two snapshots, and of those that are kept after one.
const SNAPSHOT_COUNT: usize = 50;
/// The code of a Go program that panicked.
const EXIT_PANIC: i32 = 2;

/// What makes a member reach a failpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Trigger {
    /// A write, which reaches the point on a follower.
    Put,
    /// A write, which reaches the point on the leader.
    PutOnLeader,
    Defragment,
    Compact,
    MemberUpdate,
    /// The restart of a member that lags so far behind that it needs a snapshot.
    Snapshot,
}

const POINTS: [(&str, Trigger); 32] = [
    ("beforeCommit", Trigger::Put),
    ("afterCommit", Trigger::Put),
    ("beforeStartDBTxn", Trigger::Put),
    ("afterStartDBTxn", Trigger::Put),
    ("beforeWritebackBuf", Trigger::Put),
    ("afterWritebackBuf", Trigger::Put),
    ("commitBeforePreCommitHook", Trigger::Put),
    ("commitAfterPreCommitHook", Trigger::Put),
    ("raftBeforeSave", Trigger::Put),
    ("raftAfterSave", Trigger::Put),
    ("raftBeforeFollowerSend", Trigger::Put),
    ("raftBeforeLeaderSend", Trigger::PutOnLeader),
    ("raftBeforeAdvance", Trigger::Put),
    ("walBeforeSync", Trigger::Put),
    ("walAfterSync", Trigger::Put),
    ("beforeApplyOneEntryNormal", Trigger::Put),
    ("beforeApplyOneConfChange", Trigger::MemberUpdate),
    ("defragBeforeCopy", Trigger::Defragment),
    ("defragBeforeRename", Trigger::Defragment),
    ("compactBeforeCommitScheduledCompact", Trigger::Compact),
    ("compactAfterCommitScheduledCompact", Trigger::Compact),
    ("compactBeforeCommitBatch", Trigger::Compact),
    ("compactAfterCommitBatch", Trigger::Compact),
    ("compactBeforeSetFinishedCompact", Trigger::Compact),
    ("compactAfterSetFinishedCompact", Trigger::Compact),
    ("snapDBRenameBeforeDirSync", Trigger::Snapshot),
    ("raftBeforeSaveSnap", Trigger::Snapshot),
    ("raftAfterSaveSnap", Trigger::Snapshot),
    ("raftBeforeApplySnap", Trigger::Snapshot),
    ("raftAfterApplySnap", Trigger::Snapshot),
    ("raftAfterWALRelease", Trigger::Snapshot),
    ("applyBeforeOpenSnapshot", Trigger::Snapshot),
];

/// Triggers all failpoints. Each is a case, and so is the comparison of the members' data at the
/// end.
pub(crate) fn run(binary: &Path, work: &Path, outcome: &mut Outcome) -> Result<(), String> {
    let dir = work.join("points");
    let mut harness_cluster = FailpointCluster::start(binary, &dir)?;
    for (point, trigger) in POINTS {
        let result = harness_cluster.hit_failpoint(point, trigger);
        let has_failed = result.is_err();
        outcome.case(point, result);
        if has_failed {
            // All members are restarted. Otherwise each further point would wait in vain for a
            // member that is down.
            harness_cluster.restart_all()?;
        }
    }
    outcome.case("hashes after all points", harness_cluster.compare());
    Ok(())
}

struct FailpointCluster {
    cluster: Cluster,
    /// For each member, the port of gofail's HTTP server.
    gofail: [u16; 3],
}

impl FailpointCluster {
    fn start(binary: &Path, dir: &Path) -> Result<Self, String> {
        let members = ["n0", "n1", "n2"].map(|name| Member::named(name, dir.join(name)));
        let mut cluster = Cluster::new(binary, members, TIMEOUT);
        cluster.flags = vec![
            format!("--snapshot-count={SNAPSHOT_COUNT}"),
            format!("--snapshot-catchup-entries={SNAPSHOT_COUNT}"),
            "--compaction-batch-limit=10".to_owned(),
        ];
        let mut harness_cluster = Self { cluster, gofail: std::array::from_fn(|_| free_port()) };
        harness_cluster.restart_all()?;
        Ok(harness_cluster)
    }

    fn restart_all(&mut self) -> Result<(), String> {
        (0..self.gofail.len()).try_for_each(|member| self.launch(member, ""))?;
        self.cluster.wait_all_healthy()
    }

    /// Starts a member with these failpoints set from the start.
    fn launch(&mut self, member: usize, points: &str) -> Result<(), String> {
        let address = format!("127.0.0.1:{}", self.gofail[member]);
        let variables = [("GOFAIL_HTTP", address.as_str()), ("GOFAIL_FAILPOINTS", points)];
        self.cluster.launch_with(member, &[], &variables).map(drop)
    }

    /// Triggers a failpoint. The member must exit and recover.
    fn hit_failpoint(&mut self, point: &str, trigger: Trigger) -> Result<(), String> {
        let mut leader = self.cluster.leader()?;
        if trigger == Trigger::Snapshot {
            // A leader may still keep the log for the receiver of its last snapshot, which would
            // then need no other.
            leader = self.move_leader(leader)?;
        }
        let target = if trigger == Trigger::PutOnLeader { leader } else { (leader + 1) % 3 };
        if trigger == Trigger::Snapshot {
            self.cluster.kill(target);
            // The entries that the member needs must no longer be in the leader's log.
            self.fill(leader, 3 * SNAPSHOT_COUNT)?;
            self.launch(target, &format!("{point}=panic"))?;
        } else {
            if trigger == Trigger::Compact {
                self.fill(leader, SNAPSHOT_COUNT)?;
            }
            self.set(target, point)?;
            // The member may exit before it responds.
            let _ = self.trigger(trigger, target, leader);
        }
        self.wait_for_panic(target)?;
        self.launch(target, "")?;
        self.cluster.wait_healthy(target)
    }

    /// Transfers leadership to the next member, and returns that member.
    fn move_leader(&self, leader: usize) -> Result<usize, String> {
        let next = (leader + 1) % 3;
        let target_id = self.status(next)?.header.unwrap_or_default().member_id;
        let request = pb::MoveLeaderRequest { target_id };
        self.call::<pb::MoveLeaderResponse>(leader, "Maintenance/MoveLeader", &request)?;
        Ok(next)
    }

    fn trigger(&self, trigger: Trigger, target: usize, leader: usize) -> Result<(), String> {
        match trigger {
            Trigger::Put => self.fill((target + 1) % 3, 1),
            Trigger::PutOnLeader => self.fill(leader, 1),
            Trigger::Defragment => self.call(target, "Maintenance/Defragment", &()),
            Trigger::Compact => {
                let revision = self.status(leader)?.header.unwrap_or_default().revision;
                let request = pb::CompactionRequest { revision, physical: false };
                self.call(leader, "KV/Compact", &request)
            }
            Trigger::MemberUpdate => {
                let id = self.status(leader)?.header.unwrap_or_default().member_id;
                let peer_urls = vec![self.cluster.member(leader).peer_url()];
                let request = pb::MemberUpdateRequest { id, peer_urls };
                self.call(leader, "Cluster/MemberUpdate", &request)
            }
            Trigger::Snapshot => Ok(()),
        }
    }

    /// Sets a failpoint through gofail's HTTP server.
    fn set(&self, member: usize, point: &str) -> Result<(), String> {
        let port = self.gofail[member];
        let rest = "Content-Length: 5\r\n\r\npanic";
        match http(port, &format!("PUT /{point}"), rest, TIMEOUT) {
            Ok(response) if response.starts_with("HTTP/1.1 204") => Ok(()),
            other => Err(format!("{point} cannot be set: {other:?}")),
        }
    }

    fn wait_for_panic(&mut self, member: usize) -> Result<(), String> {
        match self.cluster.try_take(member)?.wait(TIMEOUT) {
            Ok(EXIT_PANIC) => Ok(()),
            Ok(code) => Err(format!("the process ended with {code}")),
            Err(reason) => Err(format!("the point was not reached: {reason}")),
        }
    }

    fn call<A: Message + Default>(
        &self,
        member: usize,
        method: &str,
        request: &impl Message,
    ) -> Result<A, String> {
        let call = grpc::call(self.cluster.endpoint(member).into(), method, request, TIMEOUT);
        Ok(harness::runtime()?.block_on(call)?)
    }

    /// Writes a few keys, this many times in total.
    fn fill(&self, member: usize, count: usize) -> Result<(), String> {
        for number in 0..count {
            let key = format!("key-{}", number % 7).into();
            let request = pb::PutRequest { key, value: vec![7; 100].into(), ..Default::default() };
            self.call::<pb::PutResponse>(member, "KV/Put", &request)?;
        }
        Ok(())
    }

    fn status(&self, member: usize) -> Result<pb::StatusResponse, String> {
        self.call(member, "Maintenance/Status", &pb::StatusRequest {})
    }

    /// Checks that all members have the same data, as soon as they have applied the same entries.
    fn compare(&self) -> Result<(), String> {
        let hash = |member| {
            let request = pb::HashKvRequest { revision: 0 };
            let response: pb::HashKvResponse = self.call(member, "Maintenance/HashKV", &request)?;
            Ok((
                response.header.unwrap_or_default().revision,
                response.hash,
                response.compact_revision,
            ))
        };
        let wait =
            Wait::new(TIMEOUT).until("equal revisions, hashes and compact revisions", || {
                match (0..self.gofail.len()).map(hash).collect::<Result<Vec<_>, String>>() {
                    Ok(all) if all.iter().any(|other| *other != all[0]) => Err(format!("{all:?}")),
                    // A call that fails ends the wait, and fails the case.
                    result => Ok(result),
                }
            });
        wait?.map(drop)
    }
}
