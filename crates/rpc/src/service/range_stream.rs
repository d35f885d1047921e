//! `RangeStream` of `etcdserverpb.KV`.

use api::Error;
use api::error::transport;
use api::etcdserverpb::ResponseHeader;
use api::request::RangeRequestRef;
use api::response::{RangeResponseRef, RangeStreamResponseRef};
use http2::Account;
use mvcc::{RangeArgs, RangeResult, Reader, SortOrder, SortTarget};
use platform::Yielder;
use tokio::sync::oneshot;

use super::kv::{check_range, unmarshal_error};
use super::{CallStream, Next, Result, StreamProgress, reject_learner, store_error, submit};
use crate::call::users::CredentialsId;
use crate::call::{CallInfo, CallKey};
use crate::message::Frame;
use crate::observe::operation;
use crate::reactor_state::{ReactorState, ReadOp};
use crate::task::TaskMessage;

/// The state of a `RangeStream`. Its chunks all have the same revision, and are sent as fast as the
/// client reads.
#[derive(Debug)]
pub(crate) struct RangeStream {
    credentials: CredentialsId,
    cursor: Cursor,
    /// The chunk that a worker thread is reading.
    pending_chunk: Option<oneshot::Receiver<Result<Option<Chunk>>>>,
    /// Whether the next chunk has turned out too large, and the stream waits for
    /// [`RangeStream::resume`].
    is_paused: bool,
    /// Whether the next chunk is counted in the metrics already.
    is_counted: bool,
}

/// A response, and the position after it unless it is the last one.
#[derive(Debug)]
struct Chunk {
    frame: Frame,
    next: Option<Cursor>,
}

/// The part of the range that is not sent yet.
#[derive(Clone, Debug)]
struct Cursor {
    key: Vec<u8>,
    range_end: Vec<u8>,
    /// The revision to read; 0 until the first chunk is read, unless the client has named one.
    revision: i64,
    keys_only: bool,
    count_only: bool,
    /// The field by which each chunk is sorted.
    sort_target: SortTarget,
    /// The number of key-value pairs that may still be sent.
    remaining_kvs: usize,
    kvs_per_chunk: usize,
    /// The number of key-value pairs that were sent.
    count: usize,
    /// The store's current revision when the first chunk was read.
    header_revision: Option<i64>,
    /// The bytes of key-value pairs that may still be sent. This is a limit only for a stream that
    /// started on a congested connection.
    remaining_bytes: usize,
}

/// The value of a cursor's remaining count or size if it has no limit.
const UNLIMITED: usize = usize::MAX;

/// The number of key-value pairs in the first chunk.
const FIRST_CHUNK_KVS: usize = 10;
/// After this many key-value pairs, other threads get a chance to run.
const YIELD_INTERVAL_KVS: usize = 200;

/// `RangeStream`: sorting, except by key in ascending order, and filters by revision are rejected.
pub(crate) fn start(reactor: &mut ReactorState, call: &CallInfo, request: &[u8]) -> Result<Next> {
    let range = RangeRequestRef::decode(request).map_err(unmarshal_error)?;
    reject_learner(reactor)?;
    check_range(&range)?;
    // A sort target without an order is accepted, and sorts each chunk by itself.
    let is_sorted = range.sort_order == SortOrder::Descend as i32
        || (range.sort_order == SortOrder::Ascend as i32
            && range.sort_target != SortTarget::Key as i32);
    if is_sorted {
        return Err(Error::RangeStreamSort.into());
    }
    let filters = [
        range.min_mod_revision,
        range.max_mod_revision,
        range.min_create_revision,
        range.max_create_revision,
    ];
    if filters != [0; 4] {
        return Err(Error::RangeStreamFilter.into());
    }
    reactor.observer.start_request(call, || operation::range_stream(&range));
    if range.serializable {
        return serve(reactor, call, request);
    }
    submit::read_request(reactor, call, request, ReadOp::RangeStream)
}

/// Starts to send the response of a `RangeStream`, once the state is fresh enough.
pub(crate) fn serve(reactor: &mut ReactorState, call: &CallInfo, request: &[u8]) -> Result<Next> {
    let range = RangeRequestRef::decode(request).map_err(unmarshal_error)?;
    reactor.users.check_range(call.credentials, range.key, range.range_end)?;
    let cursor = Cursor {
        key: range.key.to_vec(),
        range_end: range.range_end.to_vec(),
        revision: range.revision,
        keys_only: range.keys_only,
        count_only: range.count_only,
        sort_target: SortTarget::try_from(range.sort_target).unwrap_or_default(),
        remaining_kvs: match usize::try_from(range.limit) {
            Ok(limit) if limit > 0 => limit,
            _ => UNLIMITED,
        },
        kvs_per_chunk: FIRST_CHUNK_KVS,
        count: 0,
        header_revision: None,
        remaining_bytes: if call.is_congested { Account::SMALL_BYTES_MAX } else { UNLIMITED },
    };
    let stream = RangeStream {
        credentials: call.credentials,
        cursor,
        pending_chunk: None,
        is_paused: false,
        is_counted: false,
    };
    Ok(Next::Stream(CallStream::Range(Box::new(stream))))
}

impl RangeStream {
    /// Writes the next message into the reactor's frame, or lets a worker thread read it.
    pub(crate) fn advance(
        &mut self,
        reactor: &mut ReactorState,
        call: CallKey,
    ) -> Result<StreamProgress> {
        // The user may have lost the permission since the stream started.
        reactor.users.check_range(self.credentials, &self.cursor.key, &self.cursor.range_end)?;
        let chunk = match &mut self.pending_chunk {
            _ if self.is_paused => None,
            Some(pending) => pending.try_recv().ok(),
            None => self.start_chunk(reactor, call),
        };
        let Some(chunk) = chunk.transpose()? else { return Ok(StreamProgress::Idle) };
        self.pending_chunk = None;
        let Some(Chunk { frame, next }) = chunk else {
            self.is_paused = true;
            return Ok(StreamProgress::Paused);
        };
        reactor.users.check_unchanged(self.credentials)?;
        reactor.frame = frame;
        self.is_counted = false;
        let Some(next) = next else { return Ok(StreamProgress::LastMessage) };
        self.cursor = next;
        Ok(StreamProgress::Message)
    }

    /// Lets a paused stream go on, whatever its size.
    pub(crate) fn resume(&mut self) {
        self.is_paused = false;
        self.cursor.remaining_bytes = UNLIMITED;
    }

    /// The bytes that the stream holds of its request.
    pub(crate) fn request_bytes(&self) -> usize {
        self.cursor.key.len() + self.cursor.range_end.len()
    }

    /// Returns the result of [`Cursor::read`] if the next chunk can be read at once.
    fn start_chunk(
        &mut self,
        reactor: &ReactorState,
        call: CallKey,
    ) -> Option<Result<Option<Chunk>>> {
        if !std::mem::replace(&mut self.is_counted, true) {
            reactor.link.metrics.mvcc_range_total.inc();
        }
        let cursor = self.cursor.clone();
        let reader = reactor.link.reader.clone();
        let header = reactor.header(0);
        let chunk_bytes = reactor.link.limits.max_request_bytes;
        if !reactor.is_inline && reader.is_short(&cursor.args()) {
            return Some(cursor.read(&reader, header, chunk_bytes));
        }
        let (sender, pending) = oneshot::channel();
        self.pending_chunk = Some(pending);
        let to_reactor = reactor.tasks.to_reactor.clone();
        tokio::task::spawn_blocking(move || {
            if !sender.is_closed() && sender.send(cursor.read(&reader, header, chunk_bytes)).is_ok()
            {
                let _ = to_reactor.send(TaskMessage::StreamReady(call));
            }
        });
        None
    }
}

impl Cursor {
    /// The range of the next chunk.
    fn args(&self) -> RangeArgs<'_> {
        RangeArgs {
            key: &self.key,
            range_end: &self.range_end,
            limit: i64::try_from(self.kvs_per_chunk.min(self.remaining_kvs)).unwrap_or(i64::MAX),
            revision: self.revision,
            keys_only: self.keys_only,
            // DIFF(etcd): in etcd, the next chunk begins after the key-value pair that is last by
            // the sort order, so that key-value pairs are left out or sent twice.
            sort_target: self.sort_target,
            ..RangeArgs::default()
        }
    }

    /// Reads the next chunk; `None` if it exceeds `remaining_bytes`. Later chunks approach the size
    /// `chunk_bytes`.
    fn read(
        mut self,
        reader: &Reader,
        header: ResponseHeader,
        chunk_bytes: usize,
    ) -> Result<Option<Chunk>> {
        if self.count_only {
            let RangeResult { revision, count, .. } = self.count_remaining(reader)?;
            let header = Some(ResponseHeader { revision, ..header });
            let response = RangeResponseRef { header, count, ..Default::default() };
            return Chunk::new(response, None).map(Some);
        }
        let mut kvs = Vec::new();
        let mut bytes = 0;
        let yielder = Yielder::default();
        let chunk = reader
            .range_chunk(&self.args(), |kv| {
                bytes += kv.len();
                if bytes > self.remaining_bytes {
                    return;
                }
                kvs.push(kv.to_owned());
                if kvs.len() % YIELD_INTERVAL_KVS == 0 {
                    yielder.yield_if_due();
                }
            })
            .map_err(|error| store_error(&error))?;
        let Some(remaining_bytes) = self.remaining_bytes.checked_sub(bytes) else {
            return Ok(None);
        };
        self.remaining_bytes = remaining_bytes;
        let revision = *self.header_revision.get_or_insert(chunk.revision);
        if self.revision <= 0 {
            self.revision = revision;
        }
        self.count += chunk.rows;
        self.remaining_kvs -= chunk.rows.min(self.remaining_kvs);
        self.adapt_chunk_size(bytes, chunk_bytes);
        let more = chunk.next.is_some();
        self.key = chunk.next.unwrap_or_default();
        let response = RangeResponseRef { kvs: &kvs, ..RangeResponseRef::default() };
        if more && self.remaining_kvs > 0 {
            return Chunk::new(response, Some(self)).map(Some);
        }
        let unsent_count = if more { self.count_remaining(reader)?.count } else { 0 };
        let count = i64::try_from(self.count).unwrap_or(i64::MAX) + unsent_count;
        let header = Some(ResponseHeader { revision, ..header });
        Chunk::new(RangeResponseRef { header, more, count, ..response }, None).map(Some)
    }

    /// Counts the keys from `key` to the end of the range.
    fn count_remaining(&self, reader: &Reader) -> Result<RangeResult> {
        let args = RangeArgs { count_only: true, ..self.args() };
        reader.range(&args, |_| ()).map_err(|error| store_error(&error))
    }

    /// Doubles the size of the next chunk if the last one was small, and halves it if the last one
    /// was large.
    fn adapt_chunk_size(&mut self, last_bytes: usize, chunk_bytes: usize) {
        if last_bytes < chunk_bytes / 2 {
            self.kvs_per_chunk = self.kvs_per_chunk.saturating_mul(2);
        } else if last_bytes > chunk_bytes.saturating_mul(2) {
            self.kvs_per_chunk = (self.kvs_per_chunk / 2).max(1);
        }
    }
}

impl Chunk {
    fn new(range_response: RangeResponseRef<'_>, next: Option<Cursor>) -> Result<Self> {
        let mut frame = Frame::default();
        frame.set(&RangeStreamResponseRef { range_response }).map_err(|error| {
            transport::streaming_message_larger_than_max(
                error.len as u64,
                api::frame::MESSAGE_BYTES_MAX as u64,
            )
        })?;
        Ok(Self { frame, next })
    }
}
