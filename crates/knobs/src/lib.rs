//! The internal thresholds that choose a path and never change a result, such as inline or on a
//! worker, copied or referenced, and the sizes of chunks, steps and batches.
//!
//! Most of these paths begin at sizes that ordinary tests never reach. A [`Knob`] is a constant in
//! ordinary builds. The build of the tests has the feature `seeded` and debug assertions. Only with
//! both does a process read [`SEED_VARIABLE`], and draw a tiny value for most knobs from it. A
//! value depends only on the seed and the knob's name, and stays the same while the process runs.
//!
//! These are no knobs: a limit that refuses something, a timeout, a stored format, a size that
//! clients rely on, and a buffer that decides whether a compaction cancels a slow watcher. Nor is
//! the size of a batch of forwarded keep-alives, because each batch in flight needs a connection.
//!
//! The table below declares each knob with its production value and the range of its tiny values. A
//! range begins at the least value that the code supports, unless that would only make the tests
//! slow, such as with an fsync for each record. It ends within the sizes of ordinary tests.

mod values;

use self::values::Declaration;
pub use self::values::{Knob, SEED_VARIABLE, describe, seed};

macro_rules! knobs {
    ($($(#[$doc:meta])+ $name:ident = $production:expr, tiny $tiny:expr;)+) => {
        #[allow(non_camel_case_types, reason = "the variants have the names of the constants")]
        enum Index {
            $($name,)+
        }

        $(
            $(#[$doc])+
            pub const $name: Knob = Knob { index: Index::$name as usize, production: $production };
        )+

        const DECLARATIONS: [Declaration; [$($name),+].len()] =
            [$(Declaration { name: stringify!($name), production: $production, tiny: $tiny },)+];
    };
}

knobs! {
    // Ranges and transactions.

    /// The most keys that a short range visits in the index. A longer one runs on a worker thread,
    /// or after apply if it is part of a write.
    SHORT_RANGE_KEYS_MAX = 1024, tiny 1..=4;
    /// The most records that a short range reads from the backend.
    SHORT_RANGE_RECORDS_MAX = 128, tiny 0..=2;
    /// The most keys that a transaction visits if it is so cheap that other requests may wait for
    /// it.
    SHORT_TXN_KEYS_MAX = 2048, tiny 0..=2;
    /// The most bytes that such a transaction reads or returns.
    SHORT_TXN_BYTES_MAX = 2 << 20, tiny 0..=32;
    /// A transaction with at most this many ranges and returned key-value pairs is not measured.
    UNMEASURED_TXN_WEIGHT_MAX = 4, tiny 0..=0;
    /// The revocation of a lease with more keys is assumed to take time, like the deletion of a
    /// long range.
    SHORT_LEASE_KEYS_MAX = 128, tiny 0..=1;
    /// The number of keys that a large deletion removes in one blocking step: about a millisecond
    /// of work.
    DELETION_STEP_KEYS = 1024, tiny 1..=3;
    /// For a user with up to this many roles, a permission check looks at each role.
    LINEAR_SEARCH_ROLES_MAX = 4, tiny 0..=1;
    /// The most entries in a node of the maps of users and roles. Nodes are split, and dropped when
    /// they are empty, but never merged.
    AUTH_NODE_ENTRIES_MAX = 16, tiny 3..=5;

    // The key index.

    /// The number of keys visited before the index lock is released: about 100 us.
    KEYS_PER_LOCK = 256, tiny 1..=4;
    /// The bytes of keys after which a chunk of a walk over the index ends, since callers copy them
    /// under the lock.
    WALK_BYTES_MAX = 1 << 20, tiny 1..=64;
    /// A leaf of the index is full at this many keys. That bounds the work of an insertion, which
    /// moves the records after it.
    LEAF_KEYS_MAX = 128, tiny 4..=8;
    /// A leaf is also full at this many bytes.
    LEAF_BYTES_MAX = 4096, tiny 64..=256;
    /// The most children of a branch of the index.
    BRANCH_CHILDREN_MAX = 32, tiny 4..=6;
    /// The most changes in a packed history of a key. A lookup scans them linearly.
    PACKED_CHANGES_MAX = 12, tiny 1..=3;
    /// A step of a pass over the live keys of a prefix ends when it has read this many bytes.
    LIVE_KEYS_STEP_BYTES = 1 << 20, tiny 1..=256;
    /// The size of a batch that is sorted while the index is rebuilt: small enough for the CPU's
    /// cache.
    RESTORE_BATCH_BYTES = 1 << 20, tiny 64..=1024;
    /// A sorted batch is stored in blocks of about this size, each of which is freed as soon as it
    /// is read.
    RESTORE_BLOCK_BYTES = 16 << 10, tiny 1..=128;
    /// A block of the saved index ends with the entry that makes it this long.
    SAVED_INDEX_BLOCK_BYTES = 1 << 20, tiny 1..=256;

    // Hashes and compaction.

    /// The capacity of a chunk of digests, which is full once an entry of the largest size may not
    /// fit.
    DIGEST_CHUNK_BYTES = 2048, tiny 32..=128;
    /// How many chunks of [`KEYS_PER_LOCK`] keys one step of a compaction prunes in the index: a
    /// fraction of a millisecond, in which no entry is applied.
    COMPACTION_INDEX_CHUNKS_PER_STEP = 4, tiny 1..=2;
    /// The most records that one step adds to a batch. A larger batch takes several steps, and its
    /// records are removed by the last one.
    COMPACTION_STEP_RECORDS_MAX = 250, tiny 1..=8;
    /// How many chunks of digests one step visits, if it needs only their totals.
    COMPACTION_STEP_DIGEST_CHUNKS_MAX = 2048, tiny 1..=4;
    /// The number of removed revisions that are sorted at once.
    COMPACTION_REVS_PER_RUN = 4 * 1024, tiny 1..=8;
    /// A commit rewrites every page from which it deletes a record. A compaction therefore ends its
    /// batch when the surviving neighbours of the deleted records reach this many bytes.
    REWRITTEN_BYTES_MAX = 4 << 20, tiny 4096..=32_768;

    // The backend and the WAL.

    /// A batch of the backend is full when its values reach this many bytes, regardless of the
    /// number of records.
    BACKEND_BATCH_BYTES_MAX = 4 << 20, tiny 256..=8192;
    /// The number of records that a commit deletes at once, which takes about 50 µs.
    COMMIT_DELETES_PER_STEP = 64, tiny 1..=4;
    /// The minimum number of keys for a batched lookup, which costs a few allocations.
    BATCHED_LOOKUP_KEYS_MIN = 8, tiny 1..=2;
    /// The size of a step of a defragmentation while no commits wait for it.
    DEFRAG_STEP_BYTES_MAX = 4 << 20, tiny 2048..=16_384;
    /// How many encoded bytes may wait in memory for the next fsync of the WAL.
    WAL_PENDING_BYTES_MAX = 128 << 10, tiny 0..=256;
    /// The most entries in one commit, while a start applies the WAL to a copy of the database.
    REPLAY_BATCH_ENTRIES = 1000, tiny 1..=8;
    /// The most bytes of records in one transaction that makes that copy.
    REPLAY_COPY_BYTES = 16 << 20, tiny 256..=4096;

    // Watches.

    /// The number of watchers that catch up in one pass. A revision that was begun is finished
    /// unless one record has more watchers.
    WATCH_PASS_WATCHERS_MAX = 512, tiny 1..=3;
    /// The number of records read in one pass. A revision that was begun is always finished.
    WATCH_PASS_RECORDS_MAX = 4096, tiny 1..=8;
    /// The first tier of the shared scans is for watchers that lack at most this many revisions.
    WATCH_RECENT_REVISIONS = 256, tiny 1..=4;
    /// The number of stalled watchers of a stream that resume at a time. If all did, most of them
    /// would only stall again.
    WATCH_RESUMED_WATCHERS_MAX = 128, tiny 1..=2;
    /// How many inputs the hub takes before its responses are passed on.
    WATCH_HUB_BATCH_MAX = 64, tiny 1..=3;
    /// Watch responses of a stream are gathered up to this many bytes and handed to the connection
    /// together, which gives each its own DATA frames.
    WATCH_FRAME_BYTES_MAX = 15 << 10, tiny 1..=256;

    // Leases.

    /// The maximum number of leases plus their keys in one revocation batch: a few milliseconds of
    /// work, for which other writes wait.
    REVOKE_BATCH_MAX = 1000, tiny 1..=4;
    /// The maximum number of checkpoints in one proposal.
    CHECKPOINT_BATCH_MAX = 1000, tiny 1..=3;
    /// After this many keep-alives a stream pauses until the reactor's next iteration, so that a
    /// flood leaves CPU time for other clients.
    KEEP_ALIVES_PER_ITERATION_MAX = 256, tiny 1..=3;
    /// The most in-flight keep-alives of one stream that failed their first check. They wait for
    /// apply, where nothing else bounds their memory.
    KEEP_ALIVE_RECHECKS_MAX = 256, tiny 1..=2;

    // Replication.

    /// The minimum window: the total cost of the writes that a thread may have in flight while the
    /// member keeps up and latency is low.
    ADMISSION_WINDOW = 2 << 20, tiny 1024..=8192;
    /// The most bytes of entries in one message to a peer, as in etcd. A message has at least one
    /// entry.
    APPEND_BYTES_MAX = 1 << 20, tiny 0..=1024;
    /// The maximum number of bytes of committed entries that apply gets before it has acknowledged
    /// any.
    COMMITTED_BYTES_MAX = 16 << 20, tiny 512..=8192;
    /// The maximum size of the applied entries that are cached for slightly lagging followers. The
    /// others catch up from the WAL, by at most this much per round trip. With less than the tiny
    /// values, a distant follower would never catch up with the writes of a test.
    LOG_CACHE_BYTES_MAX = 4 << 20, tiny 32_768..=65_536;
    /// The size at which no more messages are added to a chunk of a peer stream. A larger message
    /// is left to the stream's task.
    PEER_STREAM_CHUNK_BYTES = 64 << 10, tiny 1..=256;
    /// A member may pause an append stream after the message that completes this many bytes.
    PEER_READ_AHEAD_BYTES = 256 << 10, tiny 1..=1024;
    /// The size of the chunks in which a database is read and written for a peer.
    SNAPSHOT_CHUNK_BYTES = 256 << 10, tiny 512..=8192;

    // Threads.

    /// The approximate number of events that consensus handles before it performs their effects.
    CONSENSUS_BATCH_MAX = 512, tiny 2..=8;
    /// How many inputs apply takes before it passes its output on.
    APPLY_BATCH_MAX = 256, tiny 1..=3;
    /// With up to this many requests, a reactor runs consensus inline. A busier one leaves it to
    /// the `peers` thread.
    INLINE_REQUESTS_MAX = 4, tiny 0..=1;
    /// With up to this many replies and watch responses, apply runs a reactor inline. With more it
    /// only wakes the reactors.
    INLINE_MESSAGES_MAX = 4, tiny 0..=1;
    /// Apply notifies the watch hub inline if the number of events times the number of watchers is
    /// at most this. The product bounds the number of responses.
    NOTIFICATIONS_MAX = 4096, tiny 0..=2;
    /// A reactor handles at most this many watch commands inline.
    INLINE_COMMANDS_MAX = 32, tiny 0..=1;
    /// With more watchers than this, a command that visits all those of a stream is left to the
    /// hub's thread.
    VISITED_WATCHERS_MAX = 256, tiny 0..=1;

    // Client connections.

    /// The size of the buffer that a reactor reads all sockets into.
    READ_BUFFER_BYTES = 64 << 10, tiny 64..=1024;
    /// The maximum number of reads per connection per iteration.
    READS_PER_ITERATION_MAX = 16, tiny 1..=2;
    /// The maximum number of write-and-refill rounds per connection per iteration.
    WRITES_PER_ITERATION_MAX = 64, tiny 1..=2;
    /// After this many bytes a connection continues in the next iteration, so that a long response
    /// does not hold up other ones.
    ITERATION_BYTES_MAX = 256 << 10, tiny 1..=1024;
    /// The maximum number of jobs per connection on worker threads. Their responses count against
    /// its memory only when they are complete, and other connections need workers, too.
    RUNNING_JOBS_MAX = 4, tiny 1..=2;
    /// The maximum number of stream responses that a task may produce ahead of the connection.
    BUFFERED_RESPONSES_MAX = 8, tiny 1..=2;
    /// A larger request that waits for a read index is accounted for individually, so that a
    /// rejection affects only its own call. Smaller ones are accounted for with their batch.
    SMALL_READ_BYTES_MAX = 1 << 10, tiny 0..=32;
    /// The shortest stored segment that a message references. Shorter ones are copied, which costs
    /// less than writing them separately.
    SPLICE_BYTES_MIN = 4096, tiny 1..=64;
    /// A frame without large key-value pairs is copied to the output if it is shorter than this.
    COPIED_FRAME_BYTES_MAX = 32 << 10, tiny 0..=128;
    /// The key-value pairs of a response are collected in buffers of this size. One buffer for all
    /// would be copied whenever it grows, and the allocator may make other threads wait meanwhile.
    RESPONSE_CHUNK_BYTES = 128 << 10, tiny 128..=512;
    /// From this size on, another thread frees the buffer of a response, since that takes about a
    /// millisecond.
    BACKGROUND_FREE_BYTES = 8 << 20, tiny 64..=1024;
    /// HTTP/2 writes body chunks of at least this many bytes without a copy.
    HTTP2_SHARED_CHUNK_BYTES_MIN = 4096, tiny 1..=64;
    /// The number of messages of a client's snapshot that another thread reads in one go.
    SNAPSHOT_READ_AHEAD_BLOBS = 8, tiny 1..=2;
    /// The gateway converts a long list to JSON in chunks of this size, as fast as its client
    /// reads.
    JSON_CHUNK_BYTES = 128 << 10, tiny 1..=256;
    /// The largest chunk of an HTTP endpoint's response that goes to an HTTP/2 connection at once.
    HTTP_CHUNK_BYTES_MAX = 256 << 10, tiny 256..=1024;

    // The gRPC proxy.

    /// The maximum size of a batch of a stream's requests.
    PROXY_REQUEST_BATCH_BYTES = 16 << 10, tiny 1..=64;
    /// A longer response is sent from the buffer in which it has arrived.
    PROXY_COPIED_BYTES_MAX = 16 << 10, tiny 0..=64;
    /// After writing this many bytes, a connection yields, so that the runtime can read the
    /// members' sockets, which may have events for it.
    PROXY_ITERATION_BYTES_MAX = 256 << 10, tiny 1..=1024;
    /// A write to more ranges than this clears the whole cache, which is cheaper than invalidating
    /// each range.
    PROXY_INVALIDATED_RANGES_MAX = 256, tiny 0..=2;
    /// The size up to which several revisions go into one watch response.
    PROXY_WATCH_RESPONSE_BYTES = 16 << 10, tiny 1..=128;
    /// How many bytes of watch responses are collected before they go to the connection.
    PROXY_WATCH_CHUNK_BYTES = 32 << 10, tiny 1..=256;
}
