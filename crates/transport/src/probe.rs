//! Probes a peer periodically, to measure RTT and clock drift.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use parking_lot::Mutex;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep, sleep_until};
use tracing::warn;

use crate::Config;
use crate::client::Call;
use crate::connections::Connections;
use crate::hex;
use crate::shared::Shared;
use crate::url::PeerUrl;

/// The endpoint that returns the time.
pub(crate) const PATH: &str = api::http::PeerEndpoint::Probe.path();
/// How often the results of the probes are checked: when the peer is healthy, and when it is not.
const MONITOR_INTERVAL: Duration = Duration::from_secs(30);
const MONITOR_INTERVAL_UNHEALTHY: Duration = Duration::from_secs(5);
/// A larger difference between the clocks is logged as a warning.
const DRIFT_MAX_NANOS: i128 = 1_000_000_000;
/// etcd probes over two kinds of connections, which have these names in its log.
const ROUND_TRIPPERS: [&str; 2] = ["ROUND_TRIPPER_SNAPSHOT", "ROUND_TRIPPER_RAFT_MESSAGE"];

/// The results of the probes of one peer.
#[derive(Debug, Default)]
struct Health {
    smoothed_rtt: Duration,
    is_healthy: bool,
    error: String,
    /// How far this member's clock is ahead of the peer's, in nanoseconds.
    clock_drift: i128,
}

impl Health {
    /// Records a successful probe. The round-trip time is smoothed as in TCP: a new value has a
    /// weight of one eighth.
    fn record(&mut self, rtt: Duration, remote_time: Timestamp, local_time: Timestamp) {
        let previous_rtt = if self.smoothed_rtt.is_zero() { rtt } else { self.smoothed_rtt };
        self.smoothed_rtt = (previous_rtt * 7 + rtt) / 8;
        let one_way_delay = (self.smoothed_rtt / 2).as_nanos() as i128;
        self.clock_drift = local_time.as_nanosecond() - remote_time.as_nanosecond() - one_way_delay;
        self.is_healthy = true;
        self.error.clear();
    }

    fn record_failure(&mut self, error: String) {
        self.is_healthy = false;
        self.error = error;
    }
}

/// Starts the probes of a peer.
pub(crate) fn start(shared: &Arc<Shared>, id: u64, urls: &[PeerUrl]) -> Vec<AbortHandle> {
    let mut tasks = Vec::new();
    for name in ROUND_TRIPPERS {
        let health = Arc::new(Mutex::new(Health::default()));
        let probe = probe(Arc::clone(shared), urls.to_vec(), Arc::clone(&health));
        tasks.push(shared.handle.spawn(probe).abort_handle());
        let monitor = monitor(Arc::clone(shared), id, name, health);
        tasks.push(shared.handle.spawn(monitor).abort_handle());
    }
    tasks
}

/// The time between two probes: as in etcd, one second less than the read timeout, but never zero.
pub(crate) fn period(config: &Config) -> Duration {
    let second = Duration::from_secs(1);
    config.read_timeout.saturating_sub(second).max(second)
}

async fn probe(shared: Arc<Shared>, urls: Vec<PeerUrl>, health: Arc<Mutex<Health>>) {
    let connections = Connections::new(shared.config.tls.as_ref());
    let mut url_index = 0;
    let mut started_at = Instant::now();
    loop {
        sleep_until(shared.probe_schedule.after(started_at)).await;
        started_at = Instant::now();
        match send_probe(&connections, &urls[url_index], shared.config.read_timeout).await {
            Ok(remote_time) => {
                health.lock().record(started_at.elapsed(), remote_time, Timestamp::now())
            }
            Err(err) => {
                health.lock().record_failure(err.to_string());
                url_index = (url_index + 1) % urls.len();
            }
        }
    }
}

async fn send_probe(
    connections: &Connections,
    url: &PeerUrl,
    timeout: Duration,
) -> io::Result<Timestamp> {
    let response = connections.send(Call::get(url.clone(), PATH, timeout)).await?;
    if response.status != 200 {
        let status = response.status;
        return Err(io::Error::other(format!(
            "got unexpected HTTP status code {status} from {url}{PATH}"
        )));
    }
    let body: ProbeBody = serde_json::from_slice(&response.body).map_err(io::Error::other)?;
    if !body.ok {
        return Err(io::Error::other("not OK"));
    }
    body.now.parse().map_err(|_| io::Error::other("not a time"))
}

/// The body of a probe response.
#[derive(Debug, serde::Deserialize)]
struct ProbeBody {
    #[serde(rename = "OK")]
    ok: bool,
    #[serde(rename = "Now")]
    now: String,
}

/// Builds the body of this member's probe response.
pub(crate) fn response_body(now: Timestamp) -> String {
    format!("{{\"OK\":true,\"Now\":\"{now}\"}}\n")
}

/// Formats a duration for the log. Below a minute it looks as in etcd's log.
fn format_duration(duration: Duration) -> String {
    if duration.is_zero() { "0s".to_owned() } else { format!("{duration:?}") }
}

async fn monitor(
    shared: Arc<Shared>,
    id: u64,
    round_tripper: &'static str,
    health: Arc<Mutex<Health>>,
) {
    let rtt = shared.metrics.peer_round_trip_time_seconds.with_label_values(&[&hex(id)]);
    // The first check comes early, so that errors are logged soon.
    let mut interval = MONITOR_INTERVAL_UNHEALTHY;
    loop {
        sleep(interval).await;
        let health = health.lock();
        if !health.is_healthy {
            // There is no error yet if the first probe has not ended.
            let error = if health.error.is_empty() { None } else { Some(health.error.as_str()) };
            warn!(
                "round-tripper-name" = round_tripper,
                "remote-peer-id" = hex(id),
                rtt = format_duration(health.smoothed_rtt),
                error,
                "prober detected unhealthy status"
            );
        }
        interval = if health.is_healthy { MONITOR_INTERVAL } else { MONITOR_INTERVAL_UNHEALTHY };
        if health.clock_drift > DRIFT_MAX_NANOS {
            let drift = u64::try_from(health.clock_drift).unwrap_or(u64::MAX);
            let drift = Duration::from_nanos(drift);
            warn!(
                "round-tripper-name" = round_tripper,
                "remote-peer-id" = hex(id),
                "clock-drift" = format_duration(drift),
                rtt = format_duration(health.smoothed_rtt),
                "prober found high clock drift"
            );
        }
        rtt.observe(health.smoothed_rtt.as_secs_f64());
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use jiff::Timestamp;

    use super::{Health, ProbeBody, response_body};

    #[test]
    fn a_probe_is_an_eighth_of_the_smoothed_time() {
        let mut health = Health::default();
        let at = |nanos| Timestamp::new(100, nanos).expect("a time");
        health.record(Duration::from_micros(800), at(0), at(800_000));
        assert_eq!(health.smoothed_rtt, Duration::from_micros(800));
        assert_eq!(health.clock_drift, 400_000);
        health.record(Duration::from_micros(1600), at(0), at(0));
        assert_eq!(health.smoothed_rtt, Duration::from_micros(900));
        assert!(health.is_healthy);
        health.record_failure("EOF".to_owned());
        assert!(!health.is_healthy);
    }

    #[test]
    fn the_probe_response_can_be_read_back() {
        let now = Timestamp::new(1_790_000_000, 120_000_000).expect("a time");
        let text = response_body(now);
        assert_eq!(text, "{\"OK\":true,\"Now\":\"2026-09-21T14:13:20.12Z\"}\n");
        let response_body: ProbeBody = serde_json::from_str(&text).expect("JSON");
        assert!(response_body.ok);
        assert_eq!(response_body.now.parse().ok(), Some(now));
    }

    #[test]
    fn times_are_those_of_gos_json() {
        let parse = |text: &str| text.parse::<Timestamp>().ok();
        let cases = [
            (0, 0, "1970-01-01T00:00:00Z"),
            (951_782_400, 5, "2000-02-29T00:00:00.000000005Z"),
            (1_795_256_073, 250_000_000, "2026-11-21T10:14:33.25Z"),
        ];
        for (seconds, nanos, text) in cases {
            let time = Timestamp::new(seconds, nanos).expect("a time");
            assert_eq!(time.to_string(), text);
            assert_eq!(parse(text), Some(time));
        }
        assert_eq!(parse("2026-11-21T13:21:13.25+02:00"), parse("2026-11-21T11:21:13.25Z"));
        for bad in
            ["", "2026", "2026-11-21T11:35:00", "2026-11-21T11:35:00.12", "äöü-11-21T11:35:00Z"]
        {
            assert_eq!(parse(bad), None, "{bad}");
        }
    }
}
