//! `/debug/busy`: the hot spots and the slowest requests of this member, and its watchers and
//! leases by prefix.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::Error;
use hotspots::{Load, Measure, Sketch, Slowest, Summary, Window};
use http::StatusCode;
use serde_json::{Value, json};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

use super::{HttpResponse, Shared, admin, error};
use crate::observe::activity::name_text;
use crate::{Activity, WatchInput};

/// The maximum number of prefixes that are counted separately, and that the endpoint reports.
const PREFIXES_MAX: usize = 10_000;
const REPORTED_PREFIXES_MAX: usize = 100;
/// The row of all other prefixes. No prefix looks like this, because each is empty or ends with a
/// slash.
const OTHER_PREFIXES_LABEL: &str = "(others)";

pub(super) async fn handle(shared: &Shared) -> HttpResponse {
    match timeout(shared.limits.request_timeout(), report(shared)).await {
        Ok(Ok(report)) => admin::json_response(&report),
        Ok(Err(reason)) => error(StatusCode::SERVICE_UNAVAILABLE, &reason.to_string()),
        Err(_) => error(StatusCode::SERVICE_UNAVAILABLE, &Error::Timeout.to_string()),
    }
}

async fn report(shared: &Shared) -> Result<Value, Error> {
    // One report at a time, so that many requests for it don't multiply the work of other threads.
    let _guard = shared.busy_report_lock.lock().await;
    let activity = Arc::clone(&shared.activity);
    let hot_spots = tokio::task::spawn_blocking(move || hot_spots(&activity));
    let watchers = count_watchers(shared).await?;
    let leases = count_leases(shared).await;
    let mut report = hot_spots.await.map_err(|_| Error::Stopped)?;
    report["member_id"] = cluster::hex(shared.state.member_id).into();
    report["disabled"] = (!shared.limits.enable_hot_spots).into();
    report["watchers"] =
        watchers.records(|prefix, count| json!({"prefix": prefix, "watchers": count.owners}));
    report["leases"] = leases.records(
        |prefix, count| json!({"prefix": prefix, "leases": count.owners, "keys": count.keys}),
    );
    Ok(report)
}

fn hot_spots(activity: &Activity) -> Value {
    let (windows, slowest) = activity.hot_spots();
    let now = activity.time(Instant::now());
    let summary = Summary::of(&windows, now);
    let slowest = Slowest::ranking(&slowest, now).into_iter().map(|(latency, request)| {
        let mut record = json!(**request);
        record["seconds"] = latency.as_secs_f64().into();
        record
    });
    json!({
        "window_seconds": Window::length(now).as_secs_f64(),
        "total": load_to_json(summary.total),
        "keys": rankings(&summary.keys),
        "prefixes": rankings(&summary.prefixes),
        "clients": rankings(&summary.clients),
        "slowest": slowest.collect::<Value>(),
    })
}

fn load_to_json(Load { requests, bytes, nanos }: Load) -> Value {
    json!({"requests": requests, "bytes": bytes, "seconds": nanos as f64 / 1e9})
}

fn rankings(sketch: &Sketch) -> Value {
    let record = |(name, sum): (&[u8], Load)| {
        let mut record = load_to_json(sum);
        record["name"] = name_text(name).into();
        record
    };
    let by = |measure| sketch.ranking(measure).into_iter().map(record).collect::<Value>();
    json!({
        "by_requests": by(Measure::Requests),
        "by_bytes": by(Measure::Bytes),
        "by_time": by(Measure::Time),
    })
}

/// Queries the watch thread for the keys of all watchers, in batches so that event delivery is not
/// blocked.
async fn count_watchers(shared: &Shared) -> Result<PrefixCounts, Error> {
    let mut counts = PrefixCounts::default();
    let mut next_position = Some(0);
    let mut watcher_id = 0;
    while let Some(from) = next_position {
        let (sender, receiver) = oneshot::channel();
        let key_bytes_max = hotspots::NAME_BYTES_MAX + 1;
        let sent =
            shared.watch.try_send(WatchInput::WatchedKeys { from, key_bytes_max, answer: sender });
        sent.map_err(|_| Error::TooManyRequests)?;
        let keys;
        (keys, next_position) = receiver.await.map_err(|_| Error::Stopped)?;
        for key in keys {
            watcher_id += 1;
            counts.add(watcher_id, &key);
        }
    }
    Ok(counts)
}

/// Counts all keys with a lease, in batches that block neither apply nor this reactor's clients.
async fn count_leases(shared: &Shared) -> PrefixCounts {
    const BATCH_KEYS: usize = 1000;
    let mut counts = PrefixCounts::default();
    let mut cursor = None::<(i64, Vec<u8>)>;
    loop {
        cursor = {
            let table = shared.leases.table();
            let keys = table.attachments(cursor.as_ref().map(|(id, key)| (*id, &key[..])));
            let batch = keys.take(BATCH_KEYS).inspect(|(id, key)| counts.add(*id, key));
            batch.last().map(|(id, key)| (id, key.to_vec()))
        };
        if cursor.is_none() {
            return counts;
        }
        tokio::task::yield_now().await;
    }
}

/// Counts keys by prefix, and their owners: the watchers or the leases. The keys of one owner must
/// come together.
#[derive(Default)]
struct PrefixCounts {
    by_prefix: BTreeMap<Box<[u8]>, PrefixCount>,
    other_prefixes: PrefixCount,
}

#[derive(Default)]
struct PrefixCount {
    owners: u64,
    keys: u64,
    last_owner: Option<i64>,
}

impl PrefixCounts {
    fn add(&mut self, owner: i64, key: &[u8]) {
        let prefix = hotspots::prefix(key);
        if self.by_prefix.len() < PREFIXES_MAX && !self.by_prefix.contains_key(prefix) {
            self.by_prefix.insert(prefix.into(), PrefixCount::default());
        }
        let count = self.by_prefix.get_mut(prefix).unwrap_or(&mut self.other_prefixes);
        count.keys += 1;
        if count.last_owner != Some(owner) {
            count.last_owner = Some(owner);
            count.owners += 1;
        }
    }

    /// The prefixes with the most keys, and then one row for the rest.
    fn records(self, record: impl Fn(&str, &PrefixCount) -> Value) -> Value {
        let Self { by_prefix, other_prefixes: mut others } = self;
        let mut counts: Vec<_> = by_prefix.into_iter().collect();
        counts.sort_by_key(|(_, count)| std::cmp::Reverse(count.keys));
        for (_, count) in counts.drain(counts.len().min(REPORTED_PREFIXES_MAX)..) {
            others.owners += count.owners;
            others.keys += count.keys;
        }
        let records = counts.iter().map(|(prefix, count)| record(&name_text(prefix), count));
        let others_row =
            if others.keys > 0 { Some(record(OTHER_PREFIXES_LABEL, &others)) } else { None };
        records.chain(others_row).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_number_of_prefixes_makes_a_short_list_that_adds_up() {
        let mut counts = PrefixCounts::default();
        for key in ["/a/b", "/a/c/d", "/a/e"] {
            counts.add(0, key.as_bytes());
        }
        (1..30_000).for_each(|lease| counts.add(lease, format!("{lease}/x").as_bytes()));
        assert_eq!(counts.by_prefix.len(), PREFIXES_MAX);
        let records = counts.records(|prefix, count| json!([prefix, count.owners, count.keys]));
        assert_eq!((&records[0], &records[1]), (&json!(["/a/", 1, 2]), &json!(["/a/c/", 1, 1])));
        assert_eq!(records[REPORTED_PREFIXES_MAX], json!([OTHER_PREFIXES_LABEL, 29_901, 29_901]));
    }
}
