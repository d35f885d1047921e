//! The keys with which the measurements fill a store, and the client that writes them.

use std::time::Duration;

use client::{Client, Config, Put};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::rounds::Result;

pub(crate) const KEY_PREFIX: &str = "/keys/";
pub(crate) const VALUE: [u8; 256] = [b'v'; 256];

/// The maximum number of operations that a transaction may have by default.
pub(crate) const TXN_PUTS: usize = 128;
/// The number of calls that are in flight at once while data is written.
pub(crate) const MAX_IN_FLIGHT: usize = 32;

/// A key of 32 bytes.
pub(crate) fn key(number: u64) -> String {
    format!("{KEY_PREFIX}{number:026}")
}

pub(crate) async fn connect(endpoint: &str) -> Result<Client> {
    let client = Client::connect(Config::new([endpoint])).await?;
    client.get("/").await?;
    Ok(client)
}

/// Writes keys, and waits until the member has had time to commit them to the backend.
pub(crate) async fn write(client: &Client, puts: impl Iterator<Item = Put>) -> Result {
    let mut puts = puts.peekable();
    let transactions = std::iter::from_fn(|| {
        puts.peek()?;
        Some(puts.by_ref().take(TXN_PUTS).fold(client.txn(), |txn, put| txn.then(put)))
    });
    call_all(MAX_IN_FLIGHT, transactions).await?;
    sleep(Duration::from_secs(1)).await;
    Ok(())
}

/// Makes all calls, with at most `max_in_flight` at a time.
pub(crate) async fn call_all<T: Send + 'static>(
    max_in_flight: usize,
    calls: impl Iterator<Item: IntoFuture<Output = client::Result<T>, IntoFuture: Send + 'static>>,
) -> Result {
    let mut running = JoinSet::new();
    for call in calls {
        if running.len() == max_in_flight {
            running.join_next().await.transpose()?.transpose()?;
        }
        running.spawn(call.into_future());
    }
    Ok(running.join_all().await.into_iter().try_for_each(|result| result.map(drop))?)
}
