//! Tests of leases across restarts.

use api::etcdserverpb as pb;
use testkit::etcd::{Cluster, Server};
use testkit::eventually;

const TTL: i64 = 3600;

fn remaining(server: &Server) -> i64 {
    let request = pb::LeaseTimeToLiveRequest { id: 1, keys: false };
    let response = server.client().call("Lease/LeaseTimeToLive", &request);
    response.map(|response: pb::LeaseTimeToLiveResponse| response.ttl).expect("a TTL")
}

#[test]
fn a_single_member_resumes_an_unrenewed_lease_after_a_crash_and_never_a_renewed_one() {
    let mut cluster = Cluster::start("lease-restarts", 1, &[]);
    let grant = pb::LeaseGrantRequest { id: 1, ttl: TTL };
    let granted = cluster.server(0).client().call("Lease/LeaseGrant", &grant);
    granted.map(|_: pb::LeaseGrantResponse| ()).expect("a lease");
    let crash = |cluster: &mut Cluster| {
        drop(cluster.take(0).kill());
        cluster.run(0, 1);
    };
    // A lease that is only in the WAL at a start counts as granted in the new term.
    drop(cluster.take(0).terminate());
    cluster.run(0, 1);
    // An idle member appends only checkpoints.
    let server = cluster.server(0);
    eventually("time to pass", || remaining(server) < TTL - 3);
    let index = server.client().status().raft_applied_index;
    eventually("an entry", || server.client().status().raft_applied_index > index);
    crash(&mut cluster);
    assert!(remaining(cluster.server(0)) < TTL - 3);

    let client = cluster.server(0).client();
    let mut renewals = client.stream("Lease/LeaseKeepAlive", &pb::LeaseKeepAliveRequest { id: 1 });
    assert_eq!(renewals.next::<pb::LeaseKeepAliveResponse>().expect("a renewal").ttl, TTL);
    let renewed_at = std::time::Instant::now();
    crash(&mut cluster);
    assert!(remaining(cluster.server(0)) + renewed_at.elapsed().as_secs().cast_signed() >= TTL - 2);
}
