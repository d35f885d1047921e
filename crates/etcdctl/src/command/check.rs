//! The command `check`, which measures how much load a cluster can handle.

use std::cell::RefCell;
use std::process;
use std::rc::Rc;
use std::time::{Duration, Instant};

use client::Client;
use stdio::bar::Progress;
use tokio::task::LocalSet;

use crate::exit::{BAD_FEATURE, ERROR, Exit, INVALID_INPUT};
use crate::output;
use crate::session::Session;

/// The size of a load, and the number of clients.
#[derive(Clone, Copy, Debug)]
struct Workload {
    /// Writes per second for `perf`, or number of keys for `datascale`.
    limit: u64,
    clients: usize,
}

const fn load(limit: u64, clients: usize) -> Workload {
    Workload { limit, clients }
}

/// Loads for small, medium, large and extra large.
const PERF: [Workload; 4] = [load(150, 50), load(1000, 200), load(8000, 500), load(15_000, 1000)];
const DATASCALE: [Workload; 4] =
    [load(10_000, 50), load(100_000, 200), load(1_000_000, 500), load(3_000_000, 1000)];

const PERF_TIME: Duration = Duration::from_secs(60);
const FETCH_TIMEOUT: Duration = Duration::from_secs(30);
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(30);

/// The sizes of the key-value pairs that a check writes.
#[derive(Clone, Copy, Debug)]
struct Sizes {
    /// Without the prefix.
    key_bytes: usize,
    value_bytes: usize,
}

const PERF_SIZES: Sizes = Sizes { key_bytes: 256, value_bytes: 1024 };
const DATASCALE_SIZES: Sizes = Sizes { key_bytes: 512, value_bytes: 512 };

fn workload_of(session: &mut Session, loads: [Workload; 4]) -> Result<Workload, Exit> {
    session.input.absorb_surplus(0);
    // DIFF(etcd): upstream etcdctl ignores arguments, and passes with the smallest load.
    session.expect_args(0, "check accepts no arguments; choose the workload with --load")?;
    let name = session.input.text("load");
    let index = match name.as_str() {
        "s" | "small" => 0,
        "m" | "medium" => 1,
        "l" | "large" => 2,
        "xl" | "xLarge" => 3,
        _ => return Err(Exit::new(BAD_FEATURE, format!("unknown load option {name}"))),
    };
    Ok(loads[index])
}

#[derive(Debug)]
struct ErrorCount {
    message: String,
    count: u64,
}

/// The measurements, in seconds.
#[derive(Debug, Default)]
struct Report {
    latencies: Vec<f64>,
    errors: Vec<ErrorCount>,
}

impl Report {
    fn add(&mut self, started_at: Instant, result: client::Result<()>) {
        match result {
            Ok(()) => self.latencies.push(started_at.elapsed().as_secs_f64()),
            Err(error) => {
                let text = error.to_string();
                match self.errors.iter_mut().find(|entry| entry.message == text) {
                    Some(entry) => entry.count += 1,
                    None => self.errors.push(ErrorCount { message: text, count: 1 }),
                }
            }
        }
    }

    fn slowest(&self) -> f64 {
        self.latencies.iter().copied().fold(0.0, f64::max)
    }

    fn stddev(&self) -> f64 {
        let count = self.latencies.len().max(1) as f64;
        let mean = self.latencies.iter().sum::<f64>() / count;
        let squares: f64 = self.latencies.iter().map(|value| (value - mean).powi(2)).sum();
        (squares / count).sqrt()
    }

    fn print_errors(&self) -> bool {
        if !self.errors.is_empty() {
            output::line("FAIL: too many errors");
        }
        for ErrorCount { message, count } in &self.errors {
            output::line(&format!("FAIL: ERROR({message}) -> {count}"));
        }
        self.errors.is_empty()
    }
}

/// Makes the clients, each with its own connection.
fn clients(session: &mut Session, load: Workload) -> Result<Vec<Client>, Exit> {
    session.configure(&[])?;
    let endpoints = session.endpoints().to_vec();
    let clients = (0..load.clients).map(|_| session.connect(&endpoints));
    let mut clients = clients.collect::<Result<Vec<_>, _>>()?;
    // The first one is used with `Session::rpc`, which expects the client that was made last.
    clients.reverse();
    Ok(clients)
}

/// Checks that no keys have the prefix, because all such keys are deleted at the end.
fn check_empty(session: &Session, client: &Client, hint: &str) -> Result<(), Exit> {
    let prefix = session.input.bytes("prefix");
    let response = session.rpc("KV/Range", client.get(prefix).prefix().limit(1))?;
    if response.kvs.is_empty() {
        return Ok(());
    }
    let quoted = gotext::quote(prefix);
    let prefix = String::from_utf8_lossy(prefix);
    let hint = hint.replace('*', &prefix);
    Err(Exit::new(INVALID_INPUT, format!("prefix {quoted} has keys. Delete with {hint} first")))
}

/// A unique key of the given length. Its encoding differs from upstream etcdctl, which uses Go's
/// varints.
fn key(prefix: &[u8], length: usize, number: u64) -> Vec<u8> {
    let mut key = prefix.to_vec();
    // The keys are spread over the whole range, so that the tree does not only grow at its end.
    key.extend(number.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes());
    key.resize(prefix.len() + length, 0);
    key
}

pub(crate) fn perf(session: &mut Session) -> Result<(), Exit> {
    let load = workload_of(session, PERF)?;
    let clients = clients(session, load)?;
    check_empty(session, &clients[0], "'etcdctl del --prefix *'")?;
    let started_at = Instant::now();
    let report = session.wait(run_perf_load(session, &clients, load));
    let seconds = started_at.elapsed().as_secs_f64();
    let is_clean = cleanup(session, &clients[0]);
    defragment_after(session, &clients[0])?;
    let rate = report.latencies.len() as f64 / seconds;
    let mut passed = report.print_errors() && is_clean;
    let mut report_result = |is_ok: bool, pass: String, fail: String| {
        passed &= is_ok;
        output::line(if is_ok { &pass } else { &fail });
    };
    let writes_per_second = rate as u64 + 1;
    report_result(
        rate / load.limit as f64 > 0.9,
        format!("PASS: Throughput is {writes_per_second} writes/s"),
        format!("FAIL: Throughput too low: {writes_per_second} writes/s"),
    );
    let slowest = report.slowest();
    report_result(
        slowest <= 0.5,
        format!("PASS: Slowest request took {slowest:.6}s"),
        format!("Slowest request took too long: {slowest:.6}s"),
    );
    let stddev = report.stddev();
    report_result(
        stddev <= 0.1,
        format!("PASS: Stddev is {stddev:.6}s"),
        format!("Stddev too high: {stddev:.6}s"),
    );
    output::line(if passed { "PASS" } else { "FAIL" });
    if passed { Ok(()) } else { Err(Exit::silent(ERROR)) }
}

/// Puts for a minute, at the rate of the load.
async fn run_perf_load(session: &Session, clients: &[Client], load: Workload) -> Report {
    let started_at = Instant::now();
    let is_due = async move |number: u64| {
        let at = Duration::from_secs_f64(number as f64 / load.limit as f64);
        if at >= PERF_TIME {
            return false;
        }
        tokio::time::sleep(at.saturating_sub(started_at.elapsed())).await;
        started_at.elapsed() < PERF_TIME
    };
    let bar = Progress::new(PERF_TIME.as_secs());
    let show_seconds = bar.until(async {
        for _ in 0..PERF_TIME.as_secs() {
            tokio::time::sleep(Duration::from_secs(1)).await;
            bar.add(1);
        }
    });
    tokio::join!(put_all(session, clients, PERF_SIZES, is_due, || ()), show_seconds).0
}

/// Distributes puts over the clients. Each client sends its next put once that is due and the
/// previous one has completed. `is_due` waits until the put with this number is due, or returns
/// false after the last one. `on_put` follows each put.
async fn put_all(
    session: &Session,
    clients: &[Client],
    Sizes { key_bytes, value_bytes }: Sizes,
    is_due: impl AsyncFn(u64) -> bool + Clone + 'static,
    on_put: impl Fn() + Clone + 'static,
) -> Report {
    let prefix = session.input.bytes("prefix").to_vec();
    let seed = u64::from(process::id()) << 32;
    let report = Rc::new(RefCell::new(Report::default()));
    let next_request = Rc::new(RefCell::new(0_u64));
    let tasks = LocalSet::new();
    for client in clients {
        let client = client.clone();
        let prefix = prefix.clone();
        let is_due = is_due.clone();
        let on_put = on_put.clone();
        let report = Rc::clone(&report);
        let next_request = Rc::clone(&next_request);
        tasks.spawn_local(async move {
            loop {
                let number = next_request.replace_with(|number| *number + 1);
                if !is_due(number).await {
                    return;
                }
                let sent_at = Instant::now();
                let key = key(&prefix, key_bytes, seed + number);
                let result = client.put(key, vec![0; value_bytes]).await;
                report.borrow_mut().add(sent_at, result.map(drop));
                on_put();
            }
        });
    }
    tasks.await;
    report.take()
}

/// Returns whether the keys were deleted, and compacted if that was requested.
///
/// DIFF(etcd): upstream etcdctl passes although it has left its keys behind.
fn cleanup(session: &Session, client: &Client) -> bool {
    let client = client.with_timeout(CLEANUP_TIMEOUT);
    let prefix = session.input.bytes("prefix");
    match session.rpc("KV/DeleteRange", client.delete(prefix).prefix()) {
        Ok(response) => {
            let revision = response.header.map_or(0, |header| header.revision);
            if session.input.bool("auto-compact")
                && let Err(exit) = compact(session, &client, revision)
            {
                output::stderr(&format!("Error: {}\n", exit.message.unwrap_or_default()));
                return false;
            }
            true
        }
        Err(error) => {
            output::line(&format!("FAIL: Cleanup failed during key deletion: ERROR({error})"));
            false
        }
    }
}

fn compact(session: &Session, client: &Client, revision: i64) -> Result<(), Exit> {
    output::line(&format!("Compacting with revision {revision}"));
    let client = client.with_timeout(CLEANUP_TIMEOUT);
    session.rpc("KV/Compact", client.compact(revision, true))?;
    output::line(&format!("Compacted with revision {revision}"));
    Ok(())
}

fn defragment_after(session: &Session, client: &Client) -> Result<(), Exit> {
    if !session.input.bool("auto-defrag") {
        return Ok(());
    }
    let client = client.with_timeout(CLEANUP_TIMEOUT);
    for endpoint in session.endpoints() {
        let quoted = gotext::quote(endpoint.as_bytes());
        output::line(&format!("Defragmenting {quoted}"));
        session.rpc("Maintenance/Defragment", client.defragment(endpoint))?;
        output::line(&format!("Defragmented {quoted}"));
    }
    Ok(())
}

pub(crate) fn datascale(session: &mut Session) -> Result<(), Exit> {
    let load = workload_of(session, DATASCALE)?;
    let clients = clients(session, load)?;
    check_empty(session, &clients[0], "etcdctl del --prefix *")?;
    let read_rss = |when: &str| {
        session.wait(resident_bytes(&clients[0], &session.endpoints()[0])).map_err(|reason| {
            output::line(&reason);
            output::line(&format!(
                "FAIL: Could not read process_resident_memory_bytes {when} the put operations."
            ));
            Exit::silent(ERROR)
        })
    };
    let rss_before = read_rss("before")?;
    output::line(&format!(
        "Start data scale check for work load [{} key-value pairs, 1024 bytes per key-value, {} concurrent clients].",
        load.limit, load.clients
    ));
    let bar = Progress::new(load.limit);
    let is_due = async move |number: u64| number < load.limit;
    let put_progress = bar.clone();
    let puts = put_all(session, &clients, DATASCALE_SIZES, is_due, move || put_progress.add(1));
    let report = session.wait(bar.until(puts));
    let rss_after = read_rss("after")?;
    let prefix = session.input.bytes("prefix");
    let response = session.rpc("KV/DeleteRange", clients[0].delete(prefix).prefix())?;
    if session.input.bool("auto-compact") {
        let revision = response.header.map_or(0, |header| header.revision);
        compact(session, &clients[0], revision)?;
    }
    defragment_after(session, &clients[0])?;
    if !report.print_errors() {
        return Err(Exit::silent(ERROR));
    }
    let megabytes = (rss_after - rss_before) / (1024.0 * 1024.0);
    output::line(&format!("PASS: Approximate system memory used : {megabytes:.2} MB."));
    Ok(())
}

/// Reads the server's memory usage from its metrics. The error is a line for the output.
async fn resident_bytes(client: &Client, endpoint: &str) -> Result<f64, String> {
    const NAME: &str = "process_resident_memory_bytes";
    let metrics = crate::metrics::fetch(&client.with_timeout(FETCH_TIMEOUT), endpoint).await;
    let metrics = metrics.map_err(|error| format!("fetch error: {error}"))?;
    metrics.sum(NAME).ok_or_else(|| format!("could not find: {NAME}"))
}

#[cfg(test)]
mod tests {
    use super::{Report, key};
    use std::time::Instant;

    #[test]
    fn keys_are_unique_and_have_the_requested_length() {
        let keys: Vec<_> = (0..1000).map(|number| key(b"p/", 256, number)).collect();
        assert!(keys.iter().all(|key| key.len() == 258 && key.starts_with(b"p/")));
        let mut sorted = keys.clone();
        sorted.sort();
        sorted.dedup();
        assert_eq!(sorted.len(), keys.len());
    }

    #[test]
    fn a_report_counts_errors_by_text() {
        let mut report = Report::default();
        for error in
            [client::Error::NoEndpoints, client::Error::KeyExists, client::Error::NoEndpoints]
        {
            report.add(Instant::now(), Err(error));
        }
        let counts: Vec<u64> = report.errors.iter().map(|entry| entry.count).collect();
        assert_eq!(counts, [2, 1]);
        report.latencies = vec![1.0, 3.0];
        assert_eq!((report.slowest(), report.stddev()), (3.0, 1.0));
    }
}
