//! Database space usage: the largest prefixes and keys, for the web UI and `etcdctl usage`.
//!
//! [`measure`] reads every key with its value, at one revision, and keeps only sums.

mod largest;
mod writes;

use std::slice;
use std::time::Duration;

use bytes::Bytes;
use client::Client;
pub use metrics::quotas::{Amount, PrefixQuota, Quotas};
use serde::{Deserialize, Serialize};
use serde_json::json;

use self::largest::TopUsage;
use self::writes::Writes;
use crate::error::{Code, Error, Result};
use crate::reply::Sink;
use crate::store::{Fields, KeySpan, Scan, Store};
use crate::wire::{Base64, Key};

/// The maximum folder depth that is reported.
pub const DEPTH_MAX: usize = 16;
/// The maximum number of rows in a ranking.
pub const ROWS_MAX: usize = 1000;

/// The default number of rows in a ranking.
const DEFAULT_ROWS: usize = 20;

/// What to measure.
#[derive(Clone, Debug)]
pub struct Request {
    /// Only keys that begin with it are read.
    pub prefix: Bytes,
    /// How many levels below the prefix get rows, up to [`DEPTH_MAX`].
    pub depth: usize,
    /// The rows of each ranking, up to [`ROWS_MAX`].
    pub rows: usize,
    /// Whether the writes are counted in the history. This makes a member send all of it.
    pub history: bool,
}

/// The sums over some keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Sums {
    /// The number of keys.
    pub keys: u64,
    /// The bytes of their names and current values.
    pub bytes: u64,
    /// How often they were written since their creation. With [`Request::history`], the puts and
    /// deletions that are not compacted, also of keys that no longer exist.
    pub writes: u64,
    /// The bytes of the names and values of those writes; 0 without [`Request::history`].
    pub written: u64,
}

/// A folder or a key.
#[derive(Clone, Debug, Serialize)]
pub struct Row {
    #[serde(flatten)]
    key: Key,
    /// Whether the row stands for all keys that begin with its name.
    pub folder: bool,
    /// How many rows of the ranking contain this one.
    pub level: usize,
    /// The statistics of the row.
    #[serde(flatten)]
    pub sums: Sums,
}

impl Row {
    /// The name, with escapes for bytes that are not printable.
    #[must_use]
    pub fn text(&self) -> String {
        crate::wire::display(&self.key.0)
    }
}

/// The database file of one member.
#[derive(Clone, Debug, Serialize)]
pub struct File {
    /// The member's endpoint.
    pub endpoint: String,
    /// The bytes of the file, which count against the quota.
    pub size: u64,
    /// Servers before 3.6 do not report their quota.
    pub quota: Option<u64>,
    /// The size of the free pages, which defragmentation reclaims.
    pub free: u64,
    /// The bytes in use that current keys do not account for: their history, the file's structure,
    /// leases and users. It is known only if all keys were read.
    pub history_and_overhead: Option<u64>,
}

/// The result of [`measure`]. In each ranking, a folder is followed by its rows, and the largest
/// come first.
#[derive(Clone, Debug, Serialize)]
pub struct Usage {
    /// The revision at which the keys were read.
    pub revision: i64,
    /// Whether keys were left out because the user may not read them.
    pub restricted: bool,
    /// With [`Request::history`], the first revision whose writes are counted.
    pub writes_since: Option<i64>,
    /// The sums over all keys that were read.
    pub total: Sums,
    /// `None` if no member has reported its status.
    pub file: Option<File>,
    /// The fullest per-prefix quotas that apply to these keys; `None` if the member has none, or
    /// does not serve metrics.
    pub quotas: Option<Quotas>,
    /// The folders and keys with the most bytes.
    pub by_bytes: Vec<Row>,
    /// Those with the most keys.
    pub by_keys: Vec<Row>,
    /// Those that fill the history most, by its bytes; or, if it was not read, by their writes.
    pub by_writes: Vec<Row>,
}

/// Measures the keys with a prefix. `timeout` and `user` are those of [`Options`](crate::Options).
/// `progress` receives the number of keys and revisions that were read, and the total.
///
/// # Errors
/// A message for the user, if the cluster does not respond, denies access to the keys, or compacts
/// the revision meanwhile.
pub async fn measure(
    client: &Client,
    timeout: Duration,
    user: Option<String>,
    request: &Request,
    progress: impl FnMut(u64, u64),
) -> Result<Usage, String> {
    let store = Store::new(client, timeout, user);
    Box::pin(read(&store, request, progress)).await.map_err(|error| error.message)
}

#[derive(Debug, Deserialize)]
pub(crate) struct UsageRequest {
    prefix: Base64,
    depth: Option<usize>,
    limit: Option<usize>,
    #[serde(default)]
    history: bool,
}

/// Handles the `usage` route.
pub(crate) async fn stream(store: &Store, request: UsageRequest, sink: &Sink) -> Result<()> {
    let request = Request {
        prefix: request.prefix.0,
        depth: request.depth.unwrap_or(DEPTH_MAX),
        rows: request.limit.unwrap_or(DEFAULT_ROWS),
        history: request.history,
    };
    let progress = |done: u64, total: u64| {
        sink.try_send_line(
            &json!({ "type": "progress", "phase": "usage", "done": done, "total": total }),
        );
    };
    let mut line = json!(read(store, &request, progress).await?);
    line["type"] = "usage".into();
    sink.line(line).await;
    Ok(())
}

async fn read(
    store: &Store,
    request: &Request,
    mut progress: impl FnMut(u64, u64),
) -> Result<Usage> {
    let prefix_span = KeySpan::of_prefix(&request.prefix);
    let (spans, restricted, KeyCount { revision, count }) =
        match count(store, slice::from_ref(&prefix_span)).await {
            Err(error) if error.code == Code::Denied && store.user.is_some() => {
                let spans = store.readable_spans(&prefix_span).await?;
                let counted = count(store, &spans).await?;
                (spans, true, counted)
            }
            counted => (vec![prefix_span], false, counted?),
        };
    let revisions = if request.history { revision.unsigned_abs() } else { 0 };
    progress(0, revisions + count);
    // The database file is measured before the scan, so that its size corresponds to the revision.
    let file = file(store).await;
    let quotas = quotas(store, &spans, request.rows).await;

    let mut history = None;
    if request.history {
        let reached = |revision: i64| progress(revision.unsigned_abs(), revisions + count);
        let counting = Writes::count(store, &spans, revision, reached);
        history = Some(counting.await.map_err(explain_compaction)?);
    }
    let mut top_usage = TopUsage::new(request);
    let mut scan = Scan::new(store, spans, Fields::All, revision);
    let mut keys_read = 0;
    while let Some(keys) = scan.next().await.map_err(explain_compaction)? {
        for kv in &keys {
            let mut sums = Sums { writes: kv.version.unsigned_abs(), ..Sums::default() };
            if let Some(history) = &mut history {
                add_deleted_keys(&mut top_usage, history, Some(&kv.key));
                sums = history.take(&kv.key);
            }
            let bytes = (kv.key.len() + kv.value.len()) as u64;
            top_usage.add(&kv.key, Sums { keys: 1, bytes, ..sums });
        }
        keys_read += keys.len() as u64;
        progress(revisions + keys_read, revisions + count);
    }
    if let Some(history) = &mut history {
        add_deleted_keys(&mut top_usage, history, None);
    }
    let writes_since = history.map(|history| history.since);
    let (total, [by_bytes, by_keys, by_writes]) = top_usage.finish();

    let has_all_keys = request.prefix.is_empty() && !restricted;
    let file = file.map(|file| {
        let overhead = (file.size - file.free).saturating_sub(total.bytes);
        File { history_and_overhead: if has_all_keys { Some(overhead) } else { None }, ..file }
    });
    Ok(Usage {
        revision,
        restricted,
        writes_since,
        total,
        file,
        quotas,
        by_bytes,
        by_keys,
        by_writes,
    })
}

/// Adds the keys before `end` that only the history has.
fn add_deleted_keys(top_usage: &mut TopUsage, history: &mut Writes, end: Option<&Bytes>) {
    while let Some((key, sums)) = history.take_first_before(end) {
        top_usage.add(&key, sums);
    }
}

struct KeyCount {
    revision: i64,
    count: u64,
}

/// Returns the current revision, and the number of keys in the spans at that revision.
async fn count(store: &Store, spans: &[KeySpan]) -> Result<KeyCount> {
    let mut revision = 0;
    let mut keys = 0;
    for span in spans {
        let response = store.count(span, revision).await?;
        if revision == 0 {
            revision = response.header.unwrap_or_default().revision;
        }
        keys += u64::try_from(response.count).unwrap_or_default();
    }
    Ok(KeyCount { revision, count: keys })
}

/// The database file of the member that responds first.
async fn file(store: &Store) -> Option<File> {
    let query = |endpoint: String| async move {
        store.client.status(&endpoint).await.map(|status| (endpoint, status))
    };
    let (endpoint, status) = store.first_success(query).await?;
    let bytes = |bytes| u64::try_from(bytes).unwrap_or_default();
    Some(File {
        endpoint,
        size: bytes(status.db_size),
        quota: if status.db_size_quota > 0 { Some(bytes(status.db_size_quota)) } else { None },
        free: bytes(status.db_size).saturating_sub(bytes(status.db_size_in_use)),
        history_and_overhead: None,
    })
}

/// The quotas of the member that responds first, as far as they overlap `spans`.
async fn quotas(store: &Store, spans: &[KeySpan], rows: usize) -> Option<Quotas> {
    let query =
        |endpoint: String| async move { store.client.http(&endpoint, "/metrics", None).await };
    let response = store.first_success(query).await?;
    let mut quotas =
        Quotas::read(metrics::text::samples(&String::from_utf8_lossy(&response.body)))?;
    quotas.prefixes.retain(|quota| {
        let quota_span = KeySpan::of_prefix(&quota.prefix_bytes().into());
        spans.iter().any(|span| span.intersection(&quota_span).is_some())
    });
    quotas.prefixes.truncate(rows);
    Some(quotas)
}

fn explain_compaction(error: Error) -> Error {
    match error.code {
        Code::Compacted => Code::Compacted.with_message(
            "The cluster was compacted while its keys were read. Try again, or measure one folder at a time.",
        ),
        _ => error,
    }
}
