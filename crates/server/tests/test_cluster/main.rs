//! Tests `TestCluster` as its users see it.

mod cleanup;
mod usage;

use client::{Client, Config};
use server::TestCluster;
use testkit::PATIENCE;

async fn connect(endpoints: &[String]) -> Client {
    Client::connect(Config::new(endpoints).timeout(PATIENCE)).await.expect("a client")
}

/// Puts `k`, and returns the revision. It tries again if the leader changes, as it does on a busy
/// machine.
async fn put(client: &Client, value: &str) -> i64 {
    let put = async || client.put("k", value.to_owned()).await.ok()?.header;
    testkit::eventually_async("a put", put).await.revision
}

/// A cluster must be usable in spawned tasks and in statics.
const _: fn(&TestCluster) -> &(dyn Send + Sync) = |cluster| cluster;
