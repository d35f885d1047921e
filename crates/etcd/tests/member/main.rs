//! Tests of the `etcd` binary as a process, as its clients, its operators and its disk see it.

mod activity;
mod advice;
mod auth;
mod auto_free;
mod causes;
mod checksums;
mod corruption;
mod crash;
mod debug_endpoints;
mod discovery;
mod disk;
mod downgrade;
mod embedded;
mod failpoints;
mod healing;
mod healing_operator_errors;
mod healing_repair;
mod healing_status;
mod large_hosts;
mod leaders;
mod live_settings;
mod memory_lock;
mod metrics;
mod migration;
mod mixed_cluster;
mod names;
mod observed;
mod old_entries;
mod operator_errors;
mod portable;
mod ports;
mod prefix_quotas;
mod process;
mod quota;
mod quota_rules;
mod readiness;
mod redundancy;
mod restarts;
mod settings;
mod several_members;
mod signals;
mod slow;
mod small_volumes;
mod space;
mod stall;
mod standby;
mod stuck_outputs;
mod tls_ports;
mod tls_rotation;
mod traces;
mod watches;

/// The flag for a test that counts on one leader. With the default, a second's stall of the machine
/// causes an election.
const ONE_LEADER: &str = "--election-timeout=10000";
