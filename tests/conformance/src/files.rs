//! Part `files`: passes data directories from etcd to ours and back, after clean stops and after
//! SIGKILL under load.
//!
//! Each time, the directory must contain every acknowledged write and have the same hash, leases
//! and members as before. After a kill, a server that is known to read the directory correctly
//! first opens a copy of it. Every database that ours leaves must pass bbolt's own check. Corrupted
//! directories are opened by both servers: both must start with the same content, or both must
//! refuse. The exception is corruption at which etcd silently drops acknowledged writes: ours must
//! reject it.

mod corruption;

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use harness::process;
use harness::server::{Member, Server, restore_as};
use harness::tools::Tools;
use harness::{Outcome, run_parallel};

use super::Setup;
use super::scenario::{Cases, ensure};
use corruption::CORRUPTIONS;

/// The interval is small, so that a short run writes several snapshots.
const FLAGS: &[&str] = &["--snapshot-count", "500"];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Shutdown {
    Stop,
    Kill,
}

#[derive(Clone, Debug)]
struct Scenario {
    name: &'static str,
    origin: PathBuf,
    shutdown: Shutdown,
    /// The number of values of 700 kB written at the beginning. With 100 of them the WAL gets a
    /// second segment.
    large_values: usize,
    /// Whether the origin itself may lose acknowledged writes when it is killed. 3.5.1 does (etcd
    /// 13766), because it may commit the index of an entry before the entry's data.
    may_lose: bool,
}

/// What the steps of a run share.
struct Fixture<'a> {
    tools: &'a Tools,
    quorate: &'a Path,
    etcd: PathBuf,
    work: PathBuf,
    cases: Cases,
}

pub(super) fn run(setup: &Setup<'_>, outcome: &mut Outcome) -> Result<(), String> {
    let Setup { tools, quorate, work, .. } = *setup;
    let etcd = tools.bin("etcd").canonicalize().map_err(|e| e.to_string())?;
    let old = tools.bin35("etcd");
    let scenario = |name, origin: &Path, end, big| Scenario {
        name,
        origin: origin.to_owned(),
        shutdown: end,
        large_values: big,
        may_lose: origin == old,
    };
    let mut scenarios = vec![
        scenario("3.7.5 stopped", &etcd, Shutdown::Stop, 0),
        scenario("3.7.5 killed", &etcd, Shutdown::Kill, 100),
        scenario("ours stopped", quorate, Shutdown::Stop, 100),
        scenario("ours killed", quorate, Shutdown::Kill, 0),
    ];
    if tools.has_35() {
        scenarios.push(scenario("3.5.1 stopped", &old, Shutdown::Stop, 0));
        scenarios.push(scenario("3.5.1 killed", &old, Shutdown::Kill, 0));
    }
    type Task<'a> = Box<dyn FnOnce(&mut Fixture<'a>) -> Result<(), String> + Send + 'a>;
    let mut tasks: Vec<(&str, Task<'_>)> = Vec::new();
    for scenario in scenarios {
        tasks.push((
            scenario.name,
            Box::new(move |fixture| fixture.open_with_each_server(&scenario)),
        ));
    }
    tasks.push(("snapshots", Box::new(Fixture::snapshots)));
    tasks.push(("damage", Box::new(Fixture::corruption)));
    // Two tasks run at the same time, because most of a step is waiting for the disk or for a
    // process to start.
    let finished = run_parallel(tasks, 2, |(name, task)| {
        let mut fixture = Fixture {
            tools,
            quorate,
            etcd: etcd.clone(),
            work: work.join(name.replace(' ', "-")),
            cases: Cases::new(setup.part, name),
        };
        if let Err(reason) = task(&mut fixture) {
            fixture.cases.add("the rest", Err(reason));
        }
        let _ = fs::remove_dir_all(&fixture.work);
        fixture.cases.results
    });
    for (case, result) in finished.into_iter().flatten() {
        outcome.case(&case, result);
    }
    Ok(())
}

impl Fixture<'_> {
    fn expect_equal(&mut self, name: &str, got: &str, want: &str) {
        self.cases.add(name, ensure(got == want, || format!("\n    got  {got}\n    want {want}")));
    }

    /// Lets the origin, ours, the real server, and ours again open the directory in turn. Each
    /// continues from what the previous one has left.
    fn open_with_each_server(&mut self, scenario: &Scenario) -> Result<(), String> {
        let member = Member::new(self.work.join("data"));
        let record = self.work.join("record");
        let quorate = self.quorate.to_path_buf();
        let etcd = self.etcd.clone();
        // After a kill, a copy of the directory is opened to find out its contents, if possible not
        // by the server that opens the directory next.
        let steps = [
            ("by its origin", &scenario.origin, &etcd, scenario.large_values),
            ("by ours", &quorate, &quorate, 0),
            ("by 3.7.5", &etcd, &etcd, 0),
            ("by ours again", &quorate, &etcd, 0),
        ];
        let mut before: Option<String> = None;
        for (seed, (name, binary, verifier, big)) in steps.into_iter().enumerate() {
            let server = Server::start(binary, &member, FLAGS)?;
            if let Some(before) = before.take() {
                self.expect_equal(
                    &format!("content opened {name}"),
                    &self.fingerprint(&server)?,
                    &before,
                );
                let verified = self.writer(&server, "verify", &record, &[]);
                self.cases.add(&format!("acknowledged writes read {name}"), verified.map(drop));
            }
            let seed = (seed + 1).to_string();
            let big = big.to_string();
            let options = ["-seed", &seed, "-big", &big];
            let content = match scenario.shutdown {
                Shutdown::Stop => self.load_and_stop(server, &record, &options)?,
                Shutdown::Kill => {
                    let may_lose = scenario.may_lose && *binary == scenario.origin;
                    self.load_and_kill(server, &record, &options, (verifier, may_lose))?
                }
            };
            let checked = self.check_db(&member.dir);
            self.cases.add(&format!("db left {name} passes bbolt's check"), checked.map(drop));
            before = Some(content);
        }
        let server = Server::start(&etcd, &member, FLAGS)?;
        let want = before.unwrap_or_default();
        self.expect_equal("content opened by 3.7.5 at the end", &self.fingerprint(&server)?, &want);
        let verified = self.writer(&server, "verify", &record, &[]);
        self.cases.add("acknowledged writes read at the end", verified.map(drop));
        server.stop()
    }

    fn load_and_stop(
        &mut self,
        server: Server,
        record: &Path,
        options: &[&str],
    ) -> Result<String, String> {
        self.writer(&server, "load", record, &[options, &["-ops", "2500"]].concat())?;
        self.compact(&server, 800)?;
        let content = self.fingerprint(&server)?;
        server.stop()?;
        Ok(content)
    }

    /// Kills the server while the writer runs, and lets `verifier` read a copy of the directory. If
    /// the server may lose writes, those that `verifier` does not find are not expected from
    /// others. All must still read the same content.
    fn load_and_kill(
        &mut self,
        server: Server,
        record: &Path,
        options: &[&str],
        (verifier, may_lose): (&Path, bool),
    ) -> Result<String, String> {
        let member = server.member.clone();
        let before = lines(record);
        thread::scope(|scope| {
            let mut writer = self.tools.writer("load", &server.endpoint(), record);
            let load = scope.spawn(move || finish(writer.args(options).args(["-for", "20s"])));
            let deadline = Instant::now() + Duration::from_secs(20);
            let mut compacted = false;
            while lines(record) < before + 2000 && Instant::now() < deadline {
                if !compacted && lines(record) > before + 1900 {
                    compacted = true;
                    let _ = self.compact(&server, 500);
                }
                thread::sleep(Duration::from_millis(5));
            }
            server.kill();
            load.join().map_err(|_| "writer panicked")?.map(drop)
        })?;
        let copy = self.work.join("copy");
        copy_dir(&member.dir, &copy)?;
        let server = Server::start(verifier, &member.with_dir(copy.clone()), FLAGS)?;
        let content = self.fingerprint(&server)?;
        if may_lose && let Err(reason) = self.writer(&server, "verify", record, &[]) {
            eprintln!("files: lost by its origin, as 3.7.5 finds: {reason}");
            File::create(record).map_err(|e| format!("{}: {e}", record.display()))?;
        }
        server.kill();
        fs::remove_dir_all(&copy).map_err(|e| format!("{}: {e}", copy.display()))?;
        Ok(content)
    }

    /// Makes a snapshot of each server, restores it with etcdutl, and opens it with the other
    /// server.
    fn snapshots(&mut self) -> Result<(), String> {
        let quorate = self.quorate.to_path_buf();
        let etcd = self.etcd.clone();
        for (name, from, to) in
            [("ours to 3.7.5", &quorate, &etcd), ("3.7.5 to ours", &etcd, &quorate)]
        {
            let dir = self.work.join(name.replace(' ', "-"));
            let member = Member::new(dir.join("data"));
            let server = Server::start(from, &member, FLAGS)?;
            let record = dir.join("record");
            self.writer(&server, "load", &record, &["-ops", "1500"])?;
            self.compact(&server, 500)?;
            let file = dir.join("snapshot.db");
            let mut save = self.tools.etcdctl(&server.endpoint());
            save.args(["snapshot", "save"]).arg(&file);
            finish(&mut save)?;
            let before = self.hash(&server)?;
            server.stop()?;
            // The restored member is not a copy of the same member, because its IDs come from new
            // URLs.
            let restored = Member::new(dir.join("restored"));
            let mut restore = Command::new(self.tools.bin("etcdutl"));
            restore
                .args(["snapshot", "restore", "--initial-cluster-token", "conformance"])
                .arg(&file);
            let outcome = finish(restore_as(&mut restore, &restored, [&restored]));
            self.cases.add(&format!("{name}: etcdutl restores the snapshot"), outcome.map(drop));
            let server = Server::start(to, &restored, FLAGS)?;
            self.expect_equal(&format!("{name}: content"), &self.hash(&server)?, &before);
            let verified = self.writer(&server, "verify", &record, &[]);
            self.cases.add(&format!("{name}: acknowledged writes"), verified.map(drop));
            server.stop()?;
        }
        Ok(())
    }

    /// Corrupts files. Ours must do what etcd does: start with the same content, or refuse.
    fn corruption(&mut self) -> Result<(), String> {
        let member = Member::new(self.work.join("data"));
        let flags = [FLAGS, &["--backend-batch-interval=1h"]].concat();
        let server = Server::start(&self.etcd.clone(), &member, &flags)?;
        self.writer(&server, "load", &self.work.join("record"), &["-ops", "1800"])?;
        // A crash can only tear entries that the database does not have yet. etcd commits a
        // deletion at once, but these puts wait for the interval.
        for _ in 0..20 {
            finish(self.tools.etcdctl(&server.endpoint()).args(["put", "tail", &"v".repeat(100)]))?;
        }
        // The server is killed, because after a clean stop the database would be up to date and the
        // WAL would hardly matter.
        server.kill();
        let intact = member.with_dir(self.work.join("intact"));
        copy_dir(&member.dir, &intact.dir)?;
        let intact = self.fingerprint(&Server::start(&self.etcd, &intact, FLAGS)?)?;
        for (name, target, fault) in CORRUPTIONS {
            let mut results = Vec::new();
            let mut corrupted_file = PathBuf::new();
            for binary in [self.etcd.clone(), self.quorate.to_path_buf()] {
                let copy = member.with_dir(self.work.join("copy"));
                let _ = fs::remove_dir_all(&copy.dir);
                let _ = fs::remove_file(copy.dir.with_extension("log"));
                copy_dir(&member.dir, &copy.dir)?;
                corrupted_file = target.find(&copy.dir)?;
                fault.apply(&corrupted_file)?;
                let limit = Duration::from_secs(8);
                results.push(match Server::start_within(&binary, &copy, FLAGS, limit) {
                    Ok(server) => self.fingerprint(&server)?,
                    Err(reason) if reason.contains("not healthy") => "hangs".to_owned(),
                    Err(_) => "refuses".to_owned(),
                });
            }
            eprintln!("files: {name}: etcd {}", abbreviate(&results[0]));
            // This is one case, because what etcd does about some kinds of corruption depends on
            // how long the WAL is.
            let names_file = results[1] != "refuses" || self.quorate == self.etcd || {
                let log = fs::read(self.work.join("copy.log")).unwrap_or_default();
                let file =
                    corrupted_file.file_name().unwrap_or_default().to_string_lossy().into_owned();
                String::from_utf8_lossy(&log).contains(&file)
            };
            let is_stricter = fault.is_missed_by_etcd() && self.quorate != self.etcd;
            if !names_file {
                self.cases.add(name, Err("the refusal does not name the file".to_owned()));
            } else if is_stricter && !results[0].starts_with("hash ") {
                self.cases.add(name, Err(format!("etcd {}, but is known to start", results[0])));
            } else if fault.is_repaired_by_replay() && self.quorate != self.etcd {
                self.expect_equal(name, &results[1], &intact);
            } else {
                self.expect_equal(
                    name,
                    &results[1],
                    if is_stricter { "refuses" } else { &results[0] },
                );
            }
        }
        Ok(())
    }

    /// The hash of the key space at the current revision, the leases and the members, as text.
    fn fingerprint(&self, server: &Server) -> Result<String, String> {
        let mut text = self.hash(server)?;
        for command in [["lease", "list"], ["member", "list"]] {
            let output = finish(self.tools.etcdctl(&server.endpoint()).args(command))?;
            let mut lines: Vec<&str> = output.lines().collect();
            lines.sort_unstable();
            text.push_str("; ");
            text.push_str(&abbreviate(&lines.join(" ")));
        }
        Ok(text)
    }

    fn hash(&self, server: &Server) -> Result<String, String> {
        let mut command = self.tools.etcdctl(&server.endpoint());
        let json = finish(command.args(["endpoint", "hashkv", "-w", "json"]))?;
        let value: serde_json::Value = serde_json::from_str(&json).map_err(|e| e.to_string())?;
        let hash = &value[0]["HashKV"];
        if hash["hash"].is_null() {
            return Err(format!("no hash in {json}"));
        }
        // Without writes, the header's revision is the one that was hashed. etcd 3.5 does not
        // report the latter.
        let revision = &hash["header"]["revision"];
        let compacted = &hash["compact_revision"];
        Ok(format!("hash {} at revision {revision} compacted at {compacted}", hash["hash"]))
    }

    /// Compacts all but the last `keep` revisions.
    fn compact(&self, server: &Server, keep: i64) -> Result<(), String> {
        let mut status = self.tools.etcdctl(&server.endpoint());
        let json = finish(status.args(["endpoint", "status", "-w", "json"]))?;
        let value: serde_json::Value = serde_json::from_str(&json).map_err(|e| e.to_string())?;
        let revision = value[0]["Status"]["header"]["revision"].as_i64().ok_or("no revision")?;
        let target = (revision - keep).max(1).to_string();
        let mut compact = self.tools.etcdctl(&server.endpoint());
        finish(compact.args(["compaction", "--physical", &target])).map(drop)
    }

    fn writer(
        &self,
        server: &Server,
        verb: &str,
        record: &Path,
        options: &[&str],
    ) -> Result<String, String> {
        finish(self.tools.writer(verb, &server.endpoint(), record).args(options))
    }

    fn check_db(&self, dir: &Path) -> Result<String, String> {
        let mut command = Command::new(self.tools.bin("bboltcheck"));
        finish(command.arg(dir.join("member/snap/db")))
    }
}

/// Replaces most of a long text by a hash, so that a difference shows, but the report stays short.
fn abbreviate(text: &str) -> String {
    use std::hash::{DefaultHasher, Hash, Hasher};
    if text.len() < 200 {
        return text.to_owned();
    }
    let mut hasher = DefaultHasher::new();
    text.hash(&mut hasher);
    format!("{}... ({} bytes, {:016x})", &text[..40], text.len(), hasher.finish())
}

fn finish(command: &mut Command) -> Result<String, String> {
    process::succeed(command, Duration::from_secs(60))
}

fn lines(path: &Path) -> usize {
    fs::read(path).map_or(0, |bytes| bytes.iter().filter(|&&byte| byte == b'\n').count())
}

fn copy_dir(from: &Path, to: &Path) -> Result<(), String> {
    // cp preserves the holes of the WAL and the database. A plain copy would write 64 MB per
    // segment.
    let mut command = Command::new("cp");
    finish(command.args(["-a", "--sparse=always"]).arg(from).arg(to)).map(drop)
}
