//! Which requests a member serves.

use std::time::Duration;

use api::service::Rpc;
use audit::Service;
use gate::{Decision, Denial, Freshness, Gate, Need};
use standby::Lag;

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3600);
const RPCS: [Rpc; 4] = [Rpc::MaintenanceStatus, Rpc::ClusterMemberList, Rpc::KvPut, Rpc::Watch];

/// A learner without a leader, whose data an earlier run has left a second ago.
fn restarted(bound: Duration) -> Gate {
    Gate {
        service: Service::Full,
        lag: Some(Lag::new(bound, 2 * SECOND, Some(SECOND))),
        now: Duration::ZERO,
        is_fenced: false,
        has_started: true,
        is_learner: true,
        has_leader: false,
    }
}

/// A learner that was last current, and has last heard its leader, this long ago.
fn unresponsive_for(bound: Duration, now: Duration) -> Gate {
    let mut lag = Lag::new(bound, 2 * SECOND, None);
    lag.on_read(Duration::ZERO);
    Gate { lag: Some(lag), now, has_leader: true, ..restarted(bound) }
}

#[test]
fn a_member_serves_only_rpcs_for_which_its_data_is_fresh_enough() {
    use Decision::{AfterRead, Deny, Serve};
    let [starting, stale, fenced] = [Denial::Starting, Denial::Stale, Denial::Fenced].map(Deny);
    let current = unresponsive_for(5 * SECOND, SECOND);
    let cases = [
        (current, [Serve, Serve, Serve]),
        (Gate { has_started: false, ..current }, [starting; 3]),
        (Gate { is_fenced: true, ..current }, [fenced; 3]),
        (Gate { is_fenced: true, lag: None, ..current }, [fenced; 3]),
        (restarted(HOUR), [Serve, AfterRead, stale]),
        (Gate { has_leader: true, ..restarted(HOUR) }, [Serve, AfterRead, AfterRead]),
        (Gate { is_learner: false, ..restarted(HOUR) }, [Serve, AfterRead, starting]),
        (unresponsive_for(5 * SECOND, 6 * SECOND), [Serve, AfterRead, stale]),
        (unresponsive_for(HOUR, 3 * SECOND), [Serve, AfterRead, Serve]),
        (Gate { is_learner: false, ..unresponsive_for(SECOND, HOUR) }, [Serve, Serve, Serve]),
    ];
    for (gate, [service, quorum, local]) in cases {
        assert_eq!(
            RPCS.map(|rpc| gate.decide(Need::of(rpc, false))),
            [Serve, service, quorum, local],
            "{gate:?}"
        );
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
        assert_eq!(Need::of(rpc, false).freshness, Freshness::LocalData, "{rpc:?}");
    }
    for rpc in [Rpc::KvRange, Rpc::KvRangeStream, Rpc::KvTxn] {
        assert_eq!(
            [false, true].map(|item| Need::of(rpc, item).freshness),
            [Freshness::Quorum, Freshness::LocalData]
        );
    }
    for rpc in [Rpc::KvCompact, Rpc::LeaseKeepAlive, Rpc::ClusterMemberRemove, Rpc::AuthUserList] {
        assert_eq!(Need::of(rpc, false).freshness, Freshness::Quorum, "{rpc:?}");
    }
}

#[test]
fn doubt_and_fencing_leave_only_what_an_operator_needs_also_for_open_calls() {
    let voter = Gate { lag: None, is_learner: false, ..restarted(HOUR) };
    let tied = Gate { service: Service::Tied, ..voter };
    let outvoted = Gate { service: Service::Outvoted, ..voter };
    let fenced = Gate { is_fenced: true, ..voter };
    let outdated = |rpc| Need::of(rpc, false).accepting_outdated_data(rpc);
    for (need, is_served) in [
        (Need::of(Rpc::MaintenanceStatus, false), [true, true, true]),
        (Need::of(Rpc::ClusterMemberRemove, false), [true, true, false]),
        (Need::of(Rpc::MaintenanceSnapshot, false), [true, false, false]),
        (Need::of(Rpc::LeaseKeepAlive, false), [true, false, false]),
        (Need::of(Rpc::KvRange, true), [false; 3]),
        (outdated(Rpc::KvRange), [false, false, true]),
        (outdated(Rpc::KvPut), [false; 3]),
    ] {
        assert_eq!(voter.decide(need), Decision::Serve);
        let cases = [(tied, Denial::Tied), (outvoted, Denial::Outvoted), (fenced, Denial::Fenced)];
        for ((gate, denial), is_served) in cases.into_iter().zip(is_served) {
            let expected = if is_served { Decision::Serve } else { Decision::Deny(denial) };
            assert_eq!(gate.decide(need), expected, "{need:?}");
            assert_eq!(gate.denials(need).next(), (!is_served).then_some(denial));
        }
    }
}
