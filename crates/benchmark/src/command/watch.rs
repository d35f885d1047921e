//! The command `watch`: many watchers on a few keys, and puts to these keys.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use client::{Client, Watcher};
use stdio::bar::Progress;
use tokio::task::JoinSet;

use crate::keys;
use crate::load::{Pacer, ShardedRecorder, join_all};
use crate::report::Stopwatch;
use crate::session::{Failure, Session};

/// A watcher, and the index of its key.
type KeyWatcher = (Watcher, usize);

pub(crate) async fn watch(session: &Session) -> Result<(), Failure> {
    let key_space = session.positive("key-space-size")?;
    let size = session.size("key-size")?;
    let is_sequential = session.input.bool("sequential-keys");
    let watched_keys: Vec<Vec<u8>> = (0..session.positive("watched-key-total")?)
        .map(|number| keys::key(keys::pick(number, key_space, is_sequential), size))
        .collect();
    let watched_keys = Arc::new(watched_keys);
    let clients = session.clients().await?;
    let watchers = create_watchers(session, &clients, &watched_keys).await?;
    measure_events(session, &clients, &watched_keys, watchers).await
}

/// Creates all watchers. Those of one stream are created one after the other.
async fn create_watchers(
    session: &Session,
    clients: &[Client],
    watched_keys: &Arc<Vec<Vec<u8>>>,
) -> Result<Vec<KeyWatcher>, Failure> {
    let streams = session.number("streams")?;
    let per_stream = session.number("watch-per-stream")?;
    let recorder = ShardedRecorder::new(session.per_second_stats());
    let progress = Progress::new(streams * per_stream);
    let stopwatch = Stopwatch::start();
    let mut tasks = JoinSet::new();
    for stream in 0..streams as usize {
        let client = clients[stream % clients.len()].with_watch_stream();
        let watched_keys = Arc::clone(watched_keys);
        let recorder = recorder.clone();
        let progress = progress.clone();
        tasks.spawn(async move {
            let mut watchers = Vec::new();
            for number in 0..per_stream as usize {
                let key_index = (stream * per_stream as usize + number) % watched_keys.len();
                let started_at = Instant::now();
                let watcher = client.watch(watched_keys[key_index].clone()).await?;
                recorder.with(stream, |recorder| recorder.add(started_at.elapsed()));
                watchers.push((watcher, key_index));
                progress.add(1);
            }
            Ok::<_, client::Error>(watchers)
        });
    }
    let watchers_by_stream = progress.until(join_all(tasks)).await?;
    let report = stopwatch.stop(recorder.collect(session.per_second_stats()));
    session.report("Watch creation summary:\n", "watch-create", &report);
    Ok(watchers_by_stream.into_iter().flatten().collect())
}

/// Puts to the keys until every watcher has received all events of its key.
async fn measure_events(
    session: &Session,
    clients: &[Client],
    watched_keys: &Arc<Vec<Vec<u8>>>,
    watchers: Vec<KeyWatcher>,
) -> Result<(), Failure> {
    let total = session.number("put-total")?;
    let rate = session.number("put-rate")?;
    // Watched keys may be equal, so a watcher also receives the puts to other entries with the same
    // key.
    let puts_to = |key_index: usize| {
        let duplicates =
            (0..watched_keys.len()).filter(|other| watched_keys[*other] == watched_keys[key_index]);
        duplicates
            .map(|other| {
                (total + watched_keys.len() as u64 - 1 - other as u64) / watched_keys.len() as u64
            })
            .sum::<u64>()
    };
    let expected_events: Vec<u64> = (0..watched_keys.len()).map(puts_to).collect();
    let recorder = ShardedRecorder::new(session.per_second_stats());
    let progress =
        Progress::new(watchers.iter().map(|(_, key_index)| expected_events[*key_index]).sum());
    let stopwatch = Stopwatch::start();
    let mut tasks = JoinSet::new();
    for (number, (mut watcher, key_index)) in watchers.into_iter().enumerate() {
        let recorder = recorder.clone();
        let progress = progress.clone();
        let mut remaining = expected_events[key_index];
        tasks.spawn(async move {
            while remaining > 0 {
                let Some(response) = watcher.next().await else { break };
                let started_at = Instant::now();
                let count = response?.events.len() as u64;
                recorder.with(number, |recorder| {
                    (0..count).for_each(|_| recorder.add(started_at.elapsed()))
                });
                remaining = remaining.saturating_sub(count);
                progress.add(count);
            }
            Ok::<_, client::Error>(())
        });
    }
    let next_request = Arc::new(AtomicU64::new(0));
    let pacer = Pacer::new(rate);
    for client in clients {
        let client = client.clone();
        let next_request = Arc::clone(&next_request);
        let watched_keys = Arc::clone(watched_keys);
        tasks.spawn(async move {
            loop {
                let number = next_request.fetch_add(1, Ordering::Relaxed);
                if number >= total {
                    return Ok(());
                }
                pacer.wait(number).await;
                let key_index = watched_keys[number as usize % watched_keys.len()].clone();
                client.put(key_index, "data").await?;
            }
        });
    }
    progress.until(join_all(tasks)).await?;
    let report = stopwatch.stop(recorder.collect(session.per_second_stats()));
    session.report("Watch events received summary:\n", "watch-events", &report);
    Ok(())
}
