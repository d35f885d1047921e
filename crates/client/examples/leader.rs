//! Electing and observing a leader: `cargo run -p client --example leader [ENDPOINT,...]`.

#![expect(clippy::print_stdout, reason = "an example")]

use std::time::Duration;

use client::concurrency::Election;
use client::{Client, Compare, Comparison, Config, Put};

/// Becomes the leader, which an observer reports, writes what only the leader may write, and
/// resigns.
pub(crate) async fn example(client: &Client) -> client::Result<()> {
    let session = client.session().ttl(10).await?;
    let mut election = Election::new(&session, "reports/leader");
    let mut observer = election.observe();

    election.campaign("10.0.0.1:8080").await?;
    println!("leader: {}", observer.next().await?.value_lossy());

    // A leader that has lost its connection, and doesn't know yet that another one leads, must not
    // write.
    if let Some((key, revision)) = election.lead() {
        let leads = Compare::create_revision(key.clone(), Comparison::Equal, revision);
        let response = client.txn().when(leads).then(Put::new("reports/last", "today")).await?;
        println!("{}", if response.succeeded { "written" } else { "another one leads" });
    }

    election.proclaim("10.0.0.1:9090").await?;
    println!("leader: {}", observer.next().await?.value_lossy());
    election.resign().await?;
    session.close().await
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> client::Result<()> {
    let endpoints = std::env::args().nth(1).unwrap_or_else(|| "http://127.0.0.1:2379".to_owned());
    let config = Config::new(endpoints.split(',')).first_connection_timeout(Duration::from_secs(3));
    example(&Client::connect(config).await?).await
}
