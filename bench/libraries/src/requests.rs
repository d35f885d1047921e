//! The workloads of the clients, on one connection to a server in another process.
//!
//! The arguments of a program are `ENDPOINT OPERATION CALLERS COUNT`. Keys are numbered, and each
//! value begins with its key, so that every response can be checked.

use std::ops::Range;

use tokio::task::JoinSet;

use crate::{Result, Stopwatch, argument};

/// How many keys there are. `get` and `list` need all of them, which `put` writes with this count.
pub const KEYS: u64 = 10_000;
/// The line that `watch` prints when another process may begin to write.
pub const WATCHING: &str = "watching";

const PREFIX: &str = "/benchmark/keys/";
const VALUE_BYTES: usize = 256;

/// A key as the server has returned it.
#[derive(Clone, Copy, Debug)]
pub struct Record<'a> {
    /// The key.
    pub key: &'a [u8],
    /// Its value.
    pub value: &'a [u8],
    /// The revision of its last change.
    pub revision: i64,
}

/// Gets each key of a response.
pub trait Visit: FnMut(Record<'_>) + Send {}

impl<F: FnMut(Record<'_>) + Send> Visit for F {}

/// A future that a task can await.
pub trait Call<T = ()>: Future<Output = Result<T>> + Send {}

impl<T, F: Future<Output = Result<T>> + Send> Call<T> for F {}

/// A handle to a connection.
pub trait Client: Clone + Send + 'static {
    /// A watch that the server has created.
    type Watcher: Send;

    /// Connects to a server.
    fn connect(endpoint: &str) -> impl Call<Self>;

    /// Sets a key, and returns the new revision.
    fn put(&mut self, key: Vec<u8>, value: Vec<u8>) -> impl Call<i64>;

    /// Reads a key, or all keys with this prefix.
    fn get(&mut self, key: Vec<u8>, is_prefix: bool, visit: impl Visit) -> impl Call;

    /// Watches all keys with this prefix.
    fn watch(&mut self, prefix: &str) -> impl Call<Self::Watcher>;

    /// Waits for the next response of a watch.
    fn next_events(watcher: &mut Self::Watcher, visit: impl Visit) -> impl Call;
}

/// Runs the workload that the command line describes.
pub fn run<C: Client>() -> Result {
    let endpoint: String = argument(1, "an endpoint")?;
    let operation: String = argument(2, "an operation")?;
    let callers = argument(3, "the number of callers")?;
    let count: u64 = argument(4, "the number of operations")?;
    crate::runtime()?.block_on(async {
        let mut client = C::connect(&endpoint).await?;
        // A client may connect only for its first request.
        client.get(key(0), false, |_: Record<'_>| {}).await?;
        let stopwatch = Stopwatch::start();
        let mut tasks = JoinSet::new();
        for caller in 0..callers {
            let client = client.clone();
            let share = count * caller / callers..count * (caller + 1) / callers;
            match operation.as_str() {
                "put" => tasks.spawn(put(client, share)),
                "get" => tasks.spawn(get(client, share)),
                "list" => tasks.spawn(list(client, share)),
                "watch" => tasks.spawn(watch(client, share)),
                _ => return Err("the operation must be put, get, list or watch".into()),
            };
        }
        tasks.join_all().await.into_iter().collect::<Result>()?;
        stopwatch.report(count);
        Ok(())
    })
}

fn key(number: u64) -> Vec<u8> {
    format!("{PREFIX}{:08}", number % KEYS).into_bytes()
}

fn is_intact(record: Record<'_>) -> bool {
    record.value.len() == VALUE_BYTES && record.value.starts_with(record.key)
}

fn ensure(condition: bool, failure: &str) -> Result {
    if condition { Ok(()) } else { Err(failure.into()) }
}

async fn put(mut client: impl Client, numbers: Range<u64>) -> Result {
    let mut last_revision = 0;
    for key in numbers.map(key) {
        let mut value = vec![b'x'; VALUE_BYTES];
        value[..key.len()].copy_from_slice(&key);
        let revision = client.put(key, value).await?;
        ensure(revision > last_revision, "a put has no new revision")?;
        last_revision = revision;
    }
    Ok(())
}

async fn get(mut client: impl Client, numbers: Range<u64>) -> Result {
    for key in numbers.map(key) {
        let mut is_found = false;
        let visit = |record: Record<'_>| is_found = record.key == key && is_intact(record);
        client.get(key.clone(), false, visit).await?;
        ensure(is_found, "a get has returned the wrong value")?;
    }
    Ok(())
}

async fn list(mut client: impl Client, lists: Range<u64>) -> Result {
    for _ in lists {
        let mut intact = 0;
        client
            .get(PREFIX.into(), true, |record: Record<'_>| intact += u64::from(is_intact(record)))
            .await?;
        ensure(intact == KEYS, "a list lacks keys")?;
    }
    Ok(())
}

async fn watch<C: Client>(mut client: C, events: Range<u64>) -> Result {
    let mut watcher = client.watch(PREFIX).await?;
    println!("{WATCHING}");
    let mut next_event = events.start;
    let mut last_revision = None;
    let mut is_complete = true;
    while next_event < events.end {
        let visit = |record: Record<'_>| {
            let is_next = last_revision.is_none_or(|last| record.revision == last + 1);
            is_complete &= is_next && is_intact(record);
            last_revision = Some(record.revision);
            next_event += 1;
        };
        C::next_events(&mut watcher, visit).await?;
    }
    ensure(is_complete, "a watch has lost, repeated or changed an event")
}
