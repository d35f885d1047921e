//! The client workloads on etcd-client, with its default settings.

use etcd_client::{
    Client, Event, GetOptions, KeyValue, KvClient, WatchClient, WatchOptions, WatchStream,
};
use libraries::Result;
use libraries::requests::{self, Record, Visit};

fn main() -> Result {
    requests::run::<Handle>()
}

#[derive(Clone)]
struct Handle {
    kv: KvClient,
    watch: WatchClient,
}

fn record(kv: &KeyValue) -> Record<'_> {
    Record { key: kv.key(), value: kv.value(), revision: kv.mod_revision() }
}

impl requests::Client for Handle {
    type Watcher = WatchStream;

    async fn connect(endpoint: &str) -> Result<Self> {
        let client = Client::connect([endpoint], None).await?;
        Ok(Self { kv: client.kv_client(), watch: client.watch_client() })
    }

    async fn put(&mut self, key: Vec<u8>, value: Vec<u8>) -> Result<i64> {
        Ok(self.kv.put(key, value, None).await?.header().ok_or("no header")?.revision())
    }

    async fn get(&mut self, key: Vec<u8>, is_prefix: bool, visit: impl Visit) -> Result {
        let options = is_prefix.then(|| GetOptions::new().with_prefix());
        self.kv.get(key, options).await?.kvs().iter().map(record).for_each(visit);
        Ok(())
    }

    async fn watch(&mut self, prefix: &str) -> Result<WatchStream> {
        let mut stream = self.watch.watch(prefix, Some(WatchOptions::new().with_prefix())).await?;
        match stream.message().await? {
            Some(response) if response.created() => Ok(stream),
            _ => Err("the watch was not created".into()),
        }
    }

    async fn next_events(stream: &mut WatchStream, visit: impl Visit) -> Result {
        let response = stream.message().await?.ok_or("the watch has ended")?;
        response.events().iter().filter_map(Event::kv).map(record).for_each(visit);
        Ok(())
    }
}
