//! The rates and latencies of the last minutes, and which members run quorate, from the members'
//! `/metrics`.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use client::Client;
use futures_util::future::join_all;
use jiff::Timestamp;
use metrics::Readings;
use serde::Serialize;
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval};

use super::overview::{OverviewReceiver, latest};
use crate::wire::Id;

/// The time between two points.
const INTERVAL: Duration = Duration::from_secs(5);
/// A quarter of an hour.
const POINTS_MAX: usize = 180;

const RANGE_TOTAL: &str = "etcd_mvcc_range_total";
const PUT_TOTAL: &str = "etcd_mvcc_put_total";
const DELETE_TOTAL: &str = "etcd_mvcc_delete_total";
const REQUEST_COUNT: &str = "etcd_server_request_duration_seconds_count";
const REQUEST_SECONDS: &str = "etcd_server_request_duration_seconds_sum";
const FSYNC_COUNT: &str = "etcd_disk_wal_fsync_duration_seconds_count";
const FSYNC_SECONDS: &str = "etcd_disk_wal_fsync_duration_seconds_sum";
const COUNTERS: [&str; 7] = [
    RANGE_TOTAL,
    PUT_TOTAL,
    DELETE_TOTAL,
    REQUEST_COUNT,
    REQUEST_SECONDS,
    FSYNC_COUNT,
    FSYNC_SECONDS,
];

#[derive(Debug, Default, Serialize)]
pub(crate) struct Traffic {
    /// The oldest first.
    points: VecDeque<Point>,
    /// Why the last point lacks a member that is running.
    error: Option<String>,
    /// The members whose latest metrics identify them as quorate.
    quorate: Vec<Id>,
}

/// The statistics of one interval. Each is `None` if no member has reported it.
#[derive(Debug, PartialEq, Serialize)]
struct Point {
    time: i64,
    reads: Option<f64>,
    puts: Option<f64>,
    deletes: Option<f64>,
    request_seconds: Option<f64>,
    sync_seconds: Option<f64>,
}

/// The per-second rates, by counter name.
type Rates = BTreeMap<&'static str, f64>;

/// Adds a point after each interval, until the future is dropped.
pub(crate) async fn record(
    client: &Client,
    overviews: OverviewReceiver,
    traffic: watch::Sender<Traffic>,
) {
    let mut previous: BTreeMap<Id, (Instant, Readings)> = BTreeMap::new();
    let mut ticks = interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let Ok(overview) = latest(&overviews).await else { return };
        let statuses = overview.members.iter().filter_map(|member| member.status.as_ref());
        let scrapes = statuses.map(|status| async {
            (status.member_id, scrape_metrics(client, &status.endpoint).await)
        });
        let mut current = BTreeMap::new();
        let mut rates = Vec::new();
        let mut error = None;
        let mut quorate = Vec::new();
        for (id, scrape) in join_all(scrapes).await {
            match scrape {
                Ok((scraped_at, metrics)) => {
                    if metrics.is_quorate() == Some(true) {
                        quorate.push(id);
                    }
                    let previous_scrape = previous.get(&id);
                    rates.extend(previous_scrape.and_then(|(previous_at, previous_scrape)| {
                        counter_rates(previous_scrape, &metrics, scraped_at - *previous_at)
                    }));
                    current.insert(id, (scraped_at, metrics));
                }
                Err(reason) => error = Some(reason),
            }
        }
        previous = current;
        traffic.send_modify(|traffic| {
            if traffic.points.len() == POINTS_MAX {
                traffic.points.pop_front();
            }
            // Later points without statistics stay, as gaps in the charts.
            if !rates.is_empty() || !traffic.points.is_empty() {
                traffic.points.push_back(Point::new(Timestamp::now().as_second(), &rates));
            }
            traffic.error = error;
            traffic.quorate = quorate;
        });
    }
}

async fn scrape_metrics(client: &Client, endpoint: &str) -> Result<(Instant, Readings), String> {
    let failure =
        |reason| format!("The member at {endpoint} does not give its metrics ({reason}).");
    let response = client.http(endpoint, "/metrics", None).await;
    let response = response.map_err(|error| failure(error.to_string()))?;
    let at = Instant::now();
    Ok((at, Readings::from_response(response.status, &response.body).map_err(failure)?))
}

/// The rates of the counters that the member has; `None` if one has fallen, as after a restart.
fn counter_rates(previous: &Readings, current: &Readings, elapsed: Duration) -> Option<Rates> {
    let present = COUNTERS.into_iter().filter(|name| current.sum(name).is_some());
    present.map(|name| Some((name, current.rate(name, previous, elapsed)?))).collect()
}

impl Point {
    /// A read is served by one member, so reads are added up. A write is applied by all, so it
    /// counts once.
    fn new(time: i64, members: &[Rates]) -> Self {
        let member_rates = |name| members.iter().filter_map(move |rates| rates.get(name).copied());
        let sum = |name| member_rates(name).reduce(|a, b| a + b);
        let mean = |seconds: Option<f64>, count: Option<f64>| {
            Some(seconds? / count.filter(|count| *count > 0.0)?)
        };
        let fsync_latencies = members.iter().filter_map(|rates| {
            mean(rates.get(FSYNC_SECONDS).copied(), rates.get(FSYNC_COUNT).copied())
        });
        Self {
            time,
            reads: sum(RANGE_TOTAL),
            puts: member_rates(PUT_TOTAL).reduce(f64::max),
            deletes: member_rates(DELETE_TOTAL).reduce(f64::max),
            request_seconds: mean(sum(REQUEST_SECONDS), sum(REQUEST_COUNT)),
            sync_seconds: fsync_latencies.reduce(f64::max),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Point, Readings, counter_rates};

    fn scraped_metrics(reads: u32, puts: u32, sync_seconds: u32) -> Readings {
        Readings::parse(&format!(
            "etcd_mvcc_range_total {reads}\netcd_mvcc_put_total {puts}\n\
             etcd_server_request_duration_seconds_count{{type=\"Range\"}} {reads}\n\
             etcd_server_request_duration_seconds_count{{type=\"Put\"}} {puts}\n\
             etcd_server_request_duration_seconds_sum{{type=\"Put\"}} {sync_seconds}\n\
             etcd_disk_wal_fsync_duration_seconds_count {puts}\n\
             etcd_disk_wal_fsync_duration_seconds_sum {sync_seconds}\n"
        ))
    }

    #[test]
    fn reads_add_up_writes_count_once_and_a_restart_is_left_out() {
        let before = scraped_metrics(100, 100, 10);
        let members = [
            scraped_metrics(110, 108, 11),
            scraped_metrics(106, 108, 13),
            scraped_metrics(900, 1, 0),
        ];
        let rates = members
            .iter()
            .filter_map(|readings| counter_rates(&before, readings, Duration::from_secs(2)));
        let expected = Point {
            time: 7,
            reads: Some(8.0),
            puts: Some(4.0),
            deletes: None,
            request_seconds: Some(0.125),
            sync_seconds: Some(0.375),
        };
        assert_eq!(Point::new(7, &Vec::from_iter(rates)), expected);
    }

    #[test]
    fn an_idle_member_has_no_latency() {
        let rates = counter_rates(
            &scraped_metrics(1, 1, 1),
            &scraped_metrics(1, 1, 1),
            Duration::from_secs(1),
        );
        let point = Point::new(0, rates.as_slice());
        assert_eq!(
            (point.puts, point.request_seconds, point.sync_seconds),
            (Some(0.0), None, None)
        );
    }
}
