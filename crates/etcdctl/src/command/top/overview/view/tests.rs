use std::time::Duration;

use api::etcdserverpb::{ResponseHeader, StatusResponse};
use metrics::Readings;
use tokio::time::Instant;

use super::{Canvas, ClusterView, MemberSample, duration, format_number, json, text};
use crate::printable::tests::{HOSTILE, assert_harmless};
use crate::terminal::Colorizer;

const PIPE: Canvas = Canvas { columns: None, colorizer: Colorizer::NONE };

fn status(id: u64, index: u64) -> StatusResponse {
    StatusResponse {
        header: Some(ResponseHeader { member_id: id, ..ResponseHeader::default() }),
        version: "3.7.5".to_owned(),
        leader: 1,
        raft_term: 4,
        raft_index: index,
        raft_applied_index: index - 1,
        db_size: 25_000_000,
        db_size_in_use: 9_000_000,
        db_size_quota: 100_000_000,
        ..StatusResponse::default()
    }
}

fn metrics_text(puts: u32, fast: u32) -> Readings {
    Readings::parse(&format!(
        "etcd_mvcc_put_total {puts}\netcd_debugging_mvcc_slow_watcher_total 2\n\
         etcd_disk_wal_fsync_duration_seconds_bucket{{le=\"0.001\"}} {fast}\n\
         etcd_disk_wal_fsync_duration_seconds_bucket{{le=\"+Inf\"}} {fast}\n"
    ))
}

/// A leader, a follower without metrics, and a member that does not respond.
fn view() -> ClusterView {
    let started_at = Instant::now();
    let sample = |endpoint: &str, at, status, metrics| MemberSample {
        endpoint: endpoint.to_owned(),
        sampled_at: at,
        status,
        metrics,
    };
    let later = started_at + Duration::from_secs(2);
    let down = || Err("context deadline exceeded".to_owned());
    let full =
        StatusResponse { errors: vec!["memberID:2 alarm:NOSPACE ".to_owned()], ..status(2, 90) };
    ClusterView {
        previous: vec![sample("a:1", started_at, Ok(status(1, 90)), Some(metrics_text(10, 0)))],
        current: vec![
            sample("a:1", later, Ok(status(1, 100)), Some(metrics_text(15, 8))),
            sample("b:1", later, Ok(full), None),
            sample("c:1", later, down(), None),
        ],
        names: [(1, "one".to_owned())].into(),
    }
}

#[test]
fn members_are_shown_in_tables() {
    let expected = "\
leader one, term 4, 2 of 3 members answer, interval 2s
b:1: alarm NOSPACE on member 2
b:1: the database of 2 now has 25 MB of 100 MB, but its alarm is not disarmed
c:1: context deadline exceeded

MEMBER  ENDPOINT  VERSION  ROLE      TERM  INDEX  BEHIND  DB SIZE  IN USE  QUOTA
one     a:1       3.7.5    leader       4    100       1    25 MB  9.0 MB    25%
2       b:1       3.7.5    follower     4     90       1    25 MB  9.0 MB    25%
-       c:1       -        down         -      -       -        -       -      -

MEMBER  PROPOSALS/S  PUTS/S  DELETES/S  TXNS/S  RANGES/S  PENDING  WATCHERS  SLOW
one               -     2.5          -       -         -        -         -     2
2                 -       -          -       -         -        -         -     -
-                 -       -          -       -         -        -         -     -

MEMBER  REQUEST P50  P99  FSYNC P50    P99  COMMIT P50  P99
one               -    -      500µs  990µs           -    -
2                 -    -          -      -           -    -
-                 -    -          -      -           -    -
";
    let printed = text(&view(), Duration::from_secs(2), PIPE);
    assert_eq!(printed, expected, "{printed}");
}

#[test]
fn sizes_and_slow_watchers_fit_into_80_columns() {
    let mut view = view();
    view.current[0].endpoint = "https://10.20.30.40:2379".to_owned();
    let printed = text(&view, Duration::from_secs(2), Canvas { columns: Some(79), ..PIPE });
    assert!(printed.lines().all(|line| line.len() <= 79), "{printed}");
    assert!(printed.contains("IN USE  QUOTA") && printed.contains("WATCHERS  SLOW"), "{printed}");
}

#[test]
fn json_output_has_an_object_per_member() {
    let printed = json(&view());
    for part in [
        "[{\"endpoint\":\"a:1\",\"name\":\"one\",\"member_id\":1,",
        "\"role\":\"leader\"",
        "\"puts_per_second\":2.5,",
        "\"proposals_per_second\":null,",
        "\"wal_fsync_p99_seconds\":0.00099",
        "\"errors\":[\"memberID:2 alarm:NOSPACE\"]",
        "{\"endpoint\":\"c:1\",\"error\":\"context deadline exceeded\",",
    ] {
        assert!(printed.contains(part), "{part} is not in {printed}");
    }
}

#[test]
fn the_overview_passes_on_no_control_characters() {
    let mut view = view();
    view.names.insert(1, HOSTILE.to_owned());
    let version = HOSTILE.to_owned();
    let errors = vec![HOSTILE.to_owned()];
    view.current[1].status = Ok(StatusResponse { version, errors, ..status(2, 90) });
    view.current[2].status = Err(HOSTILE.to_owned());
    view.current[2].endpoint = HOSTILE.to_owned();
    let printed = text(&view, Duration::from_secs(2), PIPE);
    assert_harmless(&printed);
    assert_eq!(printed.lines().count(), 18, "no line is added: {printed}");
}

#[test]
fn numbers_are_short() {
    let durations =
        [(0.00042, "420µs"), (0.0012, "1.2ms"), (0.25, "250ms"), (1.5, "1.5s"), (12.0, "12s")];
    for (seconds, expected) in durations {
        assert_eq!(duration(seconds), expected);
    }
    assert_eq!(
        [format_number(0.0), format_number(2.25), format_number(1234.5)],
        ["0", "2.2", "1234"]
    );
}
