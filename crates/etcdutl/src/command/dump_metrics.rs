//! The command `dump-metrics`, which prints what `etcd-dump-metrics` prints: all metrics, without
//! their values.
//!
//! DIFF(etcd): the upstream tool also writes and deletes a key on the member at `--addr`, and has
//! no flags for TLS.

mod catalog;
mod fetch;
#[cfg(unix)]
mod release;
#[cfg(unix)]
mod temp_cluster;

use std::path::Path;

use cobra::Input;

use super::{Out, path_flag};
use crate::failure::{Failure, Result};
use crate::progress;

pub(crate) fn run(input: &Input, out: Out<'_>) -> Result {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let exposition = progress::step("fetching the metrics", || runtime.block_on(scrape(input)))?;
    catalog::write(&exposition, out)
}

async fn scrape(input: &Input) -> Result<String> {
    let url = input.text("addr");
    let version = input.text("download-ver");
    if url.is_empty() {
        return scrape_temp_cluster(&version, input.bool("debug")).await;
    }
    if !version.is_empty() {
        return Err(Failure::new("specify either 'addr' or 'download-ver'"));
    }
    let mut tls = tls::Options::default();
    let file = |flag| path_flag(input, flag).map(Path::to_owned);
    tls.trusted_ca = file("cacert");
    tls.cert = file("cert");
    tls.key = file("key");
    fetch::from_url(&url, &tls.into()).await.map_err(|failure| {
        failure
            .map_message(|message| format!("failed to fetch metrics from {url}: {message}"))
            .with_advice(
                "--addr takes the URL of a running member, such as http://localhost:2379/metrics.",
            )
    })
}

#[cfg(unix)]
async fn scrape_temp_cluster(version: &str, shows_log: bool) -> Result<String> {
    let mut cluster = temp_cluster::TempCluster::new()?;
    let server = match version {
        "" => release::installed(),
        version => release::download(version, cluster.dir())?,
    };
    cluster.start(&server, shows_log)?;
    cluster.scrape().await
}

/// DIFF(etcd): etcd has a server for Windows, too.
#[cfg(not(unix))]
fn scrape_temp_cluster(_: &str, _: bool) -> std::future::Ready<Result<String>> {
    let failure =
        Failure::new("a temporary cluster needs the server, which does not run on this system");
    std::future::ready(Err(failure.with_advice("Name a running member with --addr.")))
}
