//! The command `mvcc put`: measures the store and its backend alone, without Raft and network.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use backend::{Backend, Committer, Options};
use mvcc::Store;
use platform::OsDisk;

use crate::keys;
use crate::report::{Recorder, Stopwatch};
use crate::session::{Failure, Session};

const FILE: &str = "mvcc-bench";

struct Bench {
    store: Store,
    backend: Backend,
    committer: Committer<OsDisk>,
    started_at: Instant,
}

impl Bench {
    /// Opens the store on a file in the working directory. The file is unlinked at once, so that it
    /// disappears with the process.
    fn open(options: Options) -> Result<Self, Failure> {
        let path = std::env::current_dir().map(|cwd| cwd.join(FILE))?;
        let opened = Backend::open(OsDisk, &path, options)?;
        let (mut backend, committer) = opened;
        remove(&path)?;
        let (store, _) = Store::restore(&mut backend)?;
        Ok(Self { store, backend, committer, started_at: Instant::now() })
    }

    /// Puts these pairs in one transaction.
    fn put(&mut self, pairs: &[(Vec<u8>, Vec<u8>)]) -> Result<(), Failure> {
        let mut txn = self.store.begin(&mut self.backend, false);
        for (key, value) in pairs {
            txn.put(key, value, 0, false)?;
        }
        // The result is for watchers, and this benchmark has no watchers.
        drop(txn.finish());
        if self.backend.wants_commit(self.started_at.elapsed())
            && let Some(batch) = self.backend.freeze()
        {
            let committed = self.committer.commit(batch)?;
            self.backend.handle_committed(committed);
        }
        Ok(())
    }
}

fn remove(path: &PathBuf) -> Result<(), Failure> {
    fs::remove_file(path).map_err(|e| Failure::from(format!("{}: {e}", path.display())))
}

#[expect(clippy::unused_async, reason = "all commands have the same async signature")]
pub(crate) async fn put(session: &Session) -> Result<(), Failure> {
    for name in ["cpuprofile", "memprofile"] {
        if !session.input.bytes(name).is_empty() {
            return Err(Failure::from(format!("--{name}: use perf or heaptrack on this program")));
        }
    }
    let options = Options {
        batch_interval: Duration::from_millis(session.number("batch-interval")?),
        batch_limit: session.size("batch-limit")?,
        ..Options::default()
    };
    let key_size = session.size("key-size")?;
    let value_size = session.size("value-size")?;
    let ops = if session.input.bool("txn") { session.positive("txn-ops")? } else { 1 };
    let total = session.number("total")?;
    let mut bench = Bench::open(options)?;
    let mut recorder = Recorder::new(session.per_second_stats());
    let stopwatch = Stopwatch::start();
    for _ in 0..total {
        let pairs: Vec<_> =
            (0..ops).map(|_| (keys::random(key_size), keys::random(value_size))).collect();
        let started_at = Instant::now();
        bench.put(&pairs)?;
        recorder.add(started_at.elapsed());
    }
    session.report("", "mvcc-put", &stopwatch.stop(recorder).weighted(ops as f64));
    Ok(())
}
