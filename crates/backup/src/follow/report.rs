//! Reads the outcome of verifications from the store, and reports the state of the backup to the
//! members, where `etcdctl doctor` finds it. Neither affects the backup if it fails.
//!
//! A member keeps a report in memory, so it changes no key and adds nothing to the Raft log.

use std::convert::Infallible;
use std::time::Duration;

use api::http::ClientEndpoint;
use client::Client;
use futures_util::future::{join, join_all};
use http::StatusCode;
use platform::Throttle;
use tokio::time::{Instant, sleep};
use tracing::{debug, warn};

use super::status::Status;
use super::{Endpoint, FollowOptions};
use crate::format::Owner;
use crate::name::OWNER;
use crate::{Result, Store, VerificationKind};

/// The bounds of the interval between reports, which is otherwise the flush interval.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
const INTERVAL_MAX: Duration = Duration::from_secs(10);
/// How many times longer the interval is for a bucket, which bills each read, and for a member of
/// etcd, which takes no reports.
const SLOWDOWN: u32 = 12;
const WARNING_INTERVAL: Duration = Duration::from_secs(3600);

pub(super) async fn run(store: &Store, options: &FollowOptions, status: &Status) -> Infallible {
    let interval = options.flush_interval.clamp(INTERVAL_MIN, INTERVAL_MAX);
    let reports = options.endpoints.iter().map(|member| report_to(member, store, status, interval));
    join(poll_verifications(store, status, interval), join_all(reports)).await.0
}

async fn poll_verifications(store: &Store, status: &Status, interval: Duration) -> Infallible {
    let mut throttle = Throttle::new(WARNING_INTERVAL);
    loop {
        if let Err(error) = Box::pin(read_verifications(store, status)).await
            && throttle.is_due(Instant::now())
        {
            warn!(%error, "cannot read when the backup was verified; the backup goes on");
        }
        sleep(if store.is_directory() { interval } else { SLOWDOWN * interval }).await;
    }
}

async fn read_verifications(store: &Store, status: &Status) -> Result {
    for kind in VerificationKind::ALL {
        status.record_verification(kind, kind.load(store).await?);
    }
    if !status.is_verified()
        && let Some(owner) = store.get_unless_lost::<Owner>(OWNER).await?
    {
        status.record_first_claim(owner.first_claimed_at);
    }
    Ok(())
}

async fn report_to(endpoint: &Endpoint, store: &Store, status: &Status, interval: Duration) {
    let mut client = None;
    loop {
        sleep(interval).await;
        match Box::pin(send(endpoint, &mut client, store, status)).await {
            Ok(Some(code)) if code == StatusCode::NOT_FOUND => sleep(SLOWDOWN * interval).await,
            Ok(_) => {}
            Err(error) => debug!(%error, endpoint = endpoint.name, "cannot report to a member"),
        }
    }
}

/// Returns the HTTP status, or `None` if there is nothing to report yet. `client` keeps the token
/// between reports.
async fn send(
    endpoint: &Endpoint,
    client: &mut Option<Client>,
    store: &Store,
    status: &Status,
) -> Result<Option<u16>> {
    let Some(report) = status.report(store.name()) else { return Ok(None) };
    let body = serde_json::to_string(&report).expect("a report has no maps");
    let client = match client {
        Some(client) => client,
        None => client.insert(Client::connect(endpoint.client.clone()).await?),
    };
    Ok(Some(client.http(&endpoint.name, ClientEndpoint::Backup.path(), Some(&body)).await?.status))
}
