//! Part `mixed`: etcd 3.7.5, 3.6, 3.5.1 and ours are members of one cluster.
//!
//! A cluster is bootstrapped by both kinds, and each kind leads. Members are added, moved and
//! removed through each. A member that lags far behind gets a snapshot from the other kind, and the
//! leader of each kind is killed; etcd's is also frozen. Another cluster migrates from etcd to ours
//! and back, one member at a time on its directory, while writers run, and one migrates from 3.5.1
//! to ours. After every step all members must have the same hash. If the data of a member is
//! changed, a leader of the other kind must detect it. Users that are made through either kind must
//! have the same permissions with both.

pub(crate) mod altered;
mod downgrade;
pub(crate) mod handover;
mod old;
mod secure;
mod space;
mod users;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use harness::process::Signal;
use harness::server::{Member, free_port};
use harness::{Cluster, Outcome, Wait, process, run_parallel};

use super::Setup;
use super::scenario::{Cases, Kind, Writers, ensure};
use altered::Check;

/// The timeout of each command, and of everything that takes a while.
const TIMEOUT: Duration = Duration::from_secs(40);
const WAIT: Wait = Wait::new(TIMEOUT);
/// The Raft logs are kept short, so that snapshots are sent.
const FLAGS: [&str; 2] = ["--snapshot-count", "50"];
/// A flag that 3.5 does not have.
const CATCH_UP: [&str; 2] = ["--snapshot-catchup-entries", "20"];

/// What happens to a cluster.
#[derive(Clone, Copy, Debug)]
enum Scenario {
    MixedCluster([Kind; 3]),
    MigrateAndRollBack,
    UpgradeAndDowngrade,
    MigrateFromOld,
    Corruption(Check),
    Secure([Kind; 3]),
    Users([Kind; 3]),
    MigrateWithUsers,
    Space(Kind),
    Handover(Kind, handover::Transfer),
}

pub(super) fn run(setup: &Setup<'_>, outcome: &mut Outcome) -> Result<(), String> {
    let tools = setup.tools;
    tools.last_release()?;
    let mut scenarios = vec![
        ("downgrade to 3.6", Scenario::UpgradeAndDowngrade),
        ("rolling move", Scenario::MigrateAndRollBack),
        ("two 3.7.5, one ours", Scenario::MixedCluster([Kind::Etcd37, Kind::Etcd37, Kind::Ours])),
        ("one 3.7.5, two ours", Scenario::MixedCluster([Kind::Etcd37, Kind::Ours, Kind::Ours])),
        ("altered data, periodic check", Scenario::Corruption(Check::Periodic)),
        ("altered data, check of compactions", Scenario::Corruption(Check::Compaction)),
        ("TLS, one 3.7.5, two ours", Scenario::Secure([Kind::Etcd37, Kind::Ours, Kind::Ours])),
        ("users, one 3.7.5, two ours", Scenario::Users([Kind::Etcd37, Kind::Ours, Kind::Ours])),
        ("users, rolling move", Scenario::MigrateWithUsers),
        ("space, one 3.7.5, two ours", Scenario::Space(Kind::Etcd37)),
    ];
    if tools.has_35() {
        scenarios.extend([
            ("rolling move from 3.5.1", Scenario::MigrateFromOld),
            ("space, one 3.5.1, two ours", Scenario::Space(Kind::Etcd351)),
            (
                "two 3.5.1, one ours",
                Scenario::MixedCluster([Kind::Etcd351, Kind::Etcd351, Kind::Ours]),
            ),
            (
                "one 3.5.1, two ours",
                Scenario::MixedCluster([Kind::Etcd351, Kind::Ours, Kind::Ours]),
            ),
        ]);
    }
    run_scenarios(setup, scenarios, outcome);
    Ok(())
}

/// Runs the scenarios that `--only` allows.
fn run_scenarios<N: AsRef<str> + Send>(
    setup: &Setup<'_>,
    mut scenarios: Vec<(N, Scenario)>,
    outcome: &mut Outcome,
) {
    scenarios.retain(|(name, _)| name.as_ref().starts_with(&setup.tools.only));
    let run_one = |(name, scenario): (N, Scenario)| {
        let name = name.as_ref();
        let dir = setup.work.join(name.replace([' ', ','], "-"));
        let mut fixture = Fixture {
            setup,
            cluster: Cluster::new(setup.quorate, [], TIMEOUT),
            kinds: Vec::new(),
            dir,
            peer_scheme: "http",
            user: None,
            members_created: 0,
            compact_revision: 0,
            cases: Cases::new(setup.part, name),
        };
        fixture.cluster.flags = FLAGS.map(str::to_owned).to_vec();
        let scenario_result = match scenario {
            Scenario::MixedCluster(kinds) => fixture.run_mixed_cluster(kinds),
            Scenario::MigrateAndRollBack => fixture.migrate_and_roll_back([Kind::Etcd37; 3]),
            Scenario::UpgradeAndDowngrade => fixture.upgrade_and_downgrade(),
            Scenario::MigrateFromOld => fixture.migrate_from_old(),
            Scenario::Corruption(check) => {
                fixture.cluster.flags.extend(check.flags().map(str::to_owned));
                fixture.detect_corruption(check)
            }
            Scenario::Secure(kinds) => fixture.run_with_peer_tls(kinds),
            Scenario::Users(kinds) => fixture.run_with_users(kinds),
            Scenario::MigrateWithUsers => fixture.migrate_with_users(),
            Scenario::Space(kind) => fixture.run_out_of_space(kind),
            Scenario::Handover(kind, transfer) => {
                fixture.hand_over(kind, transfer).map_err(|reason| reason.to_string())
            }
        };
        if let Err(reason) = scenario_result {
            fixture.cases.add("the rest", Err(reason));
        }
        let cases = fixture.cases.results;
        if cases.iter().all(|(_, result)| result.is_ok()) {
            let _ = fs::remove_dir_all(&fixture.dir);
        }
        cases
    };
    // Two scenarios run at the same time, because most of a scenario is waiting for elections,
    // disks and processes.
    for (case, result) in run_parallel(scenarios, 2, run_one).into_iter().flatten() {
        outcome.case(&case, result);
    }
}

/// The ID of a member, and that of the leader that it reports.
struct MemberIds {
    id: u64,
    leader: u64,
}

/// The cluster of one scenario, and its cases.
struct Fixture<'a> {
    setup: &'a Setup<'a>,
    cluster: Cluster,
    /// The kind of server that runs each member.
    kinds: Vec<Kind>,
    dir: PathBuf,
    /// `https` if the members use TLS with each other.
    peer_scheme: &'static str,
    /// The name and password for all commands, once authentication is on.
    user: Option<&'static str>,
    /// How many members there have been. Names of removed members are not used again.
    members_created: usize,
    /// The revision of the last compaction under writes.
    compact_revision: i64,
    cases: Cases,
}

impl Fixture<'_> {
    fn run_mixed_cluster(&mut self, kinds: [Kind; 3]) -> Result<(), String> {
        self.bootstrap(&kinds)?;
        let etcd = 0;
        let quorate = 2;
        let titles = [kinds[etcd].name(), kinds[quorate].name()];
        for (leader, title) in [etcd, quorate].into_iter().zip(titles) {
            self.transfer_leadership(leader)?;
            let result = self.write_and_read(&format!("led-by-{title}"));
            self.cases.add(&format!("{title} leads, each reads what each wrote"), result);
            self.check_hashes(&format!("{title} leads"))?;
        }
        // The new member is of the other kind than the member through which it is added.
        self.add_and_remove_member(etcd, Kind::Ours)?;
        self.add_and_remove_member(quorate, kinds[etcd])?;
        self.catch_up(etcd, quorate)?;
        self.catch_up(quorate, etcd)?;
        self.freeze_leader(etcd, quorate)?;
        self.kill_leader(etcd)?;
        self.kill_leader(quorate)
    }

    /// Starts all members at the same time, and checks that all list the same members.
    fn bootstrap(&mut self, kinds: &[Kind]) -> Result<(), String> {
        for kind in kinds {
            self.new_node(*kind);
        }
        self.cluster.start_all()?;
        self.cluster.flags.push("--initial-cluster-state=existing".to_owned());
        let result = WAIT.until("one list of members", || {
            let lists: Result<Vec<String>, String> = (0..self.kinds.len())
                .map(|index| self.etcdctl(index, &["member", "list", "--write-out=simple"]))
                .collect();
            let mut lists = lists?;
            for list in &mut lists {
                let mut lines: Vec<&str> = list.lines().collect();
                lines.sort_unstable();
                *list = lines.join("\n");
            }
            let is_started = lists[0].matches(", started, ").count() == self.kinds.len();
            ensure(is_started && lists.iter().all(|list| *list == lists[0]), || {
                lists.join("\n--\n")
            })
        });
        self.cases.add("founded together, all list the same members", result);
        Ok(())
    }

    fn new_node(&mut self, kind: Kind) -> usize {
        self.members_created += 1;
        let name = format!("n{}", self.members_created);
        let member = Member::named(&name, self.dir.join(&name));
        let index = self.cluster.add(Member { peer_scheme: self.peer_scheme, ..member });
        self.kinds.push(kind);
        self.set_kind(index, kind);
        index
    }

    /// Sets the server with which a member starts from now on.
    fn set_kind(&mut self, index: usize, kind: Kind) {
        self.kinds[index] = kind;
        let node = &mut self.cluster.nodes[index];
        node.plan.binary = kind.binary(self.setup);
        node.plan.flags =
            if kind.version() == "3.5" { Vec::new() } else { CATCH_UP.map(str::to_owned).into() };
    }

    /// A client program that authenticates as the user. etcd's programs and the writer read the
    /// same variable.
    fn client_command(&self, name: &str) -> Command {
        let mut command = Command::new(self.setup.tools.bin(name));
        command.envs(self.user.map(|user| ("ETCDCTL_USER", user)));
        command
    }

    /// `etcdctl` for one endpoint or several.
    fn command(&self, endpoints: &str) -> Command {
        let mut command = self.client_command("etcdctl");
        command.env("ETCDCTL_ENDPOINTS", endpoints);
        command
    }

    fn etcdctl(&self, via: usize, args: &[&str]) -> Result<String, String> {
        finish(self.command(&self.cluster.endpoint(via)).args(args))
    }

    fn etcdctl_json(&self, args: &[&str]) -> Result<Vec<serde_json::Value>, String> {
        let mut command = self.command(&self.cluster.endpoints());
        let json = finish(command.args(args).arg("--write-out=json"))?;
        serde_json::from_str(&json).map_err(|e| format!("{e}: {json}"))
    }

    /// For each running member, its ID and that of its leader.
    fn ids(&self) -> Result<Vec<MemberIds>, String> {
        let statuses = self.etcdctl_json(&["endpoint", "status"])?;
        let as_id = |value: &serde_json::Value| value.as_u64().unwrap_or(0);
        let ids = statuses.iter().map(|status| &status["Status"]);
        Ok(ids
            .map(|s| MemberIds {
                id: as_id(&s["header"]["member_id"]),
                leader: as_id(&s["leader"]),
            })
            .collect())
    }

    fn id(&self, index: usize) -> Result<u64, String> {
        let position =
            self.cluster.running().iter().position(|other| *other == index).ok_or("it is down")?;
        Ok(self.ids()?.get(position).ok_or("no status")?.id)
    }

    /// The highest revision that any member reports.
    fn revision(&self) -> Result<i64, String> {
        let statuses = self.etcdctl_json(&["endpoint", "status"])?;
        let revisions = statuses.iter().map(|status| &status["Status"]["header"]["revision"]);
        Ok(revisions.filter_map(serde_json::Value::as_i64).max().unwrap_or(0))
    }

    /// Makes a member the leader of all running members.
    fn transfer_leadership(&mut self, index: usize) -> Result<(), String> {
        let what = format!("leadership of {}", self.kinds[index].name());
        WAIT.until(&what, || {
            let id = self.id(index)?;
            if self.ids()?.iter().all(|member| member.leader == id) {
                return Ok(());
            }
            let mut command = self.command(&self.cluster.endpoints());
            finish(command.args(["move-leader", &format!("{id:x}")]))?;
            Err("moved".to_owned())
        })
    }

    /// Checks that all other members read at once what was written through each.
    fn write_and_read(&self, key: &str) -> Result<(), String> {
        for writer in self.cluster.running() {
            let value = format!("{key} through {writer}");
            self.etcdctl(writer, &["put", key, &value])?;
            for reader in self.cluster.running().into_iter().filter(|reader| *reader != writer) {
                let got = self.etcdctl(reader, &["get", key, "--print-value-only"])?;
                if got.trim_end() != value {
                    return Err(format!("member {reader} reads {got:?}, not {value:?}"));
                }
            }
        }
        Ok(())
    }

    /// Adds a case: all running members have the same hash at one revision, even if there are
    /// writes meanwhile.
    fn check_hashes(&mut self, name: &str) -> Result<(), String> {
        let result = self.expect_same_hash();
        self.cases.add(&format!("{name}: HashKV is equal"), result);
        Ok(())
    }

    fn expect_same_hash(&self) -> Result<(), String> {
        let revision = self.revision()?;
        // A linearizable read waits until the member has this revision.
        for index in self.cluster.running() {
            WAIT.until("read", || self.etcdctl(index, &["get", "k"]))?;
        }
        let hashes = self.etcdctl_json(&["endpoint", "hashkv", &format!("--rev={revision}")])?;
        let hash = |value: &serde_json::Value| value["HashKV"]["hash"].as_u64();
        let first = hashes.first().and_then(hash);
        let is_equal = hashes.len() == self.cluster.running().len()
            && first.is_some()
            && hashes.iter().all(|value| hash(value) == first);
        ensure(is_equal, || format!("at revision {revision}: {hashes:?}"))
    }

    /// Adds a learner, promotes it, changes its URL and removes it, all through one member.
    fn add_and_remove_member(&mut self, via: usize, kind: Kind) -> Result<(), String> {
        let title = format!("{} through {}", kind.name(), self.kinds[via].name());
        let index = self.new_node(kind);
        let name = self.cluster.member(index).name.clone();
        let peers = format!("--peer-urls={}", self.cluster.member(index).peer_url());
        WAIT.until("addition", || {
            self.etcdctl(via, &["member", "add", &name, "--learner", &peers])
        })?;
        self.cluster.start(index, &[])?;
        let id = format!("{:x}", self.id(index)?);
        self.cases.add(&format!("{title}: a learner is added and serves"), Ok(()));
        WAIT.until("promotion", || self.etcdctl(via, &["member", "promote", &id]))?;
        let result = self.write_and_read("promoted");
        self.cases.add(&format!("{title}: it is promoted, writes and reads"), result);

        self.cluster.nodes[index].plan.member.peer_port = free_port();
        let peers = format!("--peer-urls={}", self.cluster.member(index).peer_url());
        WAIT.until("update", || self.etcdctl(via, &["member", "update", &id, &peers]))?;
        self.cluster.restart(index, &[])?;
        let result = self.write_and_read("moved");
        self.cases.add(&format!("{title}: it is updated and found at its other URL"), result);
        self.check_hashes(&format!("{title}: updated"))?;

        WAIT.until("removal", || self.etcdctl(via, &["member", "remove", &id]))?;
        let code = self.cluster.try_take(index)?.wait(TIMEOUT);
        self.cluster.nodes.pop();
        self.kinds.pop();
        let result = match code {
            Ok(0) => self.write_and_read("removed"),
            Ok(code) => Err(format!("it ended with {code}")),
            Err(reason) => Err(reason),
        };
        self.cases.add(&format!("{title}: it is removed and ends"), result);
        Ok(())
    }

    /// Checks that a member that was down for too long gets a snapshot from the leader.
    fn catch_up(&mut self, leader: usize, lagging: usize) -> Result<(), String> {
        let kinds = [self.kinds[leader], self.kinds[lagging]];
        let title = format!("snapshot from {} to {}", kinds[0].name(), kinds[1].name());
        self.transfer_leadership(leader)?;
        self.cluster.try_take(lagging)?.kill();
        let record = self.dir.join(format!("record-{leader}-{lagging}"));
        let record = record.display().to_string();
        let mut load = self.client_command("writer");
        load.args(["load", "-endpoint", &self.cluster.endpoint(leader), "-record", &record]);
        // After so many writes the leader no longer has the entries. 3.5 keeps 5,000 when it makes
        // a snapshot.
        let write_count = if kinds[0] == Kind::Etcd351 { "5200" } else { "300" };
        finish(load.args(["-ops", write_count, "-workers", "64"]))?;
        self.cluster.start(lagging, &[])?;
        let result = self.verify(lagging, &record);
        self.cases.add(&format!("{title}: what was written meanwhile is there"), result);
        let result = self.cluster.try_server(lagging)?.wait_for_log("applied snapshot");
        self.cases.add(&format!("{title}: it was sent"), result);
        self.check_hashes(&title)
    }

    /// Checks that a member has every acknowledged write.
    fn verify(&self, index: usize, record: &str) -> Result<(), String> {
        WAIT.until("read", || self.etcdctl(index, &["get", "k"]))?;
        let mut verify = self.client_command("writer");
        verify.args(["verify", "-endpoint", &self.cluster.endpoint(index), "-record", record]);
        finish(&mut verify).map(drop)
    }

    /// Freezes the leader while one of our followers passes a write to it. The write must succeed,
    /// and must not be applied again when the leader wakes up and finds it.
    fn freeze_leader(&mut self, leader: usize, via: usize) -> Result<(), String> {
        let title = format!("leader of {} frozen", self.kinds[leader].name());
        self.transfer_leadership(leader)?;
        let server = self.cluster.try_server(leader)?;
        server.signal(Signal::STOP)?;
        let written = self.etcdctl(via, &["put", "frozen", "v", "--command-timeout=10s"]);
        server.signal(Signal::CONT)?;
        self.cases.add(&format!("{title}: a write through ours succeeds"), written.map(drop));
        WAIT.until("write", || self.etcdctl(leader, &["put", "k", "v"]))?;
        let fields = self.etcdctl(leader, &["get", "frozen", "--write-out=fields"])?;
        let result = ensure(fields.contains("\"Version\" : 1\n"), || fields);
        self.cases.add(&format!("{title}: the write is applied once"), result);
        self.check_hashes(&title)
    }

    /// Kills the leader: the others must go on, and it must come back.
    fn kill_leader(&mut self, index: usize) -> Result<(), String> {
        let title = format!("leader of {} killed", self.kinds[index].name());
        self.transfer_leadership(index)?;
        self.cluster.try_take(index)?.kill();
        let via = self.cluster.running();
        let result = via.iter().try_for_each(|via| {
            WAIT.until("write", || self.etcdctl(*via, &["put", "k", "v"])).map(drop)
        });
        self.cases.add(&format!("{title}: the others go on"), result);
        self.cluster.start(index, &[])?;
        let result = self.write_and_read("back");
        self.cases.add(&format!("{title}: it comes back"), result);
        self.check_hashes(&title)
    }

    /// Migrates a cluster to ours and back, one member at a time, while writers run. It compacts
    /// after each step.
    fn migrate_and_roll_back(&mut self, kinds: [Kind; 3]) -> Result<(), String> {
        self.bootstrap(&kinds)?;
        self.migrate_members_and_roll_back(kinds)
    }

    fn migrate_members_and_roll_back(&mut self, kinds: [Kind; 3]) -> Result<(), String> {
        let record = self.dir.join("record");
        let writers = self.start_writers(&record)?;
        self.compact_under_writes(0, &writers)?;
        for index in 0..kinds.len() {
            self.restart_as(index, Kind::Ours, &writers)?;
            self.compact_under_writes(index, &writers)?;
        }
        self.each_leads(Kind::Ours)?;
        for (index, kind) in kinds.into_iter().enumerate() {
            self.restart_as(index, kind, &writers)?;
            self.compact_under_writes(index, &writers)?;
        }
        self.finish_migration(writers, &record)
    }

    /// Adds a case: a member compacts while writers run. A compacted write can no longer be read
    /// back, so this member must first have those that the compaction covers, and the others the
    /// same hash.
    fn compact_under_writes(&mut self, index: usize, writers: &Writers) -> Result<(), String> {
        writers.wait_for_more()?;
        let revision = self.revision()?;
        writers.wait_for_more()?;
        let covered = self.dir.join("covered");
        writers.copy_record(self.compact_revision + 1..=revision, &covered)?;
        self.verify(index, &covered.display().to_string())?;
        self.expect_same_hash()?;
        self.compact_revision = revision;
        let compact = ["compaction", "--physical", &revision.to_string(), "--command-timeout=30s"];
        let result = self.etcdctl(index, &compact).and_then(|_| writers.wait_for_more());
        let name = &self.cluster.member(index).name;
        let title = format!("{name}, {}, compacts: writes go on", self.kinds[index].name());
        self.cases.add(&title, result);
        Ok(())
    }

    /// Restarts a member on its directory with another kind of server.
    fn restart_as(&mut self, index: usize, kind: Kind, writers: &Writers) -> Result<(), String> {
        let before = self.kinds[index];
        let name = &self.cluster.member(index).name;
        let title = format!("{name}, {}, becomes {}", before.name(), kind.name());
        let is_old = [before, kind].contains(&Kind::Etcd351);
        writers.wait_for_more()?;
        let server = self.cluster.try_take(index)?;
        // Most members are stopped and one is killed, which 3.5.1 itself does not always survive.
        if index == 1 && !is_old {
            server.kill();
        } else {
            server.stop()?;
        }
        if is_old && let Some(version) = self.storage_version(index)? {
            let version = String::from_utf8_lossy(&version).into_owned();
            return Err(format!("{title}: the database is of version {version}"));
        }
        self.set_kind(index, kind);
        self.cluster.start(index, &[])?;
        let result = writers.wait_for_more();
        self.cases.add(&format!("{title}: writes go on"), result);
        self.check_hashes(&title)
    }

    /// Adds a case: all members come to this cluster and storage version.
    fn reaches_version(&mut self, title: &str, version: &str) {
        let result = self.cluster.servers().try_for_each(|server| server.wait_version(version));
        self.cases.add(&format!("{title}: cluster and storage come to {version}"), result);
    }

    fn each_leads(&mut self, kind: Kind) -> Result<(), String> {
        for leader in 0..self.kinds.len() {
            self.transfer_leadership(leader)?;
        }
        let result = self.write_and_read("moved");
        let title = format!("all are {}", kind.name());
        self.cases.add(&format!("{title}: each leads, each reads what each wrote"), result);
        Ok(())
    }

    fn finish_migration(&mut self, writers: Writers, record: &Path) -> Result<(), String> {
        self.each_leads(self.kinds[0])?;
        drop(writers);
        let record = record.display().to_string();
        for index in self.cluster.running() {
            let result = self.verify(index, &record);
            let name = format!("{} has every acknowledged write", self.cluster.member(index).name);
            self.cases.add(&name, result);
        }
        self.check_hashes("at the end")
    }

    /// Starts to write through all members.
    fn start_writers(&self, record: &Path) -> Result<Writers, String> {
        let mut load = self.client_command("writer");
        load.args(["load", "-endpoint", &self.cluster.endpoints(), "-for", "10m", "-workers", "4"]);
        Writers::start(&mut load, record, 100, WAIT)
    }
}

fn finish(command: &mut Command) -> Result<String, String> {
    process::succeed(command, TIMEOUT)
}
