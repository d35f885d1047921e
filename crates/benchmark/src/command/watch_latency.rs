//! The command `watch-latency`: measures the time from the response to a put until each watcher
//! receives the event.

use std::time::Instant;

use stdio::bar::Progress;
use tokio::task::JoinSet;

use crate::keys;
use crate::load::{Pacer, join_all};
use crate::report::{Recorder, Stopwatch};
use crate::session::{Failure, Session};

pub(crate) async fn watch_latency(session: &Session) -> Result<(), Failure> {
    let key = keys::random(session.size("key-size")?);
    let value = keys::random(session.size("val-size")?);
    let total = session.number("put-total")?;
    let rate = session.number("put-rate")?;
    let streams = session.number("streams")?;
    let per_stream = session.number("watchers-per-stream")?;
    let clients = session.clients().await?;
    let mut watchers = Vec::new();
    for stream in 0..streams as usize {
        let client = clients[stream % clients.len()].with_watch_stream();
        for _ in 0..per_stream {
            let watch = client.watch(key.clone());
            let watch = if session.input.bool("prevkv") { watch.prev_kv() } else { watch };
            watchers.push(watch.await?);
        }
    }
    let put_client = session.connections(1).await?.remove(0);
    let progress = Progress::new(total * watchers.len() as u64);
    let mut tasks = JoinSet::new();
    for mut watcher in watchers {
        let progress = progress.clone();
        tasks.spawn(async move {
            let mut received_at = Vec::new();
            while (received_at.len() as u64) < total {
                let Some(response) = watcher.next().await else { break };
                let now = Instant::now();
                let count = response?.events.len();
                received_at.extend(std::iter::repeat_n(now, count));
                progress.add(count as u64);
            }
            Ok::<_, client::Error>(received_at)
        });
    }
    let mut put_latencies = Recorder::new(session.per_second_stats());
    let mut event_latencies = Recorder::new(session.per_second_stats());
    let stopwatch = Stopwatch::start();
    let work = async {
        let mut put_at = Vec::new();
        let pacer = Pacer::new(rate);
        for number in 0..total {
            pacer.wait(number).await;
            let started_at = Instant::now();
            put_client
                .put(key.clone(), value.clone())
                .await
                .map_err(|e| format!("Failed to Put for watch latency benchmark: {e}"))?;
            put_latencies.add(started_at.elapsed());
            put_at.push(Instant::now());
        }
        Ok::<_, Failure>((put_at, join_all(tasks).await?))
    };
    let (put_at, received_at) = progress.until(work).await?;
    for event_times in received_at {
        // The event may arrive before the response to its put; the latency is then zero.
        event_times
            .iter()
            .zip(&put_at)
            .for_each(|(event, put)| event_latencies.add(event.duration_since(*put)));
    }
    session.report("\nPut summary:\n", "watch-latency-put", &stopwatch.stop(put_latencies));
    session.report("\nWatch events summary:\n", "watch-latency", &stopwatch.stop(event_latencies));
    Ok(())
}
