//! Reads past changes. Only a watch finds all of them, since a range does not show deleted keys.

use std::ops::RangeInclusive;
use std::time::Duration;

use client::Event;
use tokio::time::{Instant, timeout};

use super::{KeySpan, Store};
use crate::error::{Code, Error, Result};

/// A watch that is quiet for this long is asked whether it has caught up. etcd serves a watcher
/// that is behind every 100 ms, and ignores the question until then.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);
/// The minimum timeout between two responses. A member may read its whole history for one.
const TIMEOUT_MIN: Duration = Duration::from_secs(60);

/// The changes that a replay reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Changes {
    All,
    Deletions,
}

impl Store {
    /// Passes the changes of `span` in those of `revisions` that are not compacted to `visit`, in
    /// order. Returns the first revision that was read.
    pub(crate) async fn replay(
        &self,
        span: &KeySpan,
        revisions: RangeInclusive<i64>,
        changes: Changes,
        mut visit: impl FnMut(Event) -> Result<()>,
    ) -> Result<i64> {
        // A member reports progress only if all watchers of the stream have caught up.
        let client = self.client.with_watch_stream().with_require_leader();
        let watch = client.watch(span.start.clone()).range(span.range_end()).fragment();
        let watch = if changes == Changes::Deletions { watch.no_put() } else { watch };
        let (mut first, last) = revisions.into_inner();
        let mut watcher = watch.clone().start_revision(first).await?;
        let mut has_events = false;
        let mut heard_at = Instant::now();
        while first <= last {
            let response = match timeout(PROGRESS_INTERVAL, watcher.next()).await {
                Ok(Some(Err(client::Error::Compacted { revision }))) if !has_events => {
                    first = revision;
                    watcher = watch.clone().start_revision(first).await?;
                    continue;
                }
                Ok(response) => response.ok_or_else(Error::timed_out)??,
                Err(_) if heard_at.elapsed() < self.timeout.max(TIMEOUT_MIN) => {
                    client.request_progress();
                    continue;
                }
                Err(_) => {
                    return Err(Code::Unavailable.with_message(
                        "The member has not sent its history in time. If the endpoint is a proxy, give that of a member.",
                    ));
                }
            };
            // A response has all events of its revisions.
            let mut reached = response.header.revision;
            for event in response.events {
                reached = event.kv().mod_revision;
                has_events = true;
                heard_at = Instant::now();
                if reached <= last {
                    visit(event)?;
                }
            }
            if reached >= last {
                break;
            }
        }
        Ok(first)
    }
}
