//! `--only large`: the Kubernetes workload on one member with a large database, through
//! compactions, a restart and a snapshot.
//!
//! The member is first filled with objects of the size of pods, of which a fifth are old revisions.
//! The load's first compaction removes those, from all over the file. After the restart, each round
//! runs the load without a snapshot and then with one.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use aws_lc_rs::digest::{Context, SHA256};
use bytes::Bytes;
use client::{Client, Put};
use harness::Outcome;
use workload::Values;

use crate::cluster::MeasuredCluster;
use crate::keys::call_all;
use crate::memory::Sampler;
use crate::pace::block_on;
use crate::rounds::{Measurement, Result, Setup, measurement, our_medians};
use crate::{Row, Side, kubernetes};

const PREFIX: &str = "/ballast/";
const VALUE_BYTES: usize = 10_000;
const TXN_PUTS: u64 = 100;
const MAX_IN_FLIGHT: usize = 8;
/// WAL segments are purged only every 30 seconds, and the load writes, too.
const SPARE_BYTES: u64 = 10_000_000_000;
/// So many of the objects are read at the end.
const SAMPLES: u64 = 1000;

/// The objects that make the database large.
struct Ballast {
    keys: u64,
    values: Values,
}

pub(crate) fn run(setup: &Setup, outcome: &mut Outcome) -> Result<Vec<Row>> {
    let mut rounds = Vec::new();
    let mut rows =
        setup.quorate_only("large database", |side| measure(setup, side, &mut rounds, outcome))?;
    rows.extend(our_medians(rounds));
    Ok(rows)
}

/// Returns the results that are measured once, and adds those of each round to `rounds`.
fn measure(
    setup: &Setup,
    side: &Side,
    rounds: &mut Vec<Vec<Measurement>>,
    outcome: &mut Outcome,
) -> Result<Vec<Measurement>> {
    let mut cluster =
        MeasuredCluster::secured(side, &setup.work, 1, &["--quota-backend-bytes=-1"])?;
    let disk = rustix::fs::statvfs(&setup.work)?;
    let needed = setup.large_bytes + SPARE_BYTES.min(setup.large_bytes);
    if disk.f_bavail * disk.f_frsize < needed {
        return Err(format!(
            "the disk needs {} GB of room; give fewer --gigabytes",
            needed / 1_000_000_000
        )
        .into());
    }
    let ballast =
        Ballast { keys: setup.large_bytes / VALUE_BYTES as u64 * 4 / 5, values: Values::new(2) };
    let started_at = Instant::now();
    let memory = Sampler::start(cluster.pids());
    block_on(async { ballast.write(&cluster.connect(0).await?).await })?;
    let mut measurements =
        vec![measurement("filling: time", "s", started_at.elapsed().as_secs_f64())];
    measurements.extend(memory.finish("filling")?);

    let mut drive = |cluster: &MeasuredCluster, title: &str| {
        eprintln!("bench: Kubernetes with {} nodes, {title}", setup.nodes);
        block_on(async { kubernetes::clear(&cluster.connect(0).await?).await })?;
        let run = kubernetes::drive(setup, cluster, setup.nodes, title, Duration::MAX)?;
        eprintln!("bench:   p99 of writes [ms]: {:.1}", run.write_p99_ms);
        outcome.case(&format!("{title}: all work is done"), run.verified);
        outcome.case(&format!("{title}: all requests are answered"), run.all_succeeded);
        Result::Ok(run.measurements)
    };
    measurements.extend(drive(&cluster, "while compacting")?);
    eprintln!("bench: restarting");
    measurements.push(measurement("SIGKILL to healthy", "s", cluster.restart()?.as_secs_f64()));
    for round in 1..=setup.rounds {
        eprintln!("bench: round {round} of {}", setup.rounds);
        let mut measured = drive(&cluster, "without a snapshot")?;
        let cancel = AtomicBool::new(false);
        thread::scope(|scope| {
            let download =
                || block_on(async { download(&cluster.connect(0).await?, &cancel).await });
            let snapshot = scope.spawn(move || download().map_err(|err| err.to_string()));
            let run = drive(&cluster, "during a snapshot");
            // A whole snapshot can take much longer than the load, so only the last is read to its
            // end.
            cancel.store(run.is_err() || round < setup.rounds, Ordering::Relaxed);
            let downloaded = snapshot.join().expect("the download does not panic");
            measured.extend(run?);
            let downloaded = downloaded?;
            if round == setup.rounds {
                measurements.extend(downloaded);
            }
            Result::Ok(())
        })?;
        rounds.push(measured);
    }
    let checked = block_on(async { ballast.check(&cluster.connect(0).await?).await });
    outcome.case("the objects are all there", checked.map_err(|err| err.to_string()));
    Ok(measurements)
}

impl Ballast {
    fn key(number: u64) -> String {
        // Multiplying by an odd number scatters the keys, and keeps them distinct.
        format!("{PREFIX}{:016x}", number.wrapping_mul(0x9e37_79b9_7f4a_7c15))
    }

    /// Writes each object, and then every fourth one again.
    async fn write(&self, client: &Client) -> Result {
        let writes = self.keys + self.keys / 4;
        let transactions = (0..writes).step_by(TXN_PUTS as usize).map(|first| {
            let puts = (first..writes.min(first + TXN_PUTS)).map(|stamp| {
                let number = stamp.checked_sub(self.keys).map_or(stamp, |rewrite| 4 * rewrite);
                Put::new(Self::key(number), self.values.make(stamp, VALUE_BYTES))
            });
            if first % 200_000 == 0 {
                eprintln!("bench:   {first} of {writes} objects written");
            }
            puts.fold(client.txn(), |txn, put| txn.then(put))
        });
        call_all(MAX_IN_FLIGHT, transactions).await
    }

    /// Counts the objects, and compares some with their last write.
    async fn check(&self, client: &Client) -> Result {
        let count = client.get(PREFIX).prefix().count_only().await?.count;
        if count != self.keys.cast_signed() {
            return Err(format!("{count} of {} objects are left", self.keys).into());
        }
        let mut random = fastrand::Rng::with_seed(1);
        for number in (0..SAMPLES).map(|_| random.u64(..self.keys)) {
            let expected = if number % 4 == 0 { self.keys + number / 4 } else { number };
            let stored = client.get(Self::key(number)).await?.kvs.pop();
            if stored.and_then(|kv| self.values.stamp_of(&kv.value, VALUE_BYTES)) != Some(expected)
            {
                return Err(format!("{} does not have its last value", Self::key(number)).into());
            }
        }
        Ok(())
    }
}

/// Reads a snapshot, and checks it against its last chunk, which is the hash. A canceled download
/// has no results.
async fn download(client: &Client, cancel: &AtomicBool) -> Result<Vec<Measurement>> {
    let started_at = Instant::now();
    let mut chunks = client.snapshot().await?;
    let mut hash = Context::new(&SHA256);
    let mut last = Bytes::new();
    let mut bytes = 0;
    while let Some(chunk) = chunks.next().await? {
        if cancel.load(Ordering::Relaxed) {
            return Ok(Vec::new());
        }
        bytes += chunk.len();
        hash.update(&std::mem::replace(&mut last, chunk));
    }
    if hash.finish().as_ref() != &last[..] {
        return Err("the snapshot does not match its hash".into());
    }
    Ok(vec![
        measurement("snapshot: size", "MB", bytes as f64 / 1e6),
        measurement("snapshot: time", "s", started_at.elapsed().as_secs_f64()),
    ])
}
