//! `--only sizing`: what a member needs for a Kubernetes cluster with all its objects.
//!
//! With `--endpoints`, the same load goes to a cluster on other machines, and only what its clients
//! see is reported.

use std::env;
use std::rc::Rc;
use std::time::Instant;

use client::{Client, Config, Tls};
use harness::Outcome;
use harness::usage::cpu_seconds;
use tokio::runtime::Builder;
use tokio::task::LocalSet;
use workload::{ControlPlane, Model, PATIENCE, PERIODS, schedule};

use crate::cluster::{MEMBERS, MeasuredCluster};
use crate::counters::{Counters, WAL_FSYNCS};
use crate::memory::Sampler;
use crate::pace::on_schedule;
use crate::rounds::{Measurement, Result, Setup, measurement, our_medians};
use crate::steady::percentiles;
use crate::{Row, device, settle};

const SEED: u64 = 1;
/// The counters that are reported for each second, with their names, units and divisors.
const RATES: [(&str, &str, &str, f64); 7] = [
    (WAL_FSYNCS, "WAL fsyncs", "1/s", 1.0),
    ("etcd_disk_backend_commit_duration_seconds_count", "backend commits", "1/s", 1.0),
    ("etcd_disk_wal_write_bytes_total", "WAL writes", "MB/s", 1e6),
    ("etcd_network_peer_sent_bytes_total", "sent to peers", "MB/s", 1e6),
    ("etcd_network_peer_received_bytes_total", "received from peers", "MB/s", 1e6),
    ("etcd_network_client_grpc_sent_bytes_total", "sent to clients", "MB/s", 1e6),
    ("etcd_network_client_grpc_received_bytes_total", "received from clients", "MB/s", 1e6),
];

pub(crate) fn run(setup: &Setup, outcome: &mut Outcome) -> Result<Vec<Row>> {
    let [_, quorate] = &setup.sides;
    // One thread sends and checks the requests. Others serve its connections, unless they would
    // take the few CPUs from the members.
    let mut runtime = match std::thread::available_parallelism()?.get() {
        ..=4 if setup.endpoints.is_empty() => Builder::new_current_thread(),
        _ => Builder::new_multi_thread(),
    };
    let runtime = runtime.enable_all().build()?;
    if !setup.endpoints.is_empty() {
        let measured = LocalSet::new().block_on(&runtime, measure_remote(setup, outcome))?;
        return Ok(our_medians(vec![measured]));
    }
    let mut rounds = Vec::new();
    for _ in 0..setup.rounds {
        let flags = ["--quota-backend-bytes=-1"];
        let cluster = MeasuredCluster::secured(quorate, &setup.work, MEMBERS, &flags)?;
        let measured = LocalSet::new().block_on(&runtime, measure_local(setup, &cluster, outcome));
        rounds.push(measured.map_err(|err| setup.explain("sizing", quorate, &*err))?);
    }
    Ok(our_medians(rounds))
}

async fn measure_remote(setup: &Setup, outcome: &mut Outcome) -> Result<Vec<Measurement>> {
    let mut tls = Tls::new();
    if let Some(authorities) = env::var_os("ETCDCTL_CACERT") {
        tls = tls.authorities(authorities);
    }
    if let Some((certificate, key)) = env::var_os("ETCDCTL_CERT").zip(env::var_os("ETCDCTL_KEY")) {
        tls = tls.certificate(certificate, key);
    }
    let connect = async |server: usize| {
        let endpoint = &setup.endpoints[server % setup.endpoints.len()];
        let config = Config::new([endpoint]).timeout(PATIENCE);
        let is_secure = endpoint.starts_with("https://");
        Result::Ok(Client::connect(if is_secure { config.tls(tls.clone()) } else { config }).await?)
    };
    // The load overwrites the keys of Kubernetes, and compacts the history of all keys.
    // A wrong endpoint must show before anything is stored.
    for (server, endpoint) in setup.endpoints.iter().enumerate() {
        eprintln!("bench: connecting to {endpoint}");
        if connect(server).await?.get("").prefix().count_only().await?.count > 0 {
            let cause = "the cluster has keys; --endpoints needs a new one that nothing else uses";
            return Err(cause.into());
        }
    }
    drive(setup, &start(setup, connect).await?, outcome).await
}

async fn measure_local(
    setup: &Setup,
    cluster: &MeasuredCluster,
    outcome: &mut Outcome,
) -> Result<Vec<Measurement>> {
    let members = cluster.leader_first().await?;
    let term = cluster.term().await?;
    let plane =
        start(setup, async |server| cluster.connect(members[server % MEMBERS]).await).await?;
    settle();
    let pids = cluster.pids();
    let read = |&member: &usize| {
        Result::Ok((cpu_seconds(pids[member])?, Counters::read(&cluster.address(member))?))
    };
    let stored = cluster.database_bytes().await? as f64;
    let written_before = device::written_bytes(&setup.work)?;
    let before = members.iter().map(read).collect::<Result<Vec<_>>>()?;
    let memory = Sampler::start(pids.clone());
    let mut rows = drive(setup, &plane, outcome).await?;
    let after = members.iter().map(read).collect::<Result<Vec<_>>>()?;
    rows.extend(memory.finish("run")?);
    let written = written_before.zip(device::written_bytes(&setup.work)?);
    let written = written.map_or(f64::NAN, |(before, after)| (after - before) as f64);
    let seconds = setup.duration.as_secs_f64();
    rows.extend([
        measurement("database at the start", "MB", stored / 1e6),
        measurement("database at the end", "MB", cluster.database_bytes().await? as f64 / 1e6),
        measurement("disk writes of a member", "MB/s", written / 1e6 / MEMBERS as f64 / seconds),
    ]);
    for (role, (before, after)) in ["leader", "follower"].iter().zip(before.iter().zip(&after)) {
        rows.push(measurement(format!("{role}: CPU"), "cores", (after.0 - before.0) / seconds));
        rows.extend(RATES.map(|(name, what, unit, divisor)| {
            let rate = after.1.since(&before.1, name) / divisor / seconds;
            measurement(format!("{role}: {what}"), unit, rate)
        }));
    }
    if cluster.term().await? != term {
        return Err("the leader has changed".into());
    }
    Ok(rows)
}

fn model(setup: &Setup) -> Model {
    Model::full(setup.nodes).storing_at_most(setup.large_bytes)
}

async fn start(
    setup: &Setup,
    connect: impl AsyncFn(usize) -> Result<Client>,
) -> Result<Rc<ControlPlane>> {
    let model = model(setup);
    let megabytes = model.stored_bytes() / 1_000_000;
    eprintln!("bench: storing {megabytes} MB, and starting {} API servers", model.api_servers());
    let plane = ControlPlane::start(connect, setup.kubernetes, model, setup.duration / PERIODS);
    Ok(Rc::new(plane.await?))
}

/// Sends the load, and returns what the API servers have seen.
async fn drive(
    setup: &Setup,
    plane: &Rc<ControlPlane>,
    outcome: &mut Outcome,
) -> Result<Vec<Measurement>> {
    let requests = schedule(model(setup), setup.duration, SEED);
    let cpu_before = cpu_seconds(std::process::id())?;
    let started_at = Instant::now();
    let perform = |due, request| Rc::clone(plane).perform(due, request);
    let answers = on_schedule(requests.into_iter(), perform).await;
    plane.await_watches().await;
    let seconds = started_at.elapsed().as_secs_f64();
    let cpu = cpu_seconds(std::process::id())? - cpu_before;
    let (mut lags, verified) = plane.verify().await;
    outcome.case("all work is done", verified);
    let errors: Vec<_> = answers.iter().filter_map(|answer| answer.error.clone()).collect();
    outcome.case("all requests are answered", errors.first().cloned().map_or(Ok(()), Err));
    let mut writes: Vec<_> = answers.iter().filter_map(|answer| answer.write_took).collect();
    let [p50, p99, ..] = percentiles(&mut writes);
    Ok(vec![
        measurement("values stored", "MB", model(setup).stored_bytes() as f64 / 1e6),
        measurement("writes", "1/s", writes.len() as f64 / seconds),
        measurement("values written", "MB/s", plane.value_bytes() as f64 / 1e6 / seconds),
        measurement("p50 write latency", "ms", p50),
        measurement("p99 write latency", "ms", p99),
        measurement("p99 watch lag", "ms", percentiles(&mut lags)[1]),
        measurement("failed requests", "count", errors.len() as f64),
        measurement("CPU of the load generator", "cores", cpu / seconds),
    ])
}
