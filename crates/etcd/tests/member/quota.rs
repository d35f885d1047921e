//! Tests a member whose database is full: all members refuse to write until an operator clears the
//! alarm through any of them.

use api::etcdserverpb as pb;
use api::etcdserverpb::alarm_request::AlarmAction::Deactivate;
use testkit::etcd::Cluster;
use testkit::{eventually, kv};

use crate::auto_free::no_space;
use crate::corruption::alarms;
use crate::support::{change_alarm, compact, defragment, grant};

const NOSPACE: i32 = pb::AlarmType::Nospace as i32;

#[test]
fn one_member_over_its_quota_stops_writes_on_all() {
    let mut cluster = Cluster::start("quota", 3, &[]);
    let small = cluster.follower();
    drop(cluster.take(small).kill());
    let launch = cluster.launch(small, 3, "existing").flags(&["--quota-backend-bytes=300000"]);
    cluster.insert(small, launch.start());
    let id = cluster.id(small);

    let value = vec![b'v'; 16 << 10];
    let client = cluster.server(small).client();
    let rejected = (0..1000).find_map(|number| {
        let key = format!("fill{number}");
        client.put(key.as_bytes(), &value).err()
    });
    assert_eq!(rejected, Some(no_space()));
    assert!(cluster.server(small).page_with("/health", 503).contains("ALARM NOSPACE"));
    for through in 0..3 {
        eventually("alarm", || alarms(&cluster, through) == [(id, NOSPACE)]);
        let server = cluster.server(through);
        let client = server.client();
        assert_eq!(client.put(b"k", b"v"), Err(no_space()));
        assert_eq!(grant(&client, 0, 60), Err(no_space()));
        assert!(client.get(b"fill0").expect("a read").is_some());
        client.delete(format!("fill{}", through + 1).as_bytes()).expect("deletes free room");
        assert!(server.page_with("/health", 503).contains("ALARM NOSPACE"));
    }

    let everything = kv::delete("fill", "film");
    let deleted: pb::DeleteRangeResponse =
        client.call("KV/DeleteRange", &everything).expect("gone");
    let revision = deleted.header.expect("a header").revision;
    compact(&client, revision, true);
    defragment(&client).expect("smaller");
    let other = cluster.server((small + 1) % 3).client();
    change_alarm(&other, Deactivate, id, pb::AlarmType::Nospace);
    for through in 0..3 {
        cluster.put(through, &format!("k{through}"));
        assert_eq!(alarms(&cluster, through), []);
    }
    assert_eq!(cluster.agree(), 3);
}
