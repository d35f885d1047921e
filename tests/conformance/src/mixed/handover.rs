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
use harness::process::KillOnDrop;
use tokio::runtime::{Builder, Runtime};

use super::{PATIENCE, Story, Trial, WAIT, finish, tell};
use crate::story::{Kind, RELEASE_35, ensure, restore_as};
use crate::{Setup, backup};

/// So many documents of this length are written twice, after a few small settings. A compaction
/// then empties all leaves of the first branch but that of the settings, and all leaves of the next
/// branches.
const DOCUMENTS: usize = 620;
const DOCUMENT_BYTES: usize = 1500;
/// The documents take more entries than a member keeps in its log.
const PUTS_PER_TXN: usize = 20;
/// The scenarios of a run without `--all`.
const SAMPLE: [(Kind, Way); 3] =
    [(Kind::Etcd35, Way::Directory), (Kind::Etcd36, Way::Sent), (Kind::Etcd37, Way::OurRestore)];

type Result<T = (), E = Box<dyn std::error::Error>> = std::result::Result<T, E>;

/// How the database reaches etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Way {
    Directory,
    /// Our leader sends a snapshot to a new member.
    Sent,
    /// Our etcdutl restores what `etcdctl snapshot save` has written.
    OurRestore,
    /// etcd's etcdutl restores the same.
    TheirRestore,
    /// Our etcdutl restores what `etcdutl backup follow` has written.
    Backup,
}

pub(crate) fn run(setup: &Setup<'_>, outcome: &mut Outcome) -> Result<(), String> {
    setup.tools.release(RELEASE_35)?;
    setup.tools.last_release()?;
    let ways = [
        ("directory", Way::Directory),
        ("sent snapshot", Way::Sent),
        ("our restore", Way::OurRestore),
        ("their restore", Way::TheirRestore),
        ("backup", Way::Backup),
    ];
    let mut stories = Vec::new();
    for kind in [Kind::Etcd35, Kind::Etcd36, Kind::Etcd37] {
        for (name, way) in ways {
            // No etcdutl of 3.6 is built, and that of 3.5 comes with 3.5.1.
            let has_tool = kind == Kind::Etcd37 || kind == Kind::Etcd35 && setup.tools.has_35();
            let is_due = setup.all || !setup.tools.only.is_empty() || SAMPLE.contains(&(kind, way));
            if is_due && (has_tool || way != Way::TheirRestore) {
                stories.push((format!("{}, {name}", kind.version()), Story::Handover(kind, way)));
            }
        }
    }
    tell(setup, stories, outcome);
    Ok(())
}

impl Trial<'_> {
    pub(super) fn hand_over(&mut self, kind: Kind, way: Way) -> Result {
        let ours = self.new_node(Kind::Ours);
        self.cluster.start(ours, &[&format!("--max-cluster-version={}", kind.version())])?;
        let mut keys = Keys::new(&self.cluster.endpoint(ours))?;
        keys.fill()?;
        let etcd = match way {
            Way::Directory => {
                self.cluster.stop(ours)?;
                self.set_kind(ours, kind);
                self.cluster.start(ours, &[])?;
                ours
            }
            Way::Sent => self.send_snapshot(ours, kind)?,
            Way::OurRestore | Way::TheirRestore | Way::Backup => self.restore(ours, kind, way)?,
        };
        keys.connect(&self.cluster.endpoint(etcd))?;
        self.step(etcd, "etcd serves our keys", keys.compare())?;
        self.step(etcd, "it changes an old key and compacts", keys.change_setting())?;
        self.step(etcd, "it writes, deletes most keys and compacts", keys.thin_out())?;
        self.cluster.restart(etcd, &[])?;
        keys.connect(&self.cluster.endpoint(etcd))?;
        self.step(etcd, "it restarts, writes and compacts", keys.change_setting())
    }

    /// Adds a case, or ends the scenario with the panic of the member, if it has one.
    fn step(&mut self, number: usize, name: &str, result: Result) -> Result {
        if let Err(why) = result {
            let log = self.cluster.server(number)?.log();
            let panic = log.lines().find(|line| line.starts_with("panic")).unwrap_or("no panic");
            return Err(format!("{name}: {why} ({panic})").into());
        }
        self.cases.add(name, Ok(()));
        Ok(())
    }

    /// Adds a member of etcd, for which the leader no longer has the entries. Returns its number.
    fn send_snapshot(&mut self, leader: usize, kind: Kind) -> Result<usize> {
        let number = self.new_node(kind);
        let member = self.cluster.member(number);
        let peers = format!("--peer-urls={}", member.peer_url());
        WAIT.until("addition", || self.etcdctl(leader, &["member", "add", &member.name, &peers]))?;
        self.cluster.start(number, &["--initial-cluster-state=existing"])?;
        let server = self.cluster.server(number)?;
        WAIT.until("a snapshot", || {
            ensure(server.log().contains("applied snapshot"), || server.log_tail())
        })?;
        Ok(number)
    }

    /// Makes a backup of a member, and replaces the member by one of etcd on the restored
    /// directory. Returns its number.
    fn restore(&mut self, ours: usize, kind: Kind, way: Way) -> Result<usize> {
        let tool = match (way, kind) {
            (Way::TheirRestore, Kind::Etcd35) => self.setup.tools.bin35("etcdutl"),
            (Way::TheirRestore, _) => self.setup.tools.bin("etcdutl"),
            _ => self.setup.our_tool("etcdutl")?,
        };
        let saved = self.folder.join("saved");
        let endpoint = self.cluster.endpoint(ours);
        let mut restore = Command::new(&tool);
        if way == Way::Backup {
            follow(&tool, &endpoint, &saved)?;
            restore.args(["backup", "restore", "--at=latest"]);
        } else {
            finish(self.command(&endpoint).args(["snapshot", "save"]).arg(&saved))?;
            restore.args(["snapshot", "restore"]);
        }
        self.cluster.stop(ours)?;
        self.cluster.nodes.clear();
        self.kinds.clear();
        let number = self.new_node(kind);
        let member = self.cluster.member(number);
        finish(restore_as(restore.arg(&saved), member, [member]))?;
        self.cluster.start(number, &[])?;
        Ok(number)
    }
}

/// Runs `etcdutl backup follow` until the store includes the present.
fn follow(tool: &Path, endpoint: &str, store: &Path) -> Result {
    let log = std::fs::File::create(store.with_extension("log"))?;
    let mut follow = Command::new(tool);
    follow.args(["backup", "follow", "--flush-interval=100ms", "--endpoints", endpoint]).arg(store);
    let _follower = KillOnDrop::spawn(follow.stderr(log))?;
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
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let client = connect(&runtime, endpoint)?;
        Ok(Self { client, runtime, expected: BTreeMap::new(), revision: 0 })
    }

    fn connect(&mut self, endpoint: &str) -> Result {
        self.client = connect(&self.runtime, endpoint)?;
        Ok(())
    }

    fn fill(&mut self) -> Result {
        for number in 0..3 {
            self.write([(format!("setting/{number}"), Some("on".to_owned()))])?;
        }
        for letter in ["a", "b"] {
            let document = |number| (format!("doc/{number}"), Some(letter.repeat(DOCUMENT_BYTES)));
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
    fn thin_out(&mut self) -> Result {
        let keys: Vec<String> = self.expected.keys().cloned().collect();
        let doomed = keys.into_iter().enumerate().filter(|(at, _)| at % 100 != 0);
        self.write(doomed.map(|(at, key)| (key, (at % 100 == 50).then(|| "c".repeat(3000)))))?;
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
            let answer = self.runtime.block_on(txn.into_future())?;
            self.revision = answer.header.unwrap_or_default().revision;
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
    Ok(runtime.block_on(Client::connect(Config::new([endpoint]).timeout(PATIENCE)))?)
}
