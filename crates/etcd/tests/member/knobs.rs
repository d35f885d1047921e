//! Runs a member with tiny values for its internal thresholds.
#![cfg(debug_assertions)]

use api::etcdserverpb as pb;
use knobs::SEED_VARIABLE;
use testkit::Scratch;
use testkit::etcd::{Client, Launch};

use crate::support::{compact, defragment};

const KEYS: u8 = 30;

/// Writes every key several times, deletes a third of them, and compacts.
fn write(client: &Client) {
    for round in 0..3 {
        for key in 1..=KEYS {
            client.put(&[key], &vec![round; 10 * usize::from(key)]).expect("put");
        }
    }
    let key = vec![10].into();
    let range_end = vec![20].into();
    let deletion = pb::DeleteRangeRequest { key, range_end, prev_kv: true };
    let deleted: pb::DeleteRangeResponse =
        client.call("KV/DeleteRange", &deletion).expect("delete");
    assert_eq!(deleted.prev_kvs.len(), 10);
    compact(client, 50, true);
    defragment(client).expect("defragmented");
}

#[test]
fn the_knobs_change_neither_the_data_nor_its_hash() {
    let results = [None, Some(1), Some(2), Some(3)].map(|seed: Option<u64>| {
        let scratch = Scratch::new("knobs");
        let start = |seed: Option<u64>| {
            let launch = Launch::new(&scratch.data());
            match seed {
                Some(seed) => launch.env(SEED_VARIABLE, &seed.to_string()).start(),
                None => launch.start(),
            }
        };
        let server = start(seed);
        write(&server.client());
        let log = server.terminate().lines.concat();
        // Without this line, the suites would pass on a build that ignores the seed.
        assert!(seed.is_none_or(|seed| log.contains(&knobs::describe(seed))), "{log}");

        // The files do not depend on the values with which they were written.
        let server = start(seed.map(|seed| seed + 1));
        let client = server.client();
        let hash: pb::HashKvResponse =
            client.call("Maintenance/HashKV", &pb::HashKvRequest::default()).expect("a hash");
        (client.all().expect("the keys"), hash.hash)
    });
    assert!(results.iter().all(|result| *result == results[0]), "{results:?}");
}
