//! One call of `Lock` or `Campaign`, from its first write to its win or its cleanup.
//!
//! Calls with the same name and lease share one key, as in clientv3, and a client may retry at one
//! member while its first call still runs at another. Three rules keep a call that fails from
//! deleting a key with which another has won:
//!
//! - A cleanup deletes the key only if its last change is the write of the same call.
//! - A call wins only when the last change is its own. So it rewrites a key that it has not
//!   created, which disarms the cleanups of earlier calls.
//! - A write to a key that is already first in the queue is never undone, because an earlier call
//!   may have won with that key.
// DIFF(etcd): etcd's cleanup deletes the key of a retry that has won, and leaves a key whose
// creation has timed out.

use std::time::Duration;

use api::etcdserverpb as pb;
use api::mvccpb::KeyValue;
use apply::Outcome;
use bytes::Bytes;
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::{
    Client, NO_REVISION, Result, created_at, first_created, first_key_value, get, key_of,
    prefix_of, put_if, put_op, range_op, until_cancelled,
};
use crate::task::Cancelled;

/// The pause before a cleanup is repeated.
const CLEANUP_PAUSE: Duration = Duration::from_secs(1);

/// How long a write is still awaited after a later one was applied. It can be overtaken only if it
/// waits in a peer connection that has been replaced.
const OVERTAKEN_WRITE_TIMEOUT: Duration = Duration::from_secs(60);

/// The key with which a call has won.
#[derive(Debug)]
pub(in crate::service) struct Win {
    pub(in crate::service) key: Bytes,
    pub(in crate::service) lease: i64,
    pub(in crate::service) create_revision: i64,
    /// The header of the step that has created or found the key.
    pub(in crate::service) first_header: pb::ResponseHeader,
    /// The header of the step that has shown the win.
    pub(in crate::service) last_header: pb::ResponseHeader,
}

/// Waits until the key of `lease` is the oldest among the contenders for `name`. Returns `None` if
/// the key has lost its position: it is gone, or was created again. After an error, the call's
/// write is undone.
// DIFF(etcd): etcd's Campaign does not look at its own key again, and its Lock accepts one that was
// created again.
pub(in crate::service) async fn contend(
    client: Client,
    cancelled: Cancelled,
    name: &[u8],
    lease: i64,
    value: Bytes,
) -> Result<Option<Win>> {
    let lease = client.session(lease).await?;
    let prefix = prefix_of(name);
    let key = key_of(&prefix, lease);
    let put = pb::PutRequest { key, value, lease, ..Default::default() };
    let mut contender = Contender { client, cancelled, prefix, put, own_write: OwnWrite::None };
    let result = contender.run().await;
    if result.is_err() {
        contender.leave().await;
    }
    result
}

struct Contender {
    client: Client,
    cancelled: Cancelled,
    prefix: Bytes,
    /// The key of this call, with its value and lease.
    put: pb::PutRequest,
    own_write: OwnWrite,
}

/// The write that a cleanup must undo.
enum OwnWrite {
    None,
    /// It was applied at this revision.
    Applied(i64),
    /// It has failed, but may still be applied.
    InDoubt(oneshot::Receiver<Outcome>),
}

impl Contender {
    async fn run(&mut self) -> Result<Option<Win>> {
        let key = self.put.key.clone();
        let enqueue = pb::TxnRequest {
            compare: vec![created_at(&key, 0)],
            success: vec![put_op(self.put.clone()), range_op(first_created(&self.prefix))],
            failure: vec![range_op(get(&key))],
        };
        loop {
            let response = self.write(&enqueue).await?;
            let first_header = response.header.unwrap_or_default();
            let create_revision = if response.succeeded {
                first_header.revision
            } else {
                first_key_value(&response, 0).map_or(NO_REVISION, |kv| kv.create_revision)
            };
            let won = match first_key_value(&response, 1) {
                Some(oldest) if oldest.key == key => Some(first_header),
                _ => self.wait_for_turn(create_revision).await?,
            };
            self.check_client_waits().await?;
            if let Some(last_header) = won {
                let lease = self.put.lease;
                return Ok(Some(Win { key, lease, create_revision, first_header, last_header }));
            }
            // Until this call has written, the cleanup of an earlier one may delete the key.
            if !matches!(self.own_write, OwnWrite::None) {
                return Ok(None);
            }
        }
    }

    /// Waits for the keys that were created before this one. Returns the header of the step that
    /// shows the win, or `None` if the queue has changed under this call.
    async fn wait_for_turn(&mut self, create_revision: i64) -> Result<Option<pb::ResponseHeader>> {
        let is_same_key = created_at(&self.put.key, create_revision);
        loop {
            let search = self.client.predecessor(&self.prefix, create_revision);
            let found = until_cancelled(&mut self.cancelled, search).await?;
            let Some(predecessor) = found.kv else { break };
            if matches!(self.own_write, OwnWrite::None) {
                let is_waiting = created_at(&predecessor.key, predecessor.create_revision);
                let rewrite = put_if(vec![is_same_key.clone(), is_waiting], self.put.clone());
                if !self.write(&rewrite).await?.succeeded {
                    return Ok(None);
                }
            }
            let deletion = self.client.wait_delete(predecessor.key, found.header.revision);
            until_cancelled(&mut self.cancelled, deletion).await?;
        }
        let mut put = self.put.clone();
        if let OwnWrite::Applied(revision) = self.own_write {
            let found = self.client.range(&get(&put.key)).await?;
            match found.kv {
                Some(KeyValue { mod_revision, .. }) if mod_revision == revision => {
                    return Ok(Some(found.header));
                }
                Some(kv) if kv.create_revision == create_revision => {}
                _ => return Ok(None),
            }
            // A later call has written the key, and its value stays.
            put = pb::PutRequest { value: Bytes::new(), ignore_value: true, ..put };
        }
        self.check_client_waits().await?;
        let response = self.client.txn(&put_if(vec![is_same_key], put)).await?;
        Ok(response.succeeded.then(|| response.header.unwrap_or_default()))
    }

    async fn check_client_waits(&mut self) -> Result<()> {
        until_cancelled(&mut self.cancelled, async { Ok(()) }).await
    }

    /// Makes a transaction that writes the key if it succeeds, and records that for the cleanup.
    async fn write(&mut self, txn: &pb::TxnRequest) -> Result<pb::TxnResponse> {
        self.check_client_waits().await?;
        let (listener, late_result) = oneshot::channel();
        let result = self.client.txn_with_listener(txn, listener).await;
        self.own_write = match &result {
            Ok(response) if response.succeeded => {
                OwnWrite::Applied(response.header.unwrap_or_default().revision)
            }
            Ok(_) => OwnWrite::None,
            Err(_) => OwnWrite::InDoubt(late_result),
        };
        result
    }

    /// Undoes the write of this call, so that its key does not stay. What cannot be done at once
    /// goes on after the call has ended.
    async fn leave(self) {
        let client = self.client.for_cleanup();
        let key = self.put.key;
        match self.own_write {
            OwnWrite::None => {}
            OwnWrite::Applied(revision) => {
                if client.delete_unchanged(&key, revision).await.is_err() {
                    tokio::spawn(async move { clean_up(&client, &key, revision).await });
                }
            }
            OwnWrite::InDoubt(late_result) => {
                tokio::spawn(clean_up_late_write(client, key, late_result));
            }
        }
    }
}

/// Deletes the key if its last change has this revision. Repeats that until it has a result.
async fn clean_up(client: &Client, key: &Bytes, revision: i64) {
    while client.delete_unchanged(key, revision).await.is_err() {
        sleep(CLEANUP_PAUSE).await;
    }
}

/// Waits for the result of a write that has failed, and undoes it if it is applied after all.
async fn clean_up_late_write(client: Client, key: Bytes, late_result: oneshot::Receiver<Outcome>) {
    let is_lost = async {
        // This changes nothing, but follows the write through the Raft log.
        clean_up(&client, &key, NO_REVISION).await;
        sleep(OVERTAKEN_WRITE_TIMEOUT).await;
    };
    let outcome = tokio::select! {
        biased;
        outcome = late_result => outcome.ok(),
        () = is_lost => None,
    };
    if let Some(Outcome::Txn(txn)) = outcome
        && txn.succeeded
    {
        clean_up(&client, &key, txn.revision).await;
    }
}
