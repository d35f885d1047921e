//! The commands `range` and `txn-mixed`.

use client::{Client, Get};

use crate::keys;
use crate::load::{RequestResult, run_load, run_mixed_load};
use crate::session::{Failure, Session, print};

/// The options of a range request.
#[derive(Clone, Debug)]
struct RangeOptions {
    key: Vec<u8>,
    range_end: Vec<u8>,
    limit: i64,
    is_prefix: bool,
    is_serializable: bool,
    is_count_only: bool,
    is_keys_only: bool,
    is_streamed: bool,
    is_paginated: bool,
}

impl RangeOptions {
    fn get(&self, client: &Client, key: Vec<u8>) -> Get<Client> {
        let mut get = client.get(key).limit(self.limit);
        if self.is_prefix && self.range_end.is_empty() {
            get = get.range(client::prefix_end(&self.key));
        } else if !self.range_end.is_empty() {
            get = get.range(self.range_end.clone());
        }
        if self.is_serializable {
            get = get.serializable();
        }
        if self.is_count_only {
            get = get.count_only();
        }
        if self.is_keys_only {
            get = get.keys_only();
        }
        get
    }

    async fn run(self, client: Client) -> RequestResult {
        let mut key = self.key.clone();
        loop {
            let get = self.get(&client, key);
            let mut last_key = None;
            let mut has_more = false;
            if self.is_streamed {
                let mut stream = get.stream().await?;
                while let Some(chunk) = stream.next().await? {
                    last_key = chunk.kvs.last().map(|kv| kv.key.clone()).or(last_key);
                    has_more = chunk.more;
                }
            } else {
                let response = get.await?;
                last_key = response.kvs.last().map(|kv| kv.key.clone());
                has_more = response.more;
            }
            match last_key {
                Some(last_key) if self.is_paginated && has_more => {
                    key = [&last_key[..], &[0]].concat();
                }
                _ => return Ok(()),
            }
        }
    }
}

pub(crate) async fn range(session: &Session) -> Result<(), Failure> {
    let (key, range_end) = match session.input.args.as_slice() {
        [key] => (key.clone(), Vec::new()),
        [key, range_end] => (key.clone(), range_end.clone()),
        args => {
            let count = args.len();
            return Err(Failure::from(format!(
                "expected at most a key and a range end, got {count}"
            )));
        }
    };
    let options = RangeOptions {
        key,
        range_end,
        limit: session.input.int("limit"),
        is_prefix: session.input.bool("prefix"),
        is_serializable: session.is_serializable()?,
        is_count_only: session.input.bool("count-only"),
        is_keys_only: session.input.bool("keys-only"),
        is_streamed: session.input.bool("stream"),
        is_paginated: session.input.bool("paginate"),
    };
    if options.is_paginated && options.limit <= 0 {
        return Err(Failure::from("--paginate requires --limit"));
    }
    let workload = session.workload("total", "rate")?;
    let clients = session.clients().await?;
    let report = run_load(&clients, workload, session.per_second_stats(), move |client, _| {
        options.clone().run(client)
    });
    session.report("", "range", &report.await?);
    Ok(())
}

const READ: usize = 0;
const WRITE: usize = 1;

pub(crate) async fn txn_mixed(session: &Session) -> Result<(), Failure> {
    let key_space = session.positive("key-space-size")?;
    let key_size = session.size("key-size")?;
    let value = session.size("val-size")?;
    let value = keys::random(value);
    let is_serializable = session.is_serializable()?;
    let range_end = session.input.bytes("end-key").to_vec();
    let limit = session.input.int("limit");
    let ratio = session.input.float("rw-ratio").max(0.0);
    let workload = session.workload("total", "rate")?;
    let clients = session.clients().await?;
    let request = move |client: Client, number| {
        let is_read = fastrand::f64() < ratio / (1.0 + ratio);
        let txn = if is_read {
            let mut get = if range_end.is_empty() {
                Get::new("").prefix()
            } else {
                Get::new("").range(range_end.clone())
            };
            get = get.limit(limit);
            client.txn().then(if is_serializable { get.serializable() } else { get })
        } else {
            let key = keys::key(number % key_space, key_size);
            client.txn().then(client::Put::new(key, value.clone()))
        };
        async move { (if is_read { READ } else { WRITE }, txn.await.map(drop)) }
    };
    let reports =
        run_mixed_load(&clients, workload, session.per_second_stats(), 2, request).await?;
    for (kind, name) in [(READ, "Read"), (WRITE, "Write")] {
        let report = &reports[kind];
        if !session.input.bool("json") {
            print(&format!("Total {name} Ops: {}\nDetails:", report.success_count()));
        }
        session.report("", &format!("txn-mixed-{}", name.to_lowercase()), report);
        print("\n");
    }
    Ok(())
}
