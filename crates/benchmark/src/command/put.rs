//! The commands `put` and `txn-put`.

use std::fmt::Write as _;
use std::time::{Duration, Instant};

use client::{Client, Put};
use tokio::time::sleep;

use crate::keys;
use crate::load::run_load;
use crate::session::{Failure, Session, print};

/// Timeout of a compaction.
const COMPACT_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) async fn put(session: &Session) -> Result<(), Failure> {
    let key_space = session.positive("key-space-size")?;
    let key_size = session.size("key-size")?;
    let value = session.size("val-size")?;
    let value = keys::random(value);
    let is_sequential = session.input.bool("sequential-keys");
    let workload = session.workload("total", "rate")?;
    let clients = session.clients().await?;
    let compaction_loop = compact_periodically(session, clients.first())?;
    let load =
        run_load(&clients, workload, session.per_second_stats(), move |client: Client, number| {
            let key = keys::key(keys::pick(number, key_space, is_sequential), key_size);
            let put = client.put(key, value.clone());
            async move { put.await.map(drop) }
        });
    let report = tokio::select! {
        report = load => report?,
        Err(error) = compaction_loop => return Err(error),
    };
    session.report("", "put", &report);
    if session.input.bool("check-hashkv") {
        hash_kv(session, clients.first()).await?;
    }
    Ok(())
}

/// Compacts periodically, if the flags enable it. The future completes only with an error.
fn compact_periodically(
    session: &Session,
    client: Option<&Client>,
) -> Result<impl Future<Output = Result<(), Failure>> + use<>, Failure> {
    let interval = session.input.duration("compact-interval");
    let delta = session.number("compact-index-delta")?;
    let client = client.map(|client| client.with_timeout(COMPACT_TIMEOUT));
    Ok(async move {
        let client = match client {
            Some(client) if !interval.is_zero() => client,
            _ => return std::future::pending().await,
        };
        loop {
            sleep(interval).await;
            let response = client.get("foo").await?;
            let revision = response.header.map_or(0, |header| header.revision);
            let revision = revision.saturating_sub_unsigned(delta).max(0);
            match client.compact(revision, false).await {
                // The server also returns an error if there is nothing new to compact.
                Ok(_) | Err(client::Error::Etcd(_)) => {}
                Err(error) => return Err(Failure::from(error)),
            }
        }
    })
}

async fn hash_kv(session: &Session, client: Option<&Client>) -> Result<(), Failure> {
    let endpoint = session.input.list("endpoints").first().cloned().unwrap_or_default();
    let endpoint = endpoint.trim();
    let Some(client) = client else { return Ok(()) };
    let started_at = Instant::now();
    let hash = client.hash_kv(endpoint, 0).await;
    let hash =
        hash.map_err(|e| format!("Failed to get the hashkv of endpoint {endpoint} ({e})"))?;
    let elapsed = started_at.elapsed();
    let status = client.status(endpoint).await;
    let status =
        status.map_err(|e| format!("Failed to get the status of endpoint {endpoint} ({e})"))?;
    let mut text = "HashKV Summary:\n".to_owned();
    let _ = writeln!(text, "\tHashKV: {}", hash.hash);
    let _ = writeln!(text, "\tEndpoint: {endpoint}");
    let _ = writeln!(text, "\tTime taken to get hashkv: {}", gotext::std_duration(elapsed));
    let _ = writeln!(text, "\tDB size: {}", gotext::size(status.db_size.cast_unsigned()));
    print(&text);
    Ok(())
}

pub(crate) async fn txn_put(session: &Session) -> Result<(), Failure> {
    let key_space = session.positive("key-space-size")?;
    let key_size = session.size("key-size")?;
    let value = session.size("val-size")?;
    let value = keys::random(value);
    let ops_per_txn = session.number("txn-ops")?;
    if ops_per_txn > key_space {
        return Err(Failure::from(format!(
            "expected --txn-ops no larger than --key-space-size, got txn-ops({ops_per_txn}) key-space-size({key_space})"
        )));
    }
    let workload = session.workload("total", "rate")?;
    let clients = session.clients().await?;
    let report =
        run_load(&clients, workload, session.per_second_stats(), move |client: Client, number| {
            let puts = (0..ops_per_txn).map(|n| {
                let key = keys::key((number * ops_per_txn + n) % key_space, key_size);
                Put::new(key, value.clone())
            });
            let txn = puts.fold(client.txn(), |txn, put| txn.then(put));
            async move { txn.await.map(drop) }
        });
    session.report("", "txn-put", &report.await?);
    Ok(())
}
