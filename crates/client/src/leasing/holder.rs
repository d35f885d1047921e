//! The holder's side of the protocol: a session, its cache, and the task that releases its leases.
//!
//! The task watches the whole prefix, and releases each marked lease key of its session, whether
//! the cache knows it or not. So a lease that is taken after its read has failed blocks no writer.
//! If events are lost, the task revokes the session, and starts again with an empty cache.

use std::sync::Arc;
use std::time::Duration;

use api::etcdserverpb::RangeRequest;
use api::mvccpb::KeyValue;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::debug;

use super::cache::{Cache, WRITE_BACKOFF, apply_options};
use super::protocol::{self, LeaseKeys, REVOKE};
use crate::client::Client;
use crate::concurrency::Session;
use crate::error::{Error, Result};
use crate::op::{GetResponse, OpResponse, Txn};
use crate::watch::{Watch, Watcher};

/// The backoff before a failed request is retried.
pub(super) const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// The maximum backoff between attempts to open a session, which a cluster may reject for good.
const OPEN_BACKOFF_MAX: Duration = Duration::from_secs(5);

/// What the task is doing.
#[derive(Debug)]
pub(super) enum Phase {
    /// It is making its first attempt to open a session.
    Starting,
    Caching(Arc<Holder>),
    NoSession,
    /// It has ended, and revoked the last session with this result.
    Closed(Result<()>),
}

/// A session and its cache. A late response can only change the cache of its own session.
#[derive(Debug)]
pub(super) struct Holder {
    session: Session,
    lease_keys: LeaseKeys,
    cache: Cache,
}

/// Keeps a session open until `closed` is set or its sender is dropped.
pub(super) async fn run(
    client: Client,
    lease_keys: LeaseKeys,
    phase: watch::Sender<Phase>,
    mut closed: watch::Receiver<bool>,
) {
    let mut until_closed = async move || drop(closed.wait_for(|is_closed| *is_closed).await);
    let mut backoff = Duration::ZERO;
    let result = loop {
        let opening = async {
            sleep(backoff).await;
            Holder::open(&client, &lease_keys).await
        };
        let opened = tokio::select! {
            biased;
            () = until_closed() => break Ok(()),
            opened = opening => opened,
        };
        match opened {
            Ok((holder, watcher)) => {
                phase.send_replace(Phase::Caching(Arc::clone(&holder)));
                let is_closed = tokio::select! {
                    () = until_closed() => true,
                    () = holder.session.done() => false,
                    error = holder.serve_writers(watcher) => {
                        debug!(%error, "lost the watcher of the leases on keys");
                        false
                    }
                };
                phase.send_replace(Phase::NoSession);
                let revoked = holder.revoke_session().await;
                if is_closed {
                    break revoked;
                }
                backoff = RETRY_BACKOFF;
            }
            Err(error) => {
                debug!(%error, "no session for leases on keys");
                phase.send_replace(Phase::NoSession);
                backoff = (backoff * 2).clamp(RETRY_BACKOFF, OPEN_BACKOFF_MAX);
            }
        }
    };
    phase.send_replace(Phase::Closed(result));
}

/// Watches lease keys. A member that is cut off ends the watch, since it would withhold the events.
pub(super) fn watch_leases(client: &Client, key: impl Into<Vec<u8>>) -> Watch {
    client.with_require_leader().watch(key)
}

/// Whether a watch that has failed with this error may be started again.
pub(super) fn may_resume(error: &Error) -> bool {
    error.is_transient() || matches!(error, Error::DeadlineExceeded { .. })
}

impl Holder {
    /// Returns a new session, and a watcher that is older than all its leases.
    async fn open(client: &Client, lease_keys: &LeaseKeys) -> Result<(Arc<Self>, Watcher)> {
        let watcher = watch_leases(client, lease_keys.prefix()).prefix().created_notify().await?;
        let session = client.session().await?;
        let holder = Self { session, lease_keys: lease_keys.clone(), cache: Cache::default() };
        Ok((Arc::new(holder), watcher))
    }

    pub(super) fn cache(&self) -> &Cache {
        &self.cache
    }

    /// Serves a read from the cache.
    pub(super) fn get(&self, request: &RangeRequest) -> Option<GetResponse> {
        // The session is checked last, so that it was alive when the value was found.
        self.cache.get(request).filter(|_| !self.session.is_done())
    }

    /// Reads a key, and tries to take a lease on it. Returns `None` if it has sent no request.
    pub(super) async fn acquire(&self, request: &RangeRequest) -> Result<Option<GetResponse>> {
        if self.session.is_done() {
            return Ok(None);
        }
        let Some(acquisition) = self.cache.begin_acquisition(&request.key) else { return Ok(None) };
        let session = self.session.lease();
        let txn = self.lease_keys.acquire(&request.key, acquisition.lease_revision(), session);
        let txn = Txn { request: txn.request, client: self.session.client().clone() };
        let response = txn.await.inspect_err(|error| {
            if error.is(api::Error::LeaseNotFound) {
                self.session.orphan();
            }
        })?;
        let mut ops = response.responses.into_iter();
        let mut next_read =
            || GetResponse::try_from(OpResponse::try_from(ops.next().unwrap_or_default())?);
        let complete = GetResponse { header: response.header, ..next_read()? };
        let filtered = apply_options(&complete, request);
        if response.succeeded {
            acquisition.succeed(response.header.unwrap_or_default().revision, complete);
        } else {
            // An earlier attempt may have taken the lease, although it got no response.
            let is_own = |lease: &KeyValue| lease.lease == session && lease.value.is_empty();
            let own = next_read()?.kvs.into_iter().find(is_own);
            acquisition.fail(own.map_or(0, |lease| lease.mod_revision));
        }
        Ok(Some(filtered))
    }

    /// Releases the leases that writers ask for. Returns when it can no longer see all requests.
    async fn serve_writers(self: &Arc<Self>, watcher: Watcher) -> Error {
        let mut releases = JoinSet::new();
        let mut revision = 0;
        let mut watcher = Ok(watcher);
        loop {
            let error = match watcher {
                Ok(watcher) => self.follow(watcher, &mut revision, &mut releases).await,
                Err(error) => error,
            };
            if revision == 0 || !may_resume(&error) {
                return error;
            }
            sleep(RETRY_BACKOFF).await;
            let watch = watch_leases(self.session.client(), self.lease_keys.prefix()).prefix();
            watcher = watch.start_revision(revision.saturating_add(1)).await;
        }
    }

    /// Handles the events of one watcher, and keeps the `revision` up to which it has done so.
    async fn follow(
        self: &Arc<Self>,
        mut watcher: Watcher,
        revision: &mut i64,
        releases: &mut JoinSet<()>,
    ) -> Error {
        loop {
            let response = tokio::select! {
                response = watcher.next() => response,
                Some(_) = releases.join_next() => continue,
            };
            let response = match response {
                Some(Ok(response)) => response,
                Some(Err(error)) => return error,
                None => return Error::stopped(),
            };
            if response.created {
                *revision = response.header.revision;
            }
            for lease in response.events.into_iter().filter_map(|event| event.kv) {
                *revision = lease.mod_revision;
                let Some(key) = self.lease_keys.leased_key(&lease.key) else { continue };
                // The event of a deletion has no lease.
                if lease.lease != self.session.lease() {
                    self.cache.on_lost(key, lease.mod_revision);
                } else if lease.value == REVOKE
                    && self.cache.begin_yield(key, lease.create_revision)
                {
                    releases.spawn(Arc::clone(self).release(key.to_vec(), lease));
                }
            }
        }
    }

    /// Deletes a marked lease key, and gives the writer time before the next lease is taken.
    async fn release(self: Arc<Self>, key: Vec<u8>, lease: KeyValue) {
        let client = self.session.client();
        while let Err(error) = client.txn_idempotent(protocol::release(&lease)).await {
            debug!(%error, "failed to release the lease on a key");
            sleep(RETRY_BACKOFF).await;
        }
        sleep(WRITE_BACKOFF).await;
        self.cache.end_yield(&key, lease.create_revision);
    }

    /// Ends the cache, and deletes all its lease keys. Writers wait for them until this succeeds,
    /// or the session has expired.
    async fn revoke_session(&self) -> Result<()> {
        self.session.orphan();
        let attempts = async {
            loop {
                match self.session.client().lease_revoke(self.session.lease()).await {
                    Err(error) if is_access_denied(&error) => return Err(error),
                    Err(error) if !error.is(api::Error::LeaseNotFound) => {
                        debug!(%error, "failed to release the leases on keys");
                        sleep(RETRY_BACKOFF).await;
                    }
                    _ => return Ok(()),
                }
            }
        };
        let result = timeout(self.session.ttl(), attempts).await;
        result.unwrap_or_else(|_| Err(Error::timed_out(None, true)))
    }
}

/// Whether the cluster denies this client access, so that a retry is pointless.
fn is_access_denied(error: &Error) -> bool {
    use api::Error as E;
    [E::UserEmpty, E::PermissionDenied, E::InvalidAuthToken, E::AuthFailed]
        .into_iter()
        .any(|denial| error.is(denial))
}
