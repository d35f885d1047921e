//! The command `watch-get`: measures serializable reads while many watchers catch up.

use std::time::Instant;

use stdio::bar::Progress;
use tokio::task::JoinSet;

use crate::load::join_all;
use crate::report::{Recorder, Stopwatch};
use crate::session::{Failure, Session};

const KEY: &str = "watchkey";

pub(crate) async fn watch_get(session: &Session) -> Result<(), Failure> {
    let clients = session.clients().await?;
    let reader = session.connections(1).await?.remove(0);
    let event_count = session.number("events")?;
    let mut first_revision = 0;
    for number in 0..event_count {
        let put_response = clients[0].put(KEY, number.to_string()).await?;
        if number == 0 {
            first_revision = put_response.header.map_or(0, |header| header.revision);
        }
    }
    let streams: Vec<_> = (0..session.positive("streams")? as usize)
        .map(|index| clients[index % clients.len()].with_watch_stream())
        .collect();
    let watcher_count = session.number("watchers")?;
    let progress = Progress::new(watcher_count * event_count);
    let stopwatch = Stopwatch::start();
    let mut tasks = JoinSet::new();
    for number in 0..watcher_count as usize {
        let client = streams[number % streams.len()].clone();
        let progress = progress.clone();
        tasks.spawn(async move {
            let mut watcher = client.watch(KEY).start_revision(first_revision).await?;
            let mut received = 0;
            while received < event_count {
                let Some(response) = watcher.next().await else { break };
                let count = response?.events.len() as u64;
                received += count;
                progress.add(count);
            }
            Ok::<_, client::Error>(())
        });
    }
    let mut recorder = Recorder::new(session.per_second_stats());
    let read_loop = async {
        loop {
            let started_at = Instant::now();
            match reader.get("abc").serializable().await {
                Ok(_) => recorder.add(started_at.elapsed()),
                Err(error) => recorder.add_error(&error),
            }
        }
    };
    let reads_until_synced = async {
        tokio::select! {
            biased;
            result = join_all(tasks) => result.map(drop),
            () = read_loop => Ok(()),
        }
    };
    progress.until(reads_until_synced).await?;
    session.report("Get during watch summary:\n", "watch-get", &stopwatch.stop(recorder));
    Ok(())
}
