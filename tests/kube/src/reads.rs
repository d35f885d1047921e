//! The scenario `reads`: an API server fills its cache with `RangeStream`, and answers gets from
//! that cache.
//!
//! If either fails, the API server silently falls back to plain ranges. So only the metrics show
//! which path it has taken.

use std::path::Path;

use harness::server::http_page;
use harness::{Cluster, Wait};

use crate::Setup;
use crate::apiserver::{ApiServer, TIMEOUT};
use crate::rig::{CONFIG_MAPS, MAP_BYTES, bootstrap, map, start, success};

const SECRETS: &str = "/api/v1/namespaces/default/secrets";
/// So many large maps need several messages of a stream.
const MAP_COUNT: usize = 40;
const GETS: usize = 20;

pub(crate) fn run(setup: &Setup, work: &Path) -> Result<(), String> {
    let cluster = bootstrap(setup, work, &[])?;
    let writer = start(setup, &cluster, &[], &work.join("writer"))?;
    for number in 0..MAP_COUNT {
        success(writer.request("POST", CONFIG_MAPS, &map(number, 0, MAP_BYTES))?)?;
    }
    let reader = start(setup, &cluster, &[], &work.join("reader"))?;
    expect_streamed_cache(&cluster, &reader)?;
    expect_cached_gets(&writer, &reader)
}

fn expect_streamed_cache(cluster: &Cluster, reader: &ApiServer) -> Result<(), String> {
    let list =
        || success(reader.request("GET", &format!("{CONFIG_MAPS}?resourceVersion=0"), "")?);
    let cached = Wait::new(TIMEOUT).until("the cache", list)?.matches("round 0.").count();
    if cached != MAP_COUNT {
        return Err(format!("the cache has {cached} of {MAP_COUNT} maps"));
    }
    let requested = count_for_maps(reader, "etcd_requests_total", &[("operation", "listStream")])?;
    let served = count_streams(cluster, "OK")?;
    // This is the only response after which the API server falls back.
    let rejected = count_streams(cluster, "Unimplemented")?;
    let counts = format!(
        "calls of RangeStream: {served} served, {rejected} refused, {requested} for the second API server's maps"
    );
    if requested == 0 || served == 0 || rejected > 0 {
        return Err(counts);
    }
    println!("kube: {counts}");
    Ok(())
}

/// Each get follows a write of another resource, so the cache needs a progress notification to know
/// that it is current.
fn expect_cached_gets(writer: &ApiServer, reader: &ApiServer) -> Result<(), String> {
    let count_cached = || {
        let labels = [("success", "true"), ("fallback", "false")];
        count_for_maps(reader, "apiserver_watch_cache_consistent_read_total", &labels)
    };
    let before = count_cached()?;
    let path = format!("{CONFIG_MAPS}/m0");
    for round in 1..=GETS {
        success(writer.request("PUT", &path, &map(0, round, 1))?)?;
        let secret = format!(r#"{{"metadata":{{"name":"s{round}"}}}}"#);
        success(writer.request("POST", SECRETS, &secret)?)?;
        let object = success(reader.request("GET", &path, "")?)?;
        if !object.contains(&format!("round {round}.")) {
            return Err(format!("a get lacks the acknowledged write of round {round}"));
        }
    }
    let cached = count_cached()?.saturating_sub(before);
    let counts = format!("the cache has answered {cached} of {GETS} gets");
    // A get falls back after three seconds, which a busy machine may cause. Without progress
    // notifications, all of them do.
    if cached < GETS / 2 {
        return Err(counts);
    }
    println!("kube: {counts}");
    Ok(())
}

/// The calls of `RangeStream` that the members have ended with this code.
fn count_streams(cluster: &Cluster, code: &str) -> Result<usize, String> {
    let labels = [("grpc_method", "RangeStream"), ("grpc_code", code)];
    let mut total = 0;
    for server in cluster.servers() {
        let metrics_text = http_page(server.member.health_port, "/metrics", TIMEOUT);
        total +=
            sum(&metrics_text.map_err(|e| e.to_string())?, "grpc_server_handled_total", &labels);
    }
    Ok(total)
}

/// What an API server has counted for ConfigMaps.
fn count_for_maps(
    server: &ApiServer,
    name: &str,
    labels: &[(&str, &str)],
) -> Result<usize, String> {
    let metrics_text = success(server.request("GET", "/metrics", "")?)?;
    let mut labels = labels.to_vec();
    labels.push(("resource", "configmaps"));
    Ok(sum(&metrics_text, name, &labels))
}

/// Adds up the series of a counter that have all these labels.
fn sum(metrics_text: &str, name: &str, labels: &[(&str, &str)]) -> usize {
    let matching = metrics::text::samples(metrics_text).filter(|(series, _)| {
        series.name() == name
            && labels.iter().all(|&(label, text)| series.label(label) == Some(text))
    });
    matching.map(|(_, value)| value as usize).sum()
}
