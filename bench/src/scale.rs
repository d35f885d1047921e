//! `--only scale`: how restart, memory, snapshot, compaction and joining grow from 1 to 10 million
//! keys, and how restart depends on the size of values. Each data directory is filled once, and
//! both servers start from the same files.

mod fill;
mod member;

use std::fmt::Write as _;
use std::path::Path;

use harness::Outcome;
use harness::tools::Tools;

use self::fill::Data;
use self::member::MemberUnderTest;
use crate::rounds::{Result, Setup};
use crate::{Side, digits};

/// With values of this size, 10 million keys and a million old revisions take 9 GB.
const VALUE_BYTES: usize = 630;
/// Values that share a page with others, and values that take many pages.
const SHORT_AND_LONG: [usize; 2] = [1000, 100_000];

/// A line of the table, and its bounds.
#[derive(Clone, Copy)]
struct Quantity {
    name: &'static str,
    /// The most that quorate may cost, as a fraction of what etcd costs.
    ratio_max: f64,
    /// The most that the larger database may cost, as a multiple of what the smaller one costs.
    growth_max: f64,
}

const fn time(name: &'static str) -> Quantity {
    Quantity { name, ratio_max: 1.0, growth_max: 11.0 }
}

const fn memory(name: &'static str) -> Quantity {
    Quantity { ratio_max: 0.25, ..time(name) }
}

const RESTART: Quantity = time("restart, s");
const COLD_RESTART: Quantity = time("restart with a cold cache, s");

type Measurements = Vec<(Quantity, f64)>;

/// Measures both servers, checks quorate, and returns the table as Markdown.
pub(crate) fn run(
    _: &Tools,
    setup: &Setup,
    outcome: &mut Outcome,
) -> std::result::Result<String, String> {
    let Setup { sides, work: dir, quick, .. } = setup;
    let keys = if *quick { 100_000 } else { 1_000_000 };
    let by_keys = [keys, 10 * keys].map(|keys| Data {
        keys,
        long_keys: 0,
        value_bytes: VALUE_BYTES,
        long_bytes: 0,
    });
    let [short, long] = SHORT_AND_LONG;
    let by_values = [0, keys / 20].map(|long_keys| Data {
        keys,
        long_keys,
        value_bytes: short,
        long_bytes: long,
    });
    let mut table = String::from(
        "| | etcd, smaller | etcd, larger | ours, smaller | ours, larger | ours, larger / smaller | larger, ours / etcd |\n\
         |---|---:|---:|---:|---:|---:|---:|\n",
    );
    let parts: [(_, fn(&MemberUnderTest<'_>) -> _); 2] =
        [(by_keys, measure_all), (by_values, measure_restarts)];
    for ([smaller, larger], measure) in parts {
        let both = |data: Data| {
            measure_both(sides, dir, data, measure).map_err(|err| format!("{data}: {err}"))
        };
        let small = both(smaller)?;
        let large = both(larger)?;
        let [from, to] = [&small, &large].map(|measured| digits(measured.file_bytes as f64 / 1e9));
        let _ =
            writeln!(table, "| **{smaller} ({from} GB) against {larger} ({to} GB)** | | | | | | |");
        for (index, (quantity, _)) in small.quorate.iter().enumerate() {
            let etcd = [small.etcd[index].1, large.etcd[index].1];
            let quorate = [small.quorate[index].1, large.quorate[index].1];
            let cells = [
                etcd[0],
                etcd[1],
                quorate[0],
                quorate[1],
                quorate[1] / quorate[0],
                quorate[1] / etcd[1],
            ];
            let _ = writeln!(table, "| {} | {} |", quantity.name, cells.map(digits).join(" | "));
            outcome.case(
                &format!("{larger}: {}", quantity.name),
                quantity.check_bounds(etcd, quorate),
            );
        }
    }
    Ok(table)
}

/// The results for one database.
struct Measured {
    file_bytes: u64,
    etcd: Measurements,
    quorate: Measurements,
}

fn measure_both(
    [etcd, quorate]: &[Side; 2],
    dir: &Path,
    data: Data,
    measure: fn(&MemberUnderTest<'_>) -> Result<Measurements>,
) -> Result<Measured> {
    eprintln!("bench: writing {data}");
    let filled = data.write(&quorate.binary, dir.join("scale"))?;
    let original = MemberUnderTest { binary: &etcd.binary, member: filled };
    let copy = original.copy(&quorate.binary, dir.join("scale-copy"))?;
    let file_bytes = original.file_bytes()?;
    let measurements = |side: &Side, subject: MemberUnderTest<'_>| {
        eprintln!("bench: {data} in {}", side.name);
        measure(&subject).inspect(|measurements| {
            for (quantity, value) in measurements {
                eprintln!("bench:   {}: {}", quantity.name, digits(*value));
            }
        })
    };
    Ok(Measured {
        file_bytes,
        quorate: measurements(quorate, copy)?,
        etcd: measurements(etcd, original)?,
    })
}

fn measure_all(subject: &MemberUnderTest<'_>) -> Result<Measurements> {
    let cold = subject.cold_restart()?;
    let (server, restart) = subject.restart()?;
    let snapshot = member::snapshot(&server)?;
    let join = subject.join(&server)?;
    Ok(vec![
        (RESTART, restart.seconds),
        (COLD_RESTART, cold.seconds),
        (memory("memory after a restart, MB"), restart.megabytes),
        (time("snapshot to a client, s"), snapshot),
        (time("joining, s"), join.seconds),
        (memory("peak memory of the new member, MB"), join.peak_megabytes),
        (time("compaction, s"), member::compact(&server)?),
    ])
}

fn measure_restarts(subject: &MemberUnderTest<'_>) -> Result<Measurements> {
    // A long value costs a page fault of its own, however long it is.
    let bounded = |quantity| Quantity { growth_max: 2.0, ..quantity };
    let cold = subject.cold_restart()?;
    let (_, warm) = subject.restart()?;
    Ok(vec![(bounded(RESTART), warm.seconds), (bounded(COLD_RESTART), cold.seconds)])
}

impl Quantity {
    /// Checks the results for the smaller and the larger database.
    fn check_bounds(&self, etcd: [f64; 2], quorate: [f64; 2]) -> std::result::Result<(), String> {
        let growth = quorate[1] / quorate[0];
        let ratio = f64::max(quorate[0] / etcd[0], quorate[1] / etcd[1]);
        if growth > self.growth_max {
            return Err(format!("grows {growth:.1} times; the bound is {}", self.growth_max));
        }
        if ratio > self.ratio_max {
            return Err(format!("{ratio:.2} of etcd's; the bound is {}", self.ratio_max));
        }
        Ok(())
    }
}

/// Runs calls to a member.
fn with_client<T>(
    endpoint: &str,
    calls: impl AsyncFnOnce(&client::Client) -> Result<T>,
) -> Result<T> {
    harness::runtime()?.block_on(async {
        calls(&client::Client::connect(client::Config::new([endpoint])).await?).await
    })
}
