//! Which RPCs a member with `--standby` serves.

use std::time::Duration;

use api::service::Rpc;
use raft::{Message, MessageType};
use standby::{Denial, FilterDecision, Lag, RequestFilter, Requirement};

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3600);
const NEEDS: [Requirement; 4] =
    [Requirement::Nothing, Requirement::Service, Requirement::Quorum, Requirement::LocalData];

/// A learner without a leader, whose data an earlier run has left a second ago.
fn restarted(bound: Duration) -> RequestFilter {
    RequestFilter {
        lag: Some(Lag::new(bound, 2 * SECOND, Some(SECOND))),
        now: Duration::ZERO,
        is_superseded: false,
        has_started: true,
        is_learner: true,
        has_leader: false,
    }
}

/// A learner that was last current, and has last heard its leader, this long ago.
fn unresponsive_for(bound: Duration, now: Duration) -> RequestFilter {
    let mut lag = Lag::new(bound, 2 * SECOND, None);
    lag.on_read(Duration::ZERO);
    RequestFilter { lag: Some(lag), now, has_leader: true, ..restarted(bound) }
}

#[test]
fn a_member_serves_only_rpcs_for_which_its_data_is_fresh_enough() {
    use FilterDecision::{AfterRead, Denied, Now};
    let [starting, stale, superseded] =
        [Denial::Starting, Denial::Stale, Denial::Superseded].map(Denied);
    let current = unresponsive_for(5 * SECOND, SECOND);
    let cases = [
        (current, [Now, Now, Now]),
        (RequestFilter { has_started: false, ..current }, [starting; 3]),
        (RequestFilter { is_superseded: true, ..current }, [superseded; 3]),
        (RequestFilter { is_superseded: true, lag: None, ..current }, [superseded; 3]),
        (restarted(HOUR), [Now, AfterRead, stale]),
        (RequestFilter { has_leader: true, ..restarted(HOUR) }, [Now, AfterRead, AfterRead]),
        (RequestFilter { is_learner: false, ..restarted(HOUR) }, [Now, AfterRead, starting]),
        (unresponsive_for(5 * SECOND, 6 * SECOND), [Now, AfterRead, stale]),
        (unresponsive_for(HOUR, 3 * SECOND), [Now, AfterRead, Now]),
        (RequestFilter { is_learner: false, ..unresponsive_for(SECOND, HOUR) }, [Now, Now, Now]),
    ];
    for (gate, [service, quorum, local]) in cases {
        assert_eq!(NEEDS.map(|need| gate.judge(need)), [Now, service, quorum, local], "{gate:?}");
    }
}

#[test]
fn calls_that_show_or_change_data_wait_for_current_users() {
    for rpc in [
        Rpc::Watch,
        Rpc::LeaseLeases,
        Rpc::MaintenanceSnapshot,
        Rpc::MaintenanceHash,
        Rpc::MaintenanceHashKv,
        Rpc::MaintenanceDefragment,
    ] {
        assert_eq!(Requirement::of(rpc, false), Requirement::LocalData, "{rpc:?}");
    }
    for rpc in [Rpc::KvRange, Rpc::KvRangeStream, Rpc::KvTxn] {
        assert_eq!(
            [false, true].map(|item| Requirement::of(rpc, item)),
            [Requirement::Quorum, Requirement::LocalData]
        );
    }
    for rpc in [Rpc::KvCompact, Rpc::LeaseKeepAlive, Rpc::ClusterMemberRemove, Rpc::AuthUserList] {
        assert_eq!(Requirement::of(rpc, false), Requirement::Quorum, "{rpc:?}");
    }
}

#[test]
fn an_unresponsive_leader_is_forgotten_whatever_the_bound() {
    for bound in [SECOND / 10, HOUR] {
        let mut lag = Lag::new(bound, 2 * SECOND, None);
        lag.on_message(&Message { msg_type: MessageType::Heartbeat, ..Message::default() }, HOUR);
        assert_eq!(lag.forget_leader(1, HOUR + 2 * SECOND), None);
        assert!(lag.forget_leader(1, HOUR + 3 * SECOND).is_some());
    }
}

#[test]
fn the_age_of_an_earlier_run_follows_the_wall_clock_only_forwards() {
    let mut lag = Lag::new(SECOND, SECOND, Some(SECOND));
    lag.on_wall_clock(HOUR, SECOND);
    lag.on_wall_clock(SECOND, 2 * SECOND);
    assert_eq!(lag.age(2 * SECOND), Some(HOUR + SECOND));
    let mut unknown = Lag::new(SECOND, SECOND, None);
    unknown.on_wall_clock(HOUR, SECOND);
    assert_eq!(unknown.age(SECOND), None);
}
