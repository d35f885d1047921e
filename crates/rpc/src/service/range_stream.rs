//! `RangeStream` of `etcdserverpb.KV`.

use api::Error;
use api::error::transport;
use api::etcdserverpb::ResponseHeader;
use api::request::RangeRequestRef;
use http2::Account;
use mvcc::{Pinned, RangeArgs, RangeResult, Reader, Record, SortOrder, SortTarget};
use platform::Yielder;
use tokio::sync::{mpsc, oneshot};

use super::kv::{COUNT_FIELD, KVS_FIELD, MORE_FIELD, check_range, unmarshal_error};
use super::{CallStream, Next, Result, StreamProgress, reject_learner, store_error, submit};
use crate::call::users::CredentialsId;
use crate::call::{CallInfo, CallKey};
use crate::member::range_memory::RangeReservation;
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
    pending_chunk: Option<oneshot::Receiver<Result<Read>>>,
    /// Whether the next chunk has turned out too large, and the stream waits for
    /// [`RangeStream::resume`].
    is_paused: bool,
    /// Whether the next chunk is counted in the metrics already.
    is_counted: bool,
}

/// The result of reading the next chunk.
#[derive(Debug)]
enum Read {
    /// A response, and the position after it unless it is the last one.
    Chunk(Box<Frame>, Option<Cursor>),
    /// The chunk needs at least this size, which is more than it was allowed.
    TooLarge(usize),
}

/// The memory that the next chunk may use.
#[derive(Debug)]
struct Allowance {
    bytes: usize,
    /// A chunk of one key-value pair may have this size.
    single_kv_bytes: usize,
    reservation: Option<RangeReservation>,
}

/// The range, and how much of it has been sent.
#[derive(Clone, Debug)]
struct Cursor {
    key: Vec<u8>,
    range_end: Vec<u8>,
    /// The first key of the next chunk; `None` before the first chunk.
    next_key: Option<Vec<u8>>,
    /// The revision to read; 0 until the first chunk is read, unless the client has named one.
    revision: i64,
    keys_only: bool,
    count_only: bool,
    /// The field by which the range is sorted, in ascending order.
    sort_target: SortTarget,
    /// The number of key-value pairs that may still be sent.
    remaining_kvs: usize,
    /// The most key-value pairs in the next chunk. It doubles while chunks are small, as in etcd.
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
/// The size of a chunk's key-value pairs, unless a single one is larger.
const CHUNK_BYTES_MAX: usize = 2 << 20;
/// The most bytes that a tag and a length add to a key-value pair below 256 MiB.
const KV_OVERHEAD_BYTES: usize = 5;
/// The protobuf field number of the response in a `RangeStreamResponse`.
const RESPONSE_FIELD: u8 = 1;
/// After this many key-value pairs, other threads get a chance to run.
const YIELD_INTERVAL_KVS: usize = 200;

/// `RangeStream`: sorting, except by key in ascending order, and filters by revision are rejected.
pub(crate) fn start(reactor: &mut ReactorState, call: &CallInfo, request: &[u8]) -> Result<Next> {
    let range = RangeRequestRef::decode(request).map_err(unmarshal_error)?;
    reject_learner(reactor)?;
    check_range(&range)?;
    // A sort target without an order is accepted.
    // DIFF(etcd): etcd then sorts each chunk by itself, and leaves out or repeats keys.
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
        next_key: None,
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
        let mut read = match &mut self.pending_chunk {
            _ if self.is_paused => None,
            Some(pending) => pending.try_recv().ok(),
            None => self.start_chunk(reactor, call),
        };
        if let Some(Ok(Read::TooLarge(bytes))) = read
            && bytes <= self.cursor.remaining_bytes
        {
            self.start_large_chunk(reactor, call, bytes);
            read = None;
        }
        let Some(read) = read.transpose()? else { return Ok(StreamProgress::Idle) };
        self.pending_chunk = None;
        let Read::Chunk(frame, next) = read else {
            self.is_paused = true;
            return Ok(StreamProgress::Paused);
        };
        reactor.users.check_unchanged(self.credentials)?;
        reactor.frame = *frame;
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
        let Cursor { key, range_end, next_key, .. } = &self.cursor;
        key.len() + range_end.len() + next_key.as_ref().map_or(0, Vec::len)
    }

    /// Returns the result of [`Cursor::read`] if the next chunk can be read at once.
    fn start_chunk(&mut self, reactor: &ReactorState, call: CallKey) -> Option<Result<Read>> {
        if !std::mem::replace(&mut self.is_counted, true) {
            reactor.link.metrics.mvcc_range_total.inc();
        }
        let allowance = match &reactor.link.state.range_memory {
            None => {
                Allowance { single_kv_bytes: UNLIMITED, ..Allowance::new(CHUNK_BYTES_MAX, None) }
            }
            Some(memory) => match memory.try_reserve_chunk(CHUNK_BYTES_MAX) {
                None => Allowance::new(Account::SMALL_BYTES_MAX, None),
                reservation => Allowance::new(CHUNK_BYTES_MAX, reservation),
            },
        };
        let reader = &reactor.link.reader;
        if !reactor.is_inline && reader.is_short(&self.cursor.args()) {
            return Some(self.cursor.clone().read(reader, reactor.header(0), allowance));
        }
        self.prepare_worker(reactor, call).start(Ok(allowance));
        None
    }

    /// Reads a key-value pair of this size once there is memory for it.
    fn start_large_chunk(&mut self, reactor: &ReactorState, call: CallKey, bytes: usize) {
        let mut worker = self.prepare_worker(reactor, call);
        let Some(memory) = reactor.link.state.range_memory.clone() else {
            return worker.start(Ok(Allowance::new(bytes, None)));
        };
        tokio::spawn(async move {
            let reservation = tokio::select! {
                reservation = memory.reserve_chunk(bytes) => reservation,
                () = worker.sender.closed() => return,
            };
            worker.start(reservation.map(|reservation| Allowance::new(bytes, Some(reservation))));
        });
    }

    fn prepare_worker(&mut self, reactor: &ReactorState, call: CallKey) -> Worker {
        let (sender, pending) = oneshot::channel();
        self.pending_chunk = Some(pending);
        Worker {
            cursor: self.cursor.clone(),
            reader: reactor.link.reader.clone(),
            header: reactor.header(0),
            call,
            sender,
            to_reactor: reactor.tasks.to_reactor.clone(),
        }
    }
}

/// What a worker thread needs to read the next chunk.
struct Worker {
    cursor: Cursor,
    reader: Reader,
    header: ResponseHeader,
    call: CallKey,
    sender: oneshot::Sender<Result<Read>>,
    to_reactor: mpsc::UnboundedSender<TaskMessage>,
}

impl Worker {
    fn start(self, allowance: Result<Allowance>) {
        let Self { cursor, reader, header, call, sender, to_reactor } = self;
        let read = move |allowance| cursor.read(&reader, header, allowance);
        tokio::task::spawn_blocking(move || {
            if !sender.is_closed() && sender.send(allowance.and_then(read)).is_ok() {
                let _ = to_reactor.send(TaskMessage::StreamReady(call));
            }
        });
    }
}

impl Allowance {
    fn new(bytes: usize, reservation: Option<RangeReservation>) -> Self {
        Self { bytes, single_kv_bytes: bytes, reservation }
    }
}

impl Cursor {
    /// The range, with the limit of the next chunk.
    fn args(&self) -> RangeArgs<'_> {
        RangeArgs {
            key: &self.key,
            range_end: &self.range_end,
            limit: i64::try_from(self.kvs_per_chunk.min(self.remaining_kvs)).unwrap_or(i64::MAX),
            revision: self.revision,
            keys_only: self.keys_only,
            sort_target: self.sort_target,
            ..RangeArgs::default()
        }
    }

    /// Reads the next chunk, within the allowance and `remaining_bytes`.
    fn read(
        mut self,
        reader: &Reader,
        header: ResponseHeader,
        allowance: Allowance,
    ) -> Result<Read> {
        // No compaction may come between the chunk and the count of the keys after it.
        let store = reader.pin();
        let mut frame = Frame::default();
        frame.start_message();
        if self.count_only {
            let RangeResult { revision, count, .. } = self.count_all(&store)?;
            frame.number(COUNT_FIELD, count.cast_unsigned());
            return finish(frame, Some(ResponseHeader { revision, ..header }), None, None);
        }
        let bytes_max = allowance.bytes.min(self.remaining_bytes);
        let single_kv_bytes_max = allowance.single_kv_bytes.min(self.remaining_bytes);
        let mut bytes = 0;
        let mut rejected_bytes = None;
        let fits = |kv_bytes| {
            let total = bytes + kv_bytes + KV_OVERHEAD_BYTES;
            if total > if bytes == 0 { single_kv_bytes_max } else { bytes_max } {
                rejected_bytes = Some(total - bytes);
                return false;
            }
            bytes = total;
            true
        };
        let mut kv_count = 0;
        let yielder = Yielder::default();
        let chunk = store
            .range_chunk_while(&self.args(), self.next_key.as_deref(), fits, |kv| {
                // The chunk may wait for the client, so it must not refer to the database file.
                frame.record(KVS_FIELD, &if kv.is_in_file() { Record::Made(&kv) } else { kv });
                kv_count += 1;
                if kv_count % YIELD_INTERVAL_KVS == 0 {
                    yielder.yield_if_due();
                }
            })
            .map_err(|error| store_error(&error))?;
        match rejected_bytes {
            // On a congested connection, no part of a large stream goes ahead of small responses.
            Some(kv_bytes) if chunk.records == 0 || bytes + kv_bytes > self.remaining_bytes => {
                return Ok(Read::TooLarge(bytes + kv_bytes));
            }
            // Records are looked up in batches, and few should be looked up in vain.
            Some(_) => self.kvs_per_chunk = chunk.records,
            None if bytes <= bytes_max / 2 => self.kvs_per_chunk *= 2,
            None => {}
        }
        self.remaining_bytes -= bytes;
        let revision = *self.header_revision.get_or_insert(chunk.revision);
        if self.revision <= 0 {
            self.revision = revision;
        }
        self.count += chunk.records;
        self.remaining_kvs -= chunk.records.min(self.remaining_kvs);
        let more = chunk.next.is_some();
        self.next_key = chunk.next;
        if more && self.remaining_kvs > 0 {
            return finish(frame, None, allowance.reservation, Some(self));
        }
        let count =
            if more { self.count_all(&store)?.count.cast_unsigned() } else { self.count as u64 };
        frame.number(MORE_FIELD, u64::from(more));
        frame.number(COUNT_FIELD, count);
        finish(frame, Some(ResponseHeader { revision, ..header }), allowance.reservation, None)
    }

    /// Counts the keys of the whole range.
    fn count_all(&self, store: &Pinned) -> Result<RangeResult> {
        let args = RangeArgs { count_only: true, ..self.args() };
        store.range(&args, |_| ()).map_err(|error| store_error(&error))
    }
}

/// Completes a chunk. Its reservation is released as the client reads it.
fn finish(
    mut frame: Frame,
    header: Option<ResponseHeader>,
    reservation: Option<RangeReservation>,
    next: Option<Cursor>,
) -> Result<Read> {
    if let Some(reservation) = reservation
        && frame.len() > Account::SMALL_BYTES_MAX
    {
        frame.start_chunk(0);
        frame.wrap_kv_chunks(|bytes| reservation.distribute_over(bytes));
    }
    frame.finish_nested(RESPONSE_FIELD, header).map_err(|error| {
        transport::streaming_message_larger_than_max(
            error.len as u64,
            api::frame::MESSAGE_BYTES_MAX as u64,
        )
    })?;
    Ok(Read::Chunk(Box::new(frame), next))
}
