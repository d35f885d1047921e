//! Reads the outcome of verifications from the store, and reports the state of the backup to the
//! members, where `etcdctl doctor` finds it. Neither affects the backup if it fails.
//!
//! A member keeps a report in memory, so it changes no key and adds nothing to the Raft log.
//! With several endpoints, each is also probed, for the [sightings](super::sightings).

use std::convert::Infallible;
use std::time::Duration;

use api::http::ClientEndpoint;
use client::Client;
use futures_util::future::{join, join_all};
use http::StatusCode;
use platform::Throttle;
use tokio::time::{Instant, sleep};
use tracing::{debug, warn};

use super::members::Probe;
use super::sightings::Sightings;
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

pub(super) async fn run(
    store: &Store,
    options: &FollowOptions,
    status: &Status,
    sightings: &Sightings,
) -> Infallible {
    let interval = options.flush_interval.clamp(INTERVAL_MIN, INTERVAL_MAX);
    let reporter = Reporter { store, status, sightings, probes: options.endpoints.len() > 1 };
    let reports = options.endpoints.iter().map(|endpoint| reporter.run(endpoint, interval));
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

#[derive(Clone, Copy)]
struct Reporter<'a> {
    store: &'a Store,
    status: &'a Status,
    sightings: &'a Sightings,
    /// A single endpoint needs no further probes, since the sessions see it.
    probes: bool,
}

impl Reporter<'_> {
    async fn run(self, endpoint: &Endpoint, interval: Duration) {
        let mut next_report_at = Instant::now();
        // The client keeps the token between reports.
        let mut client = None;
        loop {
            sleep(interval).await;
            let is_due = next_report_at <= Instant::now();
            match Box::pin(self.visit(endpoint, &mut client, is_due)).await {
                Ok(Some(code)) if code == StatusCode::NOT_FOUND => {
                    next_report_at = Instant::now() + SLOWDOWN * interval;
                }
                Ok(_) => {}
                Err(error) => debug!(%error, endpoint = endpoint.name, "cannot report to a member"),
            }
        }
    }

    /// Returns the HTTP status, or `None` if no report was sent.
    async fn visit(
        self,
        Endpoint { name, client: config }: &Endpoint,
        client: &mut Option<Client>,
        is_report_due: bool,
    ) -> Result<Option<u16>> {
        let client = match client {
            Some(client) => client,
            None => client.insert(Client::connect(config.clone()).await?),
        };
        if self.probes
            && let Ok(probe) = Box::pin(Probe::send(client)).await
        {
            self.sightings.record(name, client, probe).await?;
        }
        let report = self.status.report(self.store.name(), self.sightings.cluster_at(name));
        let Some(report) = report.filter(|_| is_report_due) else { return Ok(None) };
        let body = serde_json::to_string(&report).expect("a report has no maps");
        Ok(Some(client.http(name, ClientEndpoint::Backup.path(), Some(&body)).await?.status))
    }
}
