//! Keys, conditions and leases: `cargo run -p client --example keys [ENDPOINT,...]`.

#![expect(clippy::print_stdout, reason = "an example")]

use std::time::Duration;

use client::{Client, Compare, Comparison, Config, Get, Put, SortOrder, SortTarget};

/// Reserves the first free seat.
pub(crate) async fn example(client: &Client) -> client::Result<()> {
    for seat in ["12A", "12B", "12C"] {
        client.put(format!("seats/{seat}"), "").await?;
    }

    let free = client.get("seats/").prefix().sort(SortTarget::Key, SortOrder::Ascend).await?;
    let Some(seat) = free.kvs.first() else { return Ok(()) };

    // The seat is reserved for a minute, and only if no other client was faster.
    let lease = client.lease_grant(60).await?;
    let unchanged = Compare::mod_revision(seat.key.clone(), Comparison::Equal, seat.mod_revision);
    let response = client
        .txn()
        .when(unchanged)
        .then(Put::new(seat.key.clone(), "Ada").lease(lease.id))
        .otherwise(Get::new(seat.key.clone()))
        .await?;
    println!("{} is {}", seat.key_lossy(), if response.succeeded { "taken" } else { "gone" });

    client.lease_revoke(lease.id).await?;
    let remaining = client.get("seats/").prefix().count_only().await?.count;
    println!("{remaining} seats without an owner");
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> client::Result<()> {
    let endpoints = std::env::args().nth(1).unwrap_or_else(|| "http://127.0.0.1:2379".to_owned());
    let config = Config::new(endpoints.split(',')).first_connection_timeout(Duration::from_secs(3));
    example(&Client::connect(config).await?).await
}
