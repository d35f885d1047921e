//! `cargo xtask soak`: runs a cluster and its backup for a long time, and fails if anything is
//! lost, stops or keeps growing.
//!
//! `members` and `backup` are the processes under test. `kubernetes` and `go_client` load them and
//! check their responses, while `faults` kills, pauses and replaces members. `samples` measures the
//! processes, `measures` and `trend` check the samples, and `svg` draws them. `periodic_tasks`
//! checks that periodic maintenance keeps running.

#![expect(clippy::print_stdout, reason = "reports for people to read")]

mod backup;
mod faults;
mod go_client;
mod kubernetes;
mod measures;
mod members;
mod metrics;
mod options;
mod periodic_tasks;
mod samples;
mod svg;
mod trend;

use std::fs;
use std::io;
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use harness::certificates::Certificates;
use harness::{Outcome, Wait};
use workload::Result;

use self::backup::Backup;
use self::faults::FaultInjector;
use self::go_client::GoClient;
use self::kubernetes::Kubernetes;
use self::members::Members;
use self::options::{Binaries, Options};
use self::periodic_tasks::PeriodicTasks;
use self::samples::Sampler;

/// What a day is shortened to, so that an hour holds three months of maintenance.
const DAY: Duration = Duration::from_secs(40);
/// The timeout for anything that must happen. It is long, so that a busy machine does not fail a
/// run.
const TIMEOUT: Duration = Duration::from_secs(300);
const WAIT: Wait = Wait::new(TIMEOUT).every(Duration::from_millis(300));
/// The member that is never killed, because a restart would hide its leaks.
const SURVIVOR: usize = 0;

fn main() -> ExitCode {
    harness::main(options::USAGE, options::parse, |options| {
        run(&options).map_err(|err| format!("soak: {err}"))
    })
}

fn run(options: &Options) -> Result<bool> {
    let Options { duration, seed, out, .. } = options;
    let binaries = Binaries::find(options)?;
    options.create_out()?;
    println!("soak: --for {} --seed {seed}, in {}", gotext::std_duration(*duration), out.display());
    let certificates = Certificates::make(&out.join("certificates"))?;
    let mut members = Members::start(&binaries.etcd, &certificates, options)?;
    let kubernetes = Kubernetes::start(members.configs(), *seed)?;
    let mut backup = Backup::start(&binaries.etcdutl, &members, &certificates, out)?;
    let mut go_client = GoClient::start(&binaries.client, &members, &certificates, options)?;
    let mut periodic_tasks =
        PeriodicTasks::new(members.processes(), backup.process(), options.has_chart())?;
    let processes = [members.processes(), &[backup.process().clone()]].concat();
    let mut sampler = Sampler::new(processes.clone(), go_client.pid(), out)?;

    let started_at = Instant::now();
    let mut outcome = Outcome::default();
    let mut faults = FaultInjector::new(*seed, out)?;
    let is_stopped = AtomicBool::new(false);
    let chart = out.join("chart.svg");
    thread::scope(|scope| {
        let observer = scope.spawn(|| {
            let mut next_chart = Duration::ZERO;
            while !is_stopped.load(Ordering::Relaxed) {
                sampler.sample(started_at.elapsed())?;
                periodic_tasks.observe(started_at.elapsed())?;
                // An interrupted run leaves a chart, too.
                if started_at.elapsed() >= next_chart {
                    next_chart += DAY / 2;
                    fs::write(
                        &chart,
                        svg::draw(sampler.series(), started_at.elapsed().max(*duration))
                            .map_err(io::Error::other)?,
                    )?;
                }
                thread::sleep(samples::INTERVAL);
            }
            io::Result::Ok(())
        });
        let mut fault_result = Ok(());
        while fault_result.is_ok() && started_at.elapsed() < *duration {
            fault_result = faults.inject_next(&mut members, started_at.elapsed());
            if kubernetes.has_ended()
                || go_client.has_ended()
                || backup.has_ended()
                || observer.is_finished()
            {
                fault_result = fault_result.and(Err("a part of it has ended, see below".into()));
            }
        }
        is_stopped.store(true, Ordering::Relaxed);
        record(&mut outcome, "the run lasts", fault_result);
        let observed = observer.join().expect("the observer does not panic");
        record(&mut outcome, "samples are taken", observed.map_err(Into::into));
    });
    let elapsed = started_at.elapsed();

    println!("soak: {faults}");
    record(&mut outcome, "the Kubernetes load", kubernetes.finish());
    record(&mut outcome, "Go's client", go_client.finish());
    record(&mut outcome, "the members agree", members.check_agreement());
    record(&mut outcome, "the backup restores", backup.finish(&members));
    drop(members);
    periodic_tasks.check_all(elapsed, &mut outcome);
    measures::check_trends(sampler.series(), elapsed, &mut outcome);
    fs::write(&chart, svg::draw(sampler.series(), elapsed)?)?;
    println!("soak: the chart is {}, and the seed was {seed}", chart.display());
    if outcome.success() {
        processes.iter().try_for_each(|process| fs::remove_dir_all(&process.dir))?;
    }
    Ok(outcome.finish("soak", started_at))
}

fn record(outcome: &mut Outcome, name: &str, result: Result) {
    outcome.case(name, result.map_err(|err| err.to_string()));
}

/// A flag that sets a period to [`DAY`].
fn daily(flag: &str) -> String {
    format!("--{flag}={}", gotext::std_duration(DAY))
}
