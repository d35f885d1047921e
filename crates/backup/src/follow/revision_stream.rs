//! Reads whole revisions from one watch stream.
//!
//! The client's own watcher resumes automatically, even on a cluster that was restored in the
//! meantime. A revision stream ends with its RPC instead, so that the backup process checks the
//! history first. While it is not read, flow control applies backpressure to the member.

use std::collections::VecDeque;

use api::etcdserverpb::watch_request::RequestUnion;
use api::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use api::service::Rpc;
use bytes::Bytes;
use client::relay::{Relay, Stream};
use client::{Client, EventType, KeyValue};
use prost::Message;

use crate::{Change, Discontinuity, Result, Revision};

pub(super) struct RevisionStream {
    /// Owns the connection of the stream.
    _client: Client,
    stream: Stream,
    cluster: u64,
    assembler: RevisionAssembler,
    /// How many responses have arrived. It shows progress within a large revision, too.
    pub(super) responses: u64,
}

impl RevisionStream {
    /// Watches all keys from a revision on. Returns when the member has accepted the watch.
    pub(super) async fn open(client: Client, cluster: u64, start_revision: i64) -> Result<Self> {
        let create = WatchCreateRequest {
            key: Bytes::from_static(&[0]),
            range_end: Bytes::from_static(&[0]),
            start_revision,
            fragment: true,
            ..WatchCreateRequest::default()
        };
        let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let relay = Relay::new(&client, None, true);
        let stream = relay.stream(Rpc::Watch, [request.encode_to_vec().into()]).await;
        let stream = stream.map_err(client::Error::from)?;
        let assembler = RevisionAssembler { next: start_revision, ..RevisionAssembler::default() };
        let mut revision_stream =
            Self { _client: client, stream, cluster, assembler, responses: 0 };
        revision_stream.receive().await?;
        Ok(revision_stream)
    }

    /// Waits for the next revision, which has no timestamps yet. This method is cancel safe.
    pub(super) async fn next(&mut self) -> Result<Revision> {
        loop {
            if let Some(revision) = self.assembler.complete_revisions.pop_front() {
                return Ok(revision);
            }
            self.receive().await?;
        }
    }

    /// The number of the revision that [`Self::next`] returns.
    pub(super) fn next_number(&self) -> i64 {
        let first = self.assembler.complete_revisions.front();
        first.map_or(self.assembler.next, |revision| revision.number)
    }

    /// Makes [`Self::next`] return its last revisions again.
    pub(super) fn put_back(&mut self, mut revisions: VecDeque<Revision>) {
        revisions.append(&mut self.assembler.complete_revisions);
        self.assembler.complete_revisions = revisions;
    }

    /// Whether a compaction has ended the stream by removing only the next expected revision.
    pub(super) fn is_only_next_compacted(&self) -> bool {
        self.assembler.compact_revision.checked_sub(1) == Some(self.assembler.next)
    }

    async fn receive(&mut self) -> Result {
        let message = self.stream.next().await.map_err(client::Error::from)?;
        let response = message.and_then(|message| WatchResponse::decode(message).ok());
        let response = response.ok_or(client::Error::Unexpected("the end of the watch stream"))?;
        if !response.events.is_empty()
            && response.header.is_some_and(|header| header.cluster_id != self.cluster)
        {
            return Err(client::Error::Unexpected("events of another cluster").into());
        }
        self.responses += 1;
        self.assembler.push(response)
    }
}

/// Groups events by revision. A fragment may end in the middle of one.
#[derive(Default)]
struct RevisionAssembler {
    complete_revisions: VecDeque<Revision>,
    /// The revision to which `changes` belong.
    next: i64,
    changes: Vec<Change>,
    /// The revision of the compaction that has ended the stream, or 0.
    compact_revision: i64,
}

impl RevisionAssembler {
    fn push(&mut self, response: WatchResponse) -> Result {
        if response.compact_revision != 0 {
            self.compact_revision = response.compact_revision;
            let cause =
                Discontinuity::Compacted { compacted: self.compact_revision, expected: self.next };
            return Err(cause.into());
        }
        if response.canceled {
            let text = response.cancel_reason.rsplit("desc = ").next().unwrap_or_default();
            let etcd_error = api::Error::from_message(text).map(client::Error::from);
            return Err(etcd_error
                .unwrap_or(client::Error::WatchCanceled(response.cancel_reason))
                .into());
        }
        for event in response.events {
            let is_delete = event.r#type() == EventType::Delete;
            let kv = event.kv.unwrap_or_default();
            if kv.mod_revision != self.next {
                self.finish_revision();
            }
            if kv.mod_revision != self.next {
                let cause =
                    Discontinuity::OutOfOrder { sent: kv.mod_revision, expected: self.next };
                return Err(cause.into());
            }
            let kv = if is_delete { KeyValue { key: kv.key, ..KeyValue::default() } } else { kv };
            self.changes.push(Change { is_delete, kv });
        }
        if !response.fragment {
            self.finish_revision();
        }
        Ok(())
    }

    fn finish_revision(&mut self) {
        if !self.changes.is_empty() {
            let mut changes = std::mem::take(&mut self.changes);
            changes.shrink_to_fit();
            self.complete_revisions.push_back(Revision {
                number: self.next,
                changes,
                ..Revision::default()
            });
            self.next = self.next.saturating_add(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_and_consecutive_revisions_come_out() {
        let mut assembler = RevisionAssembler { next: 2, ..RevisionAssembler::default() };
        let mut push = |revisions: &[i64], fragment| {
            let kvs = revisions
                .iter()
                .map(|&mod_revision| KeyValue { mod_revision, ..KeyValue::default() });
            let events =
                kvs.map(|kv| client::Event { kv: Some(kv), ..Default::default() }).collect();
            assembler.push(WatchResponse { events, fragment, ..WatchResponse::default() }).ok()?;
            Some(Vec::from_iter(
                assembler
                    .complete_revisions
                    .drain(..)
                    .map(|assembled| (assembled.number, assembled.changes.len())),
            ))
        };
        assert_eq!(push(&[2, 2, 3], true), Some(vec![(2, 2)]));
        assert_eq!(push(&[3], true), Some(vec![]));
        assert_eq!(push(&[3, 4], false), Some(vec![(3, 3), (4, 1)]));
        assert_eq!(push(&[6], false), None);
    }
}
