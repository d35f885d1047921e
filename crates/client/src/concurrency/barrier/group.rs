//! Enters a double barrier, so that all participants agree on who belongs to a round.
//!
//! A round is complete as soon as the keys of all participants exist. A participant that gives up
//! either deletes its key before that, or learns that it was counted. A task does this work, since
//! it must go on when the caller's future is dropped.

use api::etcdserverpb::response_op::Response;
use api::mvccpb::event::EventType;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use crate::client::Client;
use crate::concurrency::Session;
use crate::concurrency::attempt::Attempt;
use crate::concurrency::key::{CreatedKey, first_kv, full_key, retry_transient, wait_event};
use crate::concurrency::key_set::KeySet;
use crate::error::{Error, Result};
use crate::op::{Compare, Comparison, Delete, Get, Put, Txn};
use crate::pending_changes::PendingKeyGuard;
use crate::{GetResponse, SortOrder, SortTarget};

/// The participants of a double barrier, as one session sees them.
#[derive(Clone, Debug)]
pub(super) struct Group {
    pub(super) session: Session,
    pub(super) key: String,
    pub(super) size: usize,
}

/// Returns the revision at which the round was reported complete, if the participant was counted.
pub(super) type EntryTask = JoinHandle<Option<i64>>;

/// A participant's key in a complete round. If this is dropped, the key is deleted.
struct Entered {
    attempt: Attempt,
    key: CreatedKey,
    ready_revision: i64,
}

/// The caller's end of an [`EntryTask`]. If it is dropped, the participant gives up.
pub(super) struct Entry {
    client: Client,
    waiters: KeySet,
    /// The guard makes the client's reads of the participants wait for the withdrawal.
    give_up: Option<oneshot::Sender<PendingKeyGuard>>,
    entered: oneshot::Receiver<Result<Entered>>,
}

impl Entry {
    /// Waits until all have entered. Returns the participant's key, and the revision at which the
    /// round was reported complete.
    pub(super) async fn wait(mut self) -> Result<(CreatedKey, i64)> {
        let entered = (&mut self.entered).await;
        self.give_up = None;
        let Entered { attempt, key, ready_revision } =
            entered.map_err(|_| Error::Unexpected("the task of a barrier has ended"))??;
        attempt.hold(key.create_revision);
        Ok((key, ready_revision))
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        let Some(give_up) = self.give_up.take() else { return };
        let waiters = full_key(&self.client, self.waiters.prefix().as_bytes());
        // The task may have ended.
        let _ = give_up.send(self.client.pending_changes().mark(waiters));
    }
}

impl Group {
    fn waiters_prefix(&self) -> String {
        format!("{}/waiters", self.key)
    }

    pub(super) fn ready_key(&self) -> String {
        format!("{}/ready", self.key)
    }

    fn waiters(&self) -> KeySet {
        KeySet::numbered(&self.waiters_prefix())
    }

    /// Returns the participants that are inside, in the order in which they entered.
    pub(super) async fn participants(&self) -> Result<GetResponse> {
        let waiters = self.waiters();
        let get = self.session.client().get(waiters.prefix()).prefix();
        let mut response = get.sort(SortTarget::Create, SortOrder::Ascend).await?;
        response.kvs.retain(|kv| waiters.contains(&kv.key));
        Ok(response)
    }

    /// Begins to enter.
    pub(super) fn start_entry(&self) -> (Entry, EntryTask) {
        let (give_up, gave_up) = oneshot::channel();
        let (sender, entered) = oneshot::channel();
        let client = self.session.client().clone();
        let entry = Entry { client, waiters: self.waiters(), give_up: Some(give_up), entered };
        (entry, tokio::spawn(self.clone().enter(gave_up, sender)))
    }

    async fn enter(
        self,
        mut gave_up: oneshot::Receiver<PendingKeyGuard>,
        caller: oneshot::Sender<Result<Entered>>,
    ) -> Option<i64> {
        let result = match self.session.enqueue_unique_key(&self.waiters_prefix()).await {
            Ok((attempt, create_revision)) => {
                let key = CreatedKey { key: attempt.key().clone(), create_revision };
                let ready = tokio::select! {
                    biased;
                    _pending = &mut gave_up => {
                        let counted = self.session.while_alive(self.withdraw(&key)).await;
                        drop(attempt);
                        return counted.ok().flatten();
                    }
                    ready = self.session.while_alive(self.wait_for_all(&key)) => ready,
                };
                match ready {
                    Ok(ready_revision) => Ok(Entered { attempt, key, ready_revision }),
                    Err(Error::TooManyClients) => {
                        attempt.leave().await;
                        Err(Error::TooManyClients)
                    }
                    Err(error) => Err(error),
                }
            }
            Err(error) => Err(error),
        };
        let ready_revision = result.as_ref().ok().map(|entered| entered.ready_revision);
        // The caller may have stopped waiting.
        let _ = caller.send(result);
        ready_revision
    }

    /// Waits until the round is reported complete, and returns the revision of that.
    async fn wait_for_all(&self, own: &CreatedKey) -> Result<i64> {
        let participants = retry_transient(self.session.client(), || self.participants()).await?;
        match participants.kvs.get(self.size.saturating_sub(1)) {
            Some(last) if own.create_revision > last.create_revision => Err(Error::TooManyClients),
            Some(last) if own.create_revision == last.create_revision => {
                self.report_ready(own).await
            }
            _ => self.wait_ready(own.create_revision).await,
        }
    }

    /// Deletes the key while the round is incomplete. If it is too late for that, returns the
    /// revision at which the round was reported complete.
    async fn withdraw(&self, own: &CreatedKey) -> Result<Option<i64>> {
        let client = self.session.client();
        let waiters = self.waiters();
        // Unlike `participants`, these transactions do not wait for the withdrawal itself.
        let send = |txn: Txn| retry_transient(client, move || client.txn_idempotent(txn.clone()));
        loop {
            let list = Get::new(waiters.prefix()).prefix();
            let state = send(Txn::new().then(Get::new(self.ready_key())).then(list)).await?;
            let listed = state.responses.get(1).and_then(|listed| listed.response.as_ref());
            let Some(Response::ResponseRange(listed)) = listed else {
                return Err(Error::Unexpected("the response lacks the keys of a barrier"));
            };
            let inside = listed.kvs.iter().filter(|kv| waiters.contains(&kv.key));
            let older = inside.clone().filter(|kv| kv.create_revision < own.create_revision);
            if older.count() >= self.size || !inside.clone().any(|kv| kv.key == own.key) {
                return Ok(None);
            }
            let reported_at = first_kv(&state, 0).map_or(0, |kv| kv.mod_revision);
            if reported_at > own.create_revision {
                return Ok(Some(reported_at));
            }
            if inside.count() >= self.size {
                return self.report_ready(own).await.map(Some);
            }
            let since = state.header().revision.saturating_add(1);
            let delete = Txn::new()
                .when(Compare::create_revision(waiters.prefix(), Comparison::Less, since).prefix())
                .when(Compare::mod_revision(self.ready_key(), Comparison::Less, since))
                .then(Delete::new(own.key.clone()));
            if send(delete).await?.succeeded {
                return Ok(None);
            }
        }
    }

    /// Reports that all are inside, and returns the revision of the first such report. The
    /// conditions keep a late request from letting the next round in.
    async fn report_ready(&self, CreatedKey { key, create_revision }: &CreatedKey) -> Result<i64> {
        let client = self.session.client();
        let report = Txn::new()
            .when(Compare::create_revision(key.clone(), Comparison::Equal, *create_revision))
            .when(Compare::mod_revision(self.ready_key(), Comparison::Less, *create_revision))
            .then(Put::new(self.ready_key(), ""))
            .otherwise(Get::new(self.ready_key()));
        let response = retry_transient(client, || client.txn_idempotent(report.clone())).await?;
        if response.succeeded {
            return Ok(response.header().revision);
        }
        let reported_at = first_kv(&response, 0).map(|kv| kv.mod_revision);
        reported_at.filter(|revision| revision > create_revision).ok_or(Error::SessionExpired)
    }

    /// Waits until a participant has reported that all are inside, and returns the revision of
    /// that. It comes after `entered_at`.
    async fn wait_ready(&self, entered_at: i64) -> Result<i64> {
        let client = self.session.client();
        let mut start_revision = entered_at;
        loop {
            let ready = || {
                let watch = client.watch(self.ready_key()).start_revision(start_revision);
                wait_event(watch, EventType::Put, |_| true)
            };
            if let Some(kv) = retry_transient(client, ready).await? {
                return Ok(kv.mod_revision);
            }
            let response = retry_transient(client, || client.get(self.ready_key())).await?;
            if let Some(kv) = response.kvs.first().filter(|kv| kv.mod_revision >= entered_at) {
                return Ok(kv.mod_revision);
            }
            start_revision = response.header().revision.saturating_add(1);
        }
    }
}
