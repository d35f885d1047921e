//! The scenarios `tenants` and `auto-free`: API servers meet a quota by prefix, and the quota of
//! the database.

use std::path::Path;
use std::time::Duration;

use harness::server::http_page;
use harness::{Cluster, Wait};

use crate::Setup;
use crate::apiserver::TIMEOUT;
use crate::rig::{CONFIG_MAPS, MAP_BYTES, bootstrap, map, start, success};

const PODS: &str = "/api/v1/namespaces/default/pods";
/// A pod on a node is deleted gracefully, which begins with an update.
const POD: &str =
    r#"{"metadata":{"name":"p"},"spec":{"nodeName":"n","containers":[{"name":"c","image":"i"}]}}"#;
const QUOTA_BYTES: usize = 32_000_000;
/// The history of this many maps fills a fifth of the quota.
const MAPS_PER_RETENTION: u32 = 32;
const RETENTION: Duration = Duration::from_secs(2);

/// Two API servers share a cluster. One fills its quota, has its writes rejected, deletes and
/// recovers; the other sees no error.
pub(crate) fn tenants(setup: &Setup, work: &Path) -> Result<(), String> {
    let cluster = bootstrap(setup, work, &["--prefix-quotas=/tenants/* bytes=3MB".to_owned()])?;
    let greedy = start(setup, &cluster, &["--etcd-prefix=/tenants/greedy"], &work.join("greedy"))?;
    let modest = start(setup, &cluster, &["--etcd-prefix=/tenants/modest"], &work.join("modest"))?;
    success(greedy.request("POST", PODS, POD)?)?;
    let mut rejections = 0;
    for number in 0..25 {
        let response = greedy.request("POST", CONFIG_MAPS, &map(number, 0, MAP_BYTES))?;
        if number >= 10 && response.body.contains("database space exceeded") {
            rejections += 1;
        } else {
            success(response)?;
        }
        success(modest.request("POST", CONFIG_MAPS, &map(number, 0, 10))?)?;
    }
    if rejections < 5 {
        return Err(format!("only {rejections} writes beyond the quota were refused"));
    }
    success(greedy.request("DELETE", &format!("{PODS}/p"), "")?)?;
    success(greedy.request("DELETE", CONFIG_MAPS, "")?)?;
    success(greedy.request("POST", CONFIG_MAPS, &map(0, 0, MAP_BYTES))?)?;
    success(modest.request("GET", "/readyz", "")?)?;
    expect_no_alarm(&cluster)
}

/// An API server that never compacts writes ten times the quota. No write fails, and its cache ends
/// with the last one.
pub(crate) fn auto_free(setup: &Setup, work: &Path) -> Result<(), String> {
    const COUNT: usize = 20;
    let flags = [
        format!("--quota-backend-bytes={QUOTA_BYTES}"),
        format!("--auto-free-retention={RETENTION:?}"),
    ];
    let cluster = bootstrap(setup, work, &flags)?;
    let server =
        start(setup, &cluster, &["--etcd-compaction-interval=0"], &work.join("apiserver"))?;
    for number in 0..COUNT {
        success(server.request("POST", CONFIG_MAPS, &map(number, 0, MAP_BYTES))?)?;
    }
    let rounds = 10 * QUOTA_BYTES / (COUNT * MAP_BYTES);
    for round in 1..=rounds {
        for number in 0..COUNT {
            let path = format!("{CONFIG_MAPS}/m{number}");
            success(server.request("PUT", &path, &map(number, round, MAP_BYTES))?)?;
            // This sets the rate of the load, which the retention must allow.
            std::thread::sleep(RETENTION / MAPS_PER_RETENTION);
        }
    }
    Wait::new(TIMEOUT).until("the last round in the API server's cache", || {
        let list =
            success(server.request("GET", &format!("{CONFIG_MAPS}?resourceVersion=0"), "")?)?;
        let updated = list.matches(&format!("round {rounds}.")).count();
        if updated == COUNT { Ok(()) } else { Err(format!("{updated} maps have it")) }
    })?;
    expect_no_alarm(&cluster)
}

/// A member keeps the series of an alarm that has ended.
fn expect_no_alarm(cluster: &Cluster) -> Result<(), String> {
    let metrics_text = http_page(cluster.member(0).health_port, "/metrics", TIMEOUT);
    match metrics_text.map_err(|error| error.to_string())?.contains("\"NOSPACE\"") {
        true => Err("the alarm NOSPACE was raised".to_owned()),
        false => Ok(()),
    }
}
