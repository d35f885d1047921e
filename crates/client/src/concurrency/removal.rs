//! Deletes the key of a lock or a candidate that was given up. As long as that key exists, it
//! blocks other clients, so no error ends the attempts while its lease is kept alive.

use std::sync::Arc;

use bytes::Bytes;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tracing::{debug, warn};

use super::attempt::SessionKeys;
use super::key::{first_kv, full_key, retry_always, retry_transient};
use crate::call::Progress;
use crate::client::Client;
use crate::error::{Error, Result};
use crate::hedge::hedged;
use crate::op::{Compare, Comparison, Delete, Get, Txn, TxnResponse};

/// The deletion of a session's key.
#[derive(Debug)]
pub(super) struct Removal {
    pub(super) client: Client,
    /// The key without the prefix of the namespace.
    pub(super) key: Bytes,
    /// The revision at which the key was created; 0 means any revision.
    pub(super) create_revision: i64,
    pub(super) progress: Arc<Progress>,
}

impl Removal {
    /// Starts a task that tries until the key is gone, or `lease_is_abandoned` completes. The
    /// receiver gets the response, or the first error that is not temporary.
    ///
    /// Until then, all operations of the client on the key wait. After that error, only new
    /// attempts do, since a deletion could take the key from under them.
    pub(super) fn start(
        self,
        runtime: &Handle,
        keys: &Arc<SessionKeys>,
        lease_is_abandoned: impl Future<Output = ()> + Send + 'static,
    ) -> oneshot::Receiver<Result<TxnResponse>> {
        let full_key = full_key(&self.client, &self.key);
        let blocks_operations = self.client.pending_changes().mark(full_key.clone());
        let blocks_attempts = keys.removals().mark(full_key);
        let keys = Arc::clone(keys);
        let (sender, receiver) = oneshot::channel();
        let removed = async move {
            let result = self.remove().await;
            let refusal = result.as_ref().err().cloned();
            drop(blocks_operations);
            // The caller may have stopped waiting.
            let _ = sender.send(result);
            if let Some(error) = refusal {
                warn!(key = ?self.key, %error, "failed to delete a session's key; trying again");
                retry_always(|| self.remove()).await;
            }
        };
        runtime.spawn(async move {
            tokio::select! {
                () = removed => {}
                () = lease_is_abandoned => debug!("a session's key remains until its lease ends"),
            }
            drop(blocks_attempts);
            drop(keys);
        });
        receiver
    }

    async fn remove(&self) -> Result<TxnResponse> {
        let key = &self.key;
        let mut create_revision = self.create_revision;
        if create_revision == 0 {
            // The condition never holds. But since the transaction contains a deletion, it goes
            // through the Raft log, and so comes after the creation of the key if that is still
            // being processed.
            let never = Compare::version(key.clone(), Comparison::Equal, -1);
            let read = Txn::new().when(never).then(Delete::new(key.clone()));
            let response = self.send(read.otherwise(Get::new(key.clone()))).await?;
            match first_kv(&response, 0) {
                Some(kv) => create_revision = kv.create_revision,
                None => return Ok(response),
            }
        }
        let is_same_key = Compare::create_revision(key.clone(), Comparison::Equal, create_revision);
        self.send(Txn::new().when(is_same_key).then(Delete::new(key.clone()))).await
    }

    /// The requests are hedged: one that arrives late finds no key of its revision.
    async fn send(&self, txn: Txn) -> Result<TxnResponse> {
        let client = self.client.without_timeout();
        let attempt = || async {
            let start = || client.txn_idempotent(txn.clone());
            let has_other_endpoints = client.caller().balancer.len() > 1;
            let result = if has_other_endpoints { hedged(start).await } else { start().await };
            result.inspect_err(|error: &Error| self.progress.on_failure(error))
        };
        retry_transient(&client, attempt).await
    }
}
