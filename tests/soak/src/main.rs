//! `cargo xtask soak`: runs a cluster and its backup for a long time, and fails if anything is
//! lost, stops or keeps growing.
//!
//! `members` and `backup` are the processes under test. `kubernetes` and `go_client` load them and
//! check their responses, while `disturbances` kills, pauses and replaces members. `samples`
//! measures the processes, `measures` and `trend` check the samples, and `svg` draws them. `duties`
//! checks that housekeeping goes on.

#![expect(clippy::print_stdout, reason = "reports for people to read")]

mod backup;
mod disturbances;
mod duties;
mod go_client;
mod kubernetes;
mod measures;
mod members;
mod metrics;
mod options;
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
use self::disturbances::Disturbances;
use self::duties::Duties;
use self::go_client::GoClient;
use self::kubernetes::Kubernetes;
use self::members::Members;
use self::options::{Options, Programs};
use self::samples::Sampler;

/// What a day is shortened to, so that an hour holds three months of housekeeping.
const DAY: Duration = Duration::from_secs(40);
/// The timeout for anything that must happen. It is long, so that a busy machine does not fail a
/// run.
const PATIENCE: Duration = Duration::from_secs(300);
const WAIT: Wait = Wait::new(PATIENCE).every(Duration::from_millis(300));

fn main() -> ExitCode {
    harness::main(options::USAGE, options::parse, |options| {
        run(&options).map_err(|err| format!("soak: {err}"))
    })
}

fn run(options: &Options) -> Result<bool> {
    let Options { duration, seed, out, .. } = options;
    let programs = Programs::find(options)?;
    options.create_out()?;
    println!("soak: --for {} --seed {seed}, in {}", gotext::std_duration(*duration), out.display());
    let certificates = Certificates::make(&out.join("certificates"))?;
    let mut members = Members::start(&programs.etcd, &certificates, options)?;
    let kubernetes = Kubernetes::start(members.configs(), *seed)?;
    let mut backup = Backup::start(&programs.etcdutl, &members, &certificates, out)?;
    let mut go_client = GoClient::start(&programs.client, &members, &certificates, options)?;
    let mut duties = Duties::new(members.subjects(), backup.subject(), options.has_chart())?;
    let subjects = [members.subjects(), &[backup.subject().clone()]].concat();
    let mut sampler = Sampler::new(subjects.clone(), go_client.pid(), out)?;

    let begun = Instant::now();
    let mut outcome = Outcome::default();
    let mut disturbances = Disturbances::new(*seed, out)?;
    let is_over = AtomicBool::new(false);
    let chart = out.join("chart.svg");
    thread::scope(|scope| {
        let observer = scope.spawn(|| {
            let mut next_chart = Duration::ZERO;
            while !is_over.load(Ordering::Relaxed) {
                sampler.sample(begun.elapsed())?;
                duties.observe(begun.elapsed())?;
                // An interrupted run leaves a chart, too.
                if begun.elapsed() >= next_chart {
                    next_chart += DAY / 2;
                    fs::write(
                        &chart,
                        svg::draw(sampler.series(), begun.elapsed().max(*duration))
                            .map_err(io::Error::other)?,
                    )?;
                }
                thread::sleep(samples::INTERVAL);
            }
            io::Result::Ok(())
        });
        let mut disturbed = Ok(());
        while disturbed.is_ok() && begun.elapsed() < *duration {
            disturbed = disturbances.disturb(&mut members, begun.elapsed());
            if kubernetes.has_ended()
                || go_client.has_ended()
                || backup.has_ended()
                || observer.is_finished()
            {
                disturbed = disturbed.and(Err("a part of it has ended, see below".into()));
            }
        }
        is_over.store(true, Ordering::Relaxed);
        record(&mut outcome, "the run lasts", disturbed);
        let observed = observer.join().expect("the observer does not panic");
        record(&mut outcome, "samples are taken", observed.map_err(Into::into));
    });
    let lasted = begun.elapsed();

    println!("soak: {disturbances}");
    record(&mut outcome, "the Kubernetes load", kubernetes.finish());
    record(&mut outcome, "Go's client", go_client.finish());
    record(&mut outcome, "the members agree", members.check_agreement());
    record(&mut outcome, "the backup restores", backup.finish(&members));
    drop(members);
    duties.judge(lasted, &mut outcome);
    measures::judge(sampler.series(), lasted, &mut outcome);
    fs::write(&chart, svg::draw(sampler.series(), lasted)?)?;
    println!("soak: the chart is {}, and the seed was {seed}", chart.display());
    if outcome.success() {
        subjects.iter().try_for_each(|subject| fs::remove_dir_all(&subject.dir))?;
    }
    outcome.print_skipped();
    outcome.print_total("soak", begun);
    Ok(outcome.success())
}

fn record(outcome: &mut Outcome, name: &str, result: Result) {
    outcome.case(name, result.map_err(|err| err.to_string()));
}

/// A flag that sets a period to [`DAY`].
fn daily(flag: &str) -> String {
    format!("--{flag}={}", gotext::std_duration(DAY))
}
