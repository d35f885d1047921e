//! The client workloads on our `client`, with its default settings.

use std::time::Duration;

use client::{Client, Config, KeyValue, Watcher};
use libraries::Result;
use libraries::requests::{self, Record, Visit};

/// How long the server may take to start.
const SERVER_START: Duration = Duration::from_secs(60);

fn main() -> Result {
    requests::run::<Handle>()
}

#[derive(Clone)]
struct Handle(Client);

fn record(kv: &KeyValue) -> Record<'_> {
    Record { key: &kv.key, value: &kv.value, revision: kv.mod_revision }
}

impl requests::Client for Handle {
    type Watcher = Watcher;

    async fn connect(endpoint: &str) -> Result<Self> {
        let config = Config::new([endpoint]).first_connection_timeout(SERVER_START);
        Ok(Self(Client::connect(config).await?))
    }

    async fn put(&mut self, key: Vec<u8>, value: Vec<u8>) -> Result<i64> {
        Ok(self.0.put(key, value).await?.header().revision)
    }

    async fn get(&mut self, key: Vec<u8>, is_prefix: bool, visit: impl Visit) -> Result {
        let get = self.0.get(key);
        let response = if is_prefix { get.prefix() } else { get }.await?;
        response.kvs.iter().map(record).for_each(visit);
        Ok(())
    }

    async fn watch(&mut self, prefix: &str) -> Result<Watcher> {
        Ok(self.0.watch(prefix).prefix().await?)
    }

    async fn next_events(watcher: &mut Watcher, visit: impl Visit) -> Result {
        let response = watcher.next().await.ok_or("the watch has ended")??;
        response.events.iter().map(|event| record(event.kv())).for_each(visit);
        Ok(())
    }
}
