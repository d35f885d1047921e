//! Runs the checks of `etcdctl doctor`: all of them on request, and most of them continuously. The
//! web UI has no judgement of health of its own.

use std::time::Duration;

use client::Client;
use doctor::{Check, Report};
use jiff::Timestamp;
use serde_json::{Value, json};
use tokio::sync::{Semaphore, watch};

use super::OverviewReceiver;
use crate::error::{Code, Result};
use crate::store::Store;

/// The pause between two background examinations.
const PAUSE: Duration = Duration::from_secs(2);
/// The checks that run only on request. They make each member read its database or its TLS files,
/// may append to the Raft log, or leave an aborted handshake in the members' logs. The backup is
/// no part of the cluster's health.
const ON_REQUEST: [Check; 8] = [
    Check::Hashes,
    Check::Versions,
    Check::Backup,
    Check::Protection,
    Check::Settings,
    Check::Restart,
    Check::Certificates,
    Check::PeerCertificates,
];

#[derive(Debug)]
pub(crate) struct Doctor {
    anonymous: Option<Client>,
    overviews: OverviewReceiver,
    /// Has one permit, since a complete examination makes each member read its database.
    permits: Semaphore,
    /// The result of the last background examination; null until the first has ended.
    health: watch::Sender<Value>,
}

impl Doctor {
    pub(crate) fn new(anonymous: Option<Client>, overviews: OverviewReceiver) -> Self {
        let health = watch::Sender::new(Value::Null);
        Self { anonymous, overviews, permits: Semaphore::new(1), health }
    }

    pub(crate) fn health(&self) -> Value {
        self.health.borrow().clone()
    }

    /// Examines the cluster again and again, until the future is dropped.
    pub(crate) async fn monitor(&self, store: &Store) {
        loop {
            self.health.send_replace(self.examine(store, &ON_REQUEST).await);
            tokio::time::sleep(PAUSE).await;
        }
    }

    pub(crate) async fn examine_fully(&self, store: &Store) -> Result<Value> {
        let _permit = self.permits.try_acquire().map_err(|_| {
            Code::Busy.with_message("The cluster is being examined already. Try again in a moment.")
        })?;
        Ok(self.examine(store, &[]).await)
    }

    async fn examine(&self, store: &Store, skip: &[Check]) -> Value {
        let skip = skip.iter().copied().collect();
        let overview = self.overviews.borrow().clone();
        let size_histories = overview.map(|it| it.size_histories.clone()).unwrap_or_default();
        let options = doctor::Options {
            timeout: store.timeout,
            skip,
            size_histories,
            ..doctor::Options::default()
        };
        let report = Box::pin(self.report(store, &options)).await;
        let mut result = json!(report);
        result["verdict"] = json!(report.verdict());
        result["time"] = Timestamp::now().as_second().into();
        result
    }

    /// A client whose token has expired waits for a new login, which needs a quorum. All members
    /// would seem dead to it, so the doctor then continues without a login, as its command does.
    async fn report(&self, store: &Store, options: &doctor::Options) -> Report {
        let Some(anonymous) = &self.anonymous else {
            return doctor::examine(&store.client, options).await;
        };
        if is_logged_in(store).await {
            let report = doctor::examine(&store.client, options).await;
            if is_logged_in(store).await {
                return report;
            }
        }
        doctor::examine(anonymous, options).await
    }
}

async fn is_logged_in(store: &Store) -> bool {
    let query = |endpoint: String| async move { store.client.status(&endpoint).await };
    store.first_success(query).await.is_some()
}
