//! `--only proxy`: the CPU time of etcd's gRPC proxy and of quorate, in front of the same member of
//! etcd.

use std::time::Duration;

use harness::GrpcProxy;
use harness::server::{Member, Server};
use harness::tools::Tools;
use harness::usage::cpu_seconds;

use crate::{Comparison, LINEARIZABLE_RANGE, Load, PUT, RANGE, Row, Setup, WATCH};
use crate::{benchmark, load, read_report};

/// The maximum CPU time of our proxy, as a fraction of that of etcd's.
const CPU_MAX: f64 = 1.0 / 3.0;

const LOADS: &[Load] = &[
    load("proxy", "put", [100, 1000], PUT, [60_000, 20_000]),
    load("proxy", "linearizable range", [100, 1000], LINEARIZABLE_RANGE, [60_000, 20_000]),
    load("proxy", "cached range", [100, 1000], RANGE, [150_000, 60_000]),
    Load { weight: 1_000, ..load("proxy", "watch event", [10, 10], WATCH, [1_000, 400]) },
];

pub(crate) fn run(comparison: &mut Comparison<'_>) -> Result<(), String> {
    let Comparison { tools, setup, rows, outcome } = comparison;
    let Setup { sides: [etcd, quorate], work, quick, .. } = setup;
    let member = Server::start(&etcd.binary, &Member::new(work.join("proxy")), &[])?;
    let mut put = tools.etcdctl(&member.endpoint());
    harness::process::succeed(
        put.args(["put", "bench", &"v".repeat(256)]),
        Duration::from_secs(10),
    )?;
    let etcd = GrpcProxy::start(&etcd.binary, &member.member)?;
    let quorate = GrpcProxy::start(&quorate.binary, &member.member)?;
    for load in LOADS {
        eprintln!("bench: {} through both proxies", load.title);
        let etcd = cpu_us(&etcd, tools, load, *quick)?;
        let quorate = cpu_us(&quorate, tools, load, *quick)?;
        let what = format!("{}: proxy CPU each", load.title);
        let ratio = quorate / etcd;
        let result = if ratio <= CPU_MAX { Ok(()) } else { Err(format!("{ratio:.2}")) };
        outcome.case(&format!("{what} is at most a third of etcd's"), result);
        rows.push(Row::new(what, "us", etcd, quorate));
    }
    Ok(())
}

/// Runs a load, and returns the proxy's CPU time for each operation.
fn cpu_us(proxy: &GrpcProxy, tools: &Tools, load: &Load, quick: bool) -> Result<f64, String> {
    let size = load.size(quick);
    let before = cpu_seconds(proxy.process.pid())?;
    read_report(&benchmark(tools, &proxy.endpoint, &load.args(size))?)?;
    Ok((cpu_seconds(proxy.process.pid())? - before) * 1e6 / (size * load.weight) as f64)
}
