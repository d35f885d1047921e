//! Listings against a model, through `RangeStream` and through `Range` alone.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use client::{Client, Config, Put};
use testkit::etcd::embedded::{self, Endpoints as _, TestCluster};

use super::{Depth, ListRequest, read_page};
use crate::store::{KeySpan, Store};
use crate::wire::Base64;

/// Short keys from the bytes around the slash and at both ends of the order, and folders that are
/// large enough to skip.
fn keys() -> BTreeSet<Vec<u8>> {
    let mut random = fastrand::Rng::with_seed(7);
    let mut key = || (0..random.usize(1..7)).map(|_| b"\0./0a/\xff"[random.usize(..7)]).collect();
    let mut keys: BTreeSet<Vec<u8>> = std::iter::repeat_with(&mut key).take(600).collect();
    for folder in [&b"a/big/"[..], b"a/big0/", b"a/big1/", b"a/big9/", b"a/c/", b"\xff\xff/"] {
        keys.extend((0..300).map(|number| [folder, number.to_string().as_bytes()].concat()));
    }
    keys
}

fn model(keys: &BTreeSet<Vec<u8>>, prefix: &[u8], depth: Depth) -> Vec<Vec<u8>> {
    let entry = |name: &[u8]| match depth {
        Depth::OneLevel => {
            name.split_inclusive(|byte| *byte == b'/').next().unwrap_or_default().to_vec()
        }
        Depth::All => name.to_vec(),
    };
    let names: BTreeSet<_> =
        keys.iter().filter_map(|key| key.strip_prefix(prefix)).map(entry).collect();
    names.iter().map(|name| [prefix, name].concat()).collect()
}

async fn all_pages(
    store: &Store,
    prefix: &'static [u8],
    depth: Depth,
    limit: usize,
) -> Vec<Vec<u8>> {
    let prefix = Base64(Bytes::from_static(prefix));
    let span = KeySpan::of_prefix(&prefix.0);
    let mut request = ListRequest {
        prefix,
        parts: Vec::new(),
        value_parts: Vec::new(),
        cursor: None,
        limit: Some(limit),
    };
    let mut keys = Vec::new();
    loop {
        let page = read_page(store, vec![span.clone()], &request, depth).await.expect("a page");
        assert!(page.entries.len() <= limit);
        keys.extend(page.entries.iter().map(|entry| entry.key.0.to_vec()));
        let Some(cursor) = page.cursor else { return keys };
        request.cursor = Some(cursor);
    }
}

async fn compare_with_model(endpoint: String) {
    let client = Client::connect(Config::new([endpoint])).await.expect("a client");
    let keys = keys();
    for batch in Vec::from_iter(&keys).chunks(128) {
        let txn = batch.iter().fold(client.txn(), |txn, key| txn.then(Put::new(&key[..], "")));
        txn.await.expect("puts");
    }
    for has_range_stream in [true, false] {
        let store = Store::new(&client, Duration::from_secs(60), None);
        if !has_range_stream {
            store.disable_range_stream();
        }
        for prefix in
            [&b""[..], b"/", b"//", b"a/", b"a/big", b"\0", b"\xff", b"\xff\xff/", b"none"]
        {
            for (depth, limit) in [(Depth::OneLevel, 3), (Depth::OneLevel, 1000), (Depth::All, 97)]
            {
                let listed = all_pages(&store, prefix, depth, limit).await;
                assert_eq!(
                    listed,
                    model(&keys, prefix, depth),
                    "{prefix:?} {depth:?} {has_range_stream}"
                );
            }
        }
    }
}

#[test]
fn pages_add_up_to_the_model() {
    let cluster = TestCluster::start(1).expect("a cluster");
    embedded::run(compare_with_model(cluster.address(0)));
}
