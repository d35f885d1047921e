//! Part `handover`: etcd 3.5, 3.6 and 3.7 go on writing to a database that our member has written
//! and compacted.
//!
//! The database reaches etcd in our data directory, in a snapshot from our leader, or in a restored
//! backup. etcd then changes and deletes the old keys, and compacts, so that it must merge the
//! pages that we have left.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use client::{Client, Config, Delete, Put};
use harness::Outcome;
use harness::process::Process;
use harness::server::restore_as;
use tokio::runtime::Runtime;

use super::{Fixture, Scenario, TIMEOUT, WAIT, finish, run_scenarios};
use crate::scenario::{Kind, RELEASE_35, ensure};
use crate::{Setup, backup};

/// So many documents of this length are written twice, after a few small settings. A compaction
/// then empties all leaves of the first branch but that of the settings, and all leaves of the next
/// branches.
const DOCUMENTS: usize = 620;
const DOCUMENT_BYTES: usize = 1500;
/// The documents take more entries than a member keeps in its log.
const PUTS_PER_TXN: usize = 20;
/// The scenarios of a run without `--all`.
const SAMPLE: [(Kind, Transfer); 3] = [
    (Kind::Etcd35, Transfer::Directory),
    (Kind::Etcd36, Transfer::LeaderSnapshot),
    (Kind::Etcd37, Transfer::QuorateRestore),
];

type Result<T = (), E = Box<dyn std::error::Error>> = std::result::Result<T, E>;

/// How the database reaches etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Transfer {
    Directory,
    /// Our leader sends a snapshot to a new member.
    LeaderSnapshot,
    /// Our etcdutl restores what `etcdctl snapshot save` has written.
    QuorateRestore,
    /// etcd's etcdutl restores the same.
    EtcdRestore,
    /// Our etcdutl restores what `etcdutl backup follow` has written.
    Backup,
}

pub(crate) fn run(setup: &Setup<'_>, outcome: &mut Outcome) -> Result<(), String> {
    setup.tools.release(RELEASE_35)?;
    setup.tools.last_release()?;
    let transfers = [
        ("directory", Transfer::Directory),
        ("sent snapshot", Transfer::LeaderSnapshot),
        ("our restore", Transfer::QuorateRestore),
        ("their restore", Transfer::EtcdRestore),
        ("backup", Transfer::Backup),
    ];
    let mut scenarios = Vec::new();
    for kind in [Kind::Etcd35, Kind::Etcd36, Kind::Etcd37] {
        for (name, transfer) in transfers {
            // No etcdutl of 3.6 is built, and that of 3.5 comes with 3.5.1.
            let has_tool = kind == Kind::Etcd37 || kind == Kind::Etcd35 && setup.tools.has_35();
            let is_selected =
                setup.all || !setup.tools.only.is_empty() || SAMPLE.contains(&(kind, transfer));
            if is_selected && (has_tool || transfer != Transfer::EtcdRestore) {
                scenarios.push((
                    format!("{}, {name}", kind.version()),
                    Scenario::Handover(kind, transfer),
                ));
            }
        }
    }
    run_scenarios(setup, scenarios, outcome);
    Ok(())
}

impl Fixture<'_> {
    pub(super) fn hand_over(&mut self, kind: Kind, transfer: Transfer) -> Result {
        let quorate = self.new_node(Kind::Ours);
        self.cluster.start(quorate, &[&format!("--max-cluster-version={}", kind.version())])?;
        let mut keys = Keys::new(&self.cluster.endpoint(quorate))?;
        keys.fill()?;
        let etcd = match transfer {
            Transfer::Directory => {
                self.cluster.stop(quorate)?;
                self.set_kind(quorate, kind);
                self.cluster.start(quorate, &[])?;
                quorate
            }
            Transfer::LeaderSnapshot => self.send_snapshot(quorate, kind)?,
            Transfer::QuorateRestore | Transfer::EtcdRestore | Transfer::Backup => {
                self.restore(quorate, kind, transfer)?
            }
        };
        keys.connect(&self.cluster.endpoint(etcd))?;
        self.step(etcd, "etcd serves our keys", keys.compare())?;
        self.step(etcd, "it changes an old key and compacts", keys.change_setting())?;
        self.step(etcd, "it writes, deletes most keys and compacts", keys.delete_most_keys())?;
        self.cluster.restart(etcd, &[])?;
        keys.connect(&self.cluster.endpoint(etcd))?;
        self.step(etcd, "it restarts, writes and compacts", keys.change_setting())
    }

    /// Adds a case, or ends the scenario with the panic of the member, if it has one.
    fn step(&mut self, index: usize, name: &str, result: Result) -> Result {
        if let Err(reason) = result {
            let log = self.cluster.try_server(index)?.log();
            let panic = log.lines().find(|line| line.starts_with("panic")).unwrap_or("no panic");
            return Err(format!("{name}: {reason} ({panic})").into());
        }
        self.cases.add(name, Ok(()));
        Ok(())
    }

    /// Adds a member of etcd, for which the leader no longer has the entries. Returns its index.
    fn send_snapshot(&mut self, leader: usize, kind: Kind) -> Result<usize> {
        let index = self.new_node(kind);
        let member = self.cluster.member(index);
        let peers = format!("--peer-urls={}", member.peer_url());
        WAIT.until("addition", || self.etcdctl(leader, &["member", "add", &member.name, &peers]))?;
        self.cluster.start(index, &["--initial-cluster-state=existing"])?;
        let server = self.cluster.try_server(index)?;
        WAIT.until("a snapshot", || server.has_logged("applied snapshot"))?;
        Ok(index)
    }

    /// Makes a backup of a member, and replaces the member by one of etcd on the restored
    /// directory. Returns its index.
    fn restore(&mut self, quorate: usize, kind: Kind, transfer: Transfer) -> Result<usize> {
        let tool = match (transfer, kind) {
            (Transfer::EtcdRestore, Kind::Etcd35) => self.setup.tools.bin35("etcdutl"),
            (Transfer::EtcdRestore, _) => self.setup.tools.bin("etcdutl"),
            _ => self.setup.our_tool("etcdutl")?,
        };
        let saved = self.dir.join("saved");
        let endpoint = self.cluster.endpoint(quorate);
        let mut restore = Command::new(&tool);
        if transfer == Transfer::Backup {
            follow(&tool, &endpoint, &saved)?;
            restore.args(["backup", "restore", "--at=latest"]);
        } else {
            finish(self.command(&endpoint).args(["snapshot", "save"]).arg(&saved))?;
            restore.args(["snapshot", "restore"]);
        }
        self.cluster.stop(quorate)?;
        self.cluster.nodes.clear();
        self.kinds.clear();
        let index = self.new_node(kind);
        let member = self.cluster.member(index);
        finish(restore_as(restore.arg(&saved), member, [member]))?;
        self.cluster.start(index, &[])?;
        Ok(index)
    }
}

/// Runs `etcdutl backup follow` until the store includes the present.
fn follow(tool: &Path, endpoint: &str, store: &Path) -> Result {
    let mut follow = Command::new(tool);
    follow.args(["backup", "follow", "--flush-interval=100ms", "--endpoints", endpoint]).arg(store);
    let _follower = Process::spawn_to(&store.with_extension("log"), &mut follow)?;
    backup::wait_for_backup(tool, store)
}

/// Writes to a member, and knows the keys that it must have.
struct Keys {
    client: Client,
    runtime: Runtime,
    expected: BTreeMap<String, String>,
    /// The revision of the last write.
    revision: i64,
}

impl Keys {
    fn new(endpoint: &str) -> Result<Self> {
        // A stopping etcd waits for seconds unless the connection answers, also between two calls.
        let runtime = harness::runtime_with(1)?;
        let client = connect(&runtime, endpoint)?;
        Ok(Self { client, runtime, expected: BTreeMap::new(), revision: 0 })
    }

    fn connect(&mut self, endpoint: &str) -> Result {
        self.client = connect(&self.runtime, endpoint)?;
        Ok(())
    }

    fn fill(&mut self) -> Result {
        for index in 0..3 {
            self.write([(format!("setting/{index}"), Some("on".to_owned()))])?;
        }
        for letter in ["a", "b"] {
            let document = |index| (format!("doc/{index}"), Some(letter.repeat(DOCUMENT_BYTES)));
            self.write((0..DOCUMENTS).map(document))?;
        }
        self.compact()
    }

    /// Changes a setting. The first time, the compaction removes a row from the leaf that was left
    /// alone in its branch.
    fn change_setting(&mut self) -> Result {
        let value = format!("after revision {}", self.revision);
        self.write([("setting/1".to_owned(), Some(value))])?;
        self.compact()?;
        self.compare()
    }

    /// Keeps one key in a hundred, changes another, and deletes the rest.
    fn delete_most_keys(&mut self) -> Result {
        let keys: Vec<String> = self.expected.keys().cloned().collect();
        let affected = keys.into_iter().enumerate().filter(|(at, _)| at % 100 != 0);
        self.write(affected.map(|(at, key)| (key, (at % 100 == 50).then(|| "c".repeat(3000)))))?;
        self.compact()?;
        self.compare()
    }

    /// Puts the keys that have a value, and deletes the others.
    fn write(&mut self, rows: impl IntoIterator<Item = (String, Option<String>)>) -> Result {
        let rows: Vec<_> = rows.into_iter().collect();
        for rows in rows.chunks(PUTS_PER_TXN) {
            let mut txn = self.client.txn();
            for (key, value) in rows {
                txn = match value {
                    Some(value) => {
                        self.expected.insert(key.clone(), value.clone());
                        txn.then(Put::new(key.as_str(), value.as_str()))
                    }
                    None => {
                        self.expected.remove(key);
                        txn.then(Delete::new(key.as_str()))
                    }
                };
            }
            let response = self.runtime.block_on(txn.into_future())?;
            self.revision = response.header.unwrap_or_default().revision;
        }
        Ok(())
    }

    fn compact(&self) -> Result {
        self.runtime.block_on(self.client.compact(self.revision, true))?;
        Ok(())
    }

    fn compare(&self) -> Result {
        let served = self.runtime.block_on(self.client.get("").prefix().into_future())?.kvs;
        let counts = || format!("{} keys instead of {}", served.len(), self.expected.len());
        ensure(served.len() == self.expected.len(), counts)?;
        for (got, (key, value)) in served.iter().zip(&self.expected) {
            let is_same = got.key == key.as_bytes() && got.value == value.as_bytes();
            ensure(is_same, || format!("{key} is missing or has another value"))?;
        }
        Ok(())
    }
}

fn connect(runtime: &Runtime, endpoint: &str) -> Result<Client> {
    Ok(runtime.block_on(Client::connect(Config::new([endpoint]).timeout(TIMEOUT)))?)
}
