//! Takes an item out of a queue, or puts it back, exactly once even if responses are lost.
//!
//! If a deletion gets no response and the item is gone, this consumer or another may have taken it.
//! So the same transaction creates a *receipt*, a key that no other transfer uses, for which a
//! retry can look. In the other direction, the transaction that puts an item back deletes a
//! receipt, so it takes effect only once. Receipts are outside the queue's prefix, where clientv3
//! ignores them.
//!
//! A consumer that may not write receipts, or finds no space for them, goes on without.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::atomic::{AtomicBool, Ordering};

use api::Code;
use bytes::Bytes;

use crate::client::Client;
use crate::concurrency::key::{RETRY_BACKOFF, first_kv, is_temporary, retry_always, unique_key};
use crate::error::{Error, Result};
use crate::op::{Compare, Comparison, Delete, Get, Put, Txn, TxnResponse};
use crate::watch::KeyValue;

/// Moves items between one queue and this process.
#[derive(Debug)]
pub(super) struct Transfers {
    client: Client,
    receipt_prefix: String,
    /// The user has no permission for receipts.
    is_denied: AtomicBool,
}

impl Transfers {
    pub(super) fn new(client: &Client, name: &str) -> Self {
        Self {
            client: client.without_timeout(),
            receipt_prefix: format!("__{name}/receipts"),
            is_denied: AtomicBool::new(false),
        }
    }

    /// Returns the name for a receipt, unless receipts are denied.
    fn new_receipt(&self) -> Option<Bytes> {
        // Consumers that compete for an item may read the same time from their clocks.
        let consumer = RandomState::new().hash_one(());
        let receipt = unique_key(&format!("{}/{consumer:x}", self.receipt_prefix));
        (!self.is_denied.load(Ordering::Relaxed)).then_some(receipt)
    }

    /// Takes an item. Returns false if it was changed or taken since it was read.
    pub(super) async fn take(&self, kv: &KeyValue) -> Result<bool> {
        let unchanged = Compare::mod_revision(kv.key.clone(), Comparison::Equal, kv.mod_revision);
        let delete = Txn::new().when(unchanged).then(Delete::new(kv.key.clone()));
        let Some(receipt) = self.new_receipt() else {
            return Ok(self.client.txn_once(delete).await?.succeeded);
        };
        let checked = delete.clone().otherwise(Get::new(receipt.clone()));
        let response = match self.send(&checked.clone().then(Put::new(receipt.clone(), ""))).await {
            Err(error) if error.is(api::Error::PermissionDenied) => {
                self.is_denied.store(true, Ordering::Relaxed);
                return Ok(self.client.txn_once(delete).await?.succeeded);
            }
            // The write that exceeds the quota fails, but takes effect.
            Err(error) if cannot_store(&error) => self.client.txn_once(checked).await?,
            response => response?,
        };
        let is_taken = response.succeeded || first_kv(&response, 0).is_some();
        if is_taken {
            // This fails only if the permission was revoked meanwhile.
            let _ = self.insist(&Txn::new().then(Delete::new(receipt))).await;
        }
        Ok(is_taken)
    }

    /// Puts an item back.
    ///
    /// # Errors
    /// If the cluster cannot store it.
    pub(super) async fn put_back(&self, item: Put) -> Result<()> {
        let Some((receipt, revision)) = self.create_receipt().await else {
            return self.insist(&Txn::new().then(item)).await.map(drop);
        };
        let is_unused = Compare::create_revision(receipt.clone(), Comparison::Equal, revision);
        let use_receipt = Txn::new().when(is_unused).then(Delete::new(receipt));
        match self.insist(&use_receipt.clone().then(item)).await {
            Err(error) if self.insist(&use_receipt).await?.succeeded => Err(error),
            // If the receipt is gone, one of the attempts has taken effect.
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Returns a new receipt and the revision of its creation, if the cluster stores it.
    async fn create_receipt(&self) -> Option<(Bytes, i64)> {
        let receipt = self.new_receipt()?;
        let create = Txn::new().then(Put::new(receipt.clone(), "")).then(Get::new(receipt.clone()));
        let response = self.insist(&create).await.ok()?;
        Some((receipt, first_kv(&response, 1)?.create_revision))
    }

    /// Sends a transaction until there is a response. It stops at a permanent error only if no
    /// attempt can have taken effect, or if the cluster cannot store what it writes.
    async fn send(&self, txn: &Txn) -> Result<TxnResponse> {
        let mut is_in_doubt = false;
        loop {
            let error = match self.client.txn_once(txn.clone()).await {
                Ok(response) => return Ok(response),
                Err(error) => error,
            };
            is_in_doubt |= error.may_have_taken_effect();
            if cannot_store(&error) || !(is_in_doubt || is_temporary(&self.client, &error)) {
                return Err(error);
            }
            tokio::time::sleep(RETRY_BACKOFF).await;
        }
    }

    /// Sends a transaction until there is a response, unless the cluster cannot store what it
    /// writes.
    async fn insist(&self, txn: &Txn) -> Result<TxnResponse> {
        let attempt = || async {
            match self.client.txn_once(txn.clone()).await {
                Err(error) if !cannot_store(&error) => Err(error),
                result => Ok(result),
            }
        };
        retry_always(attempt).await
    }
}

/// Whether the cluster rejects the keys of a write, although it may serve other requests.
fn cannot_store(error: &Error) -> bool {
    let is_full = error.code() == Code::ResourceExhausted && !error.is(api::Error::TooManyRequests);
    is_full || error.is(api::Error::PermissionDenied) || error.is(api::Error::LeaseNotFound)
}
