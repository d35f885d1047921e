/// Limits of one connection. The defaults suit etcd: many small RPCs, a few long streams, requests
/// up to 2 MiB.
#[derive(Clone, Debug)]
pub struct Config {
    /// How long a server waits, in milliseconds, for the end of a request that it has already
    /// responded to, before it resets the stream. Data that arrives meanwhile is validated and
    /// discarded.
    pub linger_ms: u64,
    /// Streams that a client may have open at a time; `u32::MAX` (etcd's default) is not announced.
    pub max_concurrent_streams: u32,
    /// Receive window of a stream: bytes that the peer may send before they are released.
    pub initial_window: u32,
    /// Receive window of the whole connection: bytes that the peer may send before they are
    /// released; at least 65,535.
    pub connection_window: u32,
    /// Largest accepted payload of a frame, 16,384 to 16,777,215.
    pub max_frame_size: u32,
    /// Largest accepted header list, measured as in RFC 9113 6.5.2 (name + value + 32 per field).
    pub max_header_list: u32,
    /// Largest header list accepted from a block of any length. For a larger list, the block must
    /// have at least a sixteenth of the list's size. All lists meet this except those that refer to
    /// the same table entries again and again.
    pub max_indexed_list: u32,
    /// Size of the dynamic table that the peer may fill in this side's memory.
    pub header_table_size: u32,
    /// Bytes of memory that a server spends on the state of open streams; beyond that, new streams
    /// are refused.
    pub stream_memory_max: usize,
    /// A stream whose send queue was above this many bytes reports [`crate::Event::Writable`] when
    /// it is at or below it again.
    pub writable_mark: usize,
    /// [`crate::Connection::output`] frames queued data until this many bytes are waiting to be
    /// written.
    pub output_mark: usize,
    /// The burst size of the rate limit on stream resets: those that the peer sends for open
    /// streams, and those that its errors cause.
    pub reset_burst: u32,
    /// The refill rate of the reset limit, per second. Each completed response also allows one more
    /// reset.
    pub resets_per_second: u32,
    /// The burst size of the rate limit on frames that carry no data (PING, SETTINGS, PRIORITY,
    /// WINDOW_UPDATE, empty DATA, unknown).
    pub idle_frame_burst: u32,
    /// The refill rate of that limit, per second. Frames that carry data also refill it.
    pub idle_frames_per_second: u32,
    /// Acknowledgements, resets and window updates that may be queued while the peer does not read.
    pub control_queue_max: u32,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            linger_ms: 1000,
            max_concurrent_streams: u32::MAX,
            initial_window: 1 << 20,
            connection_window: 16 << 20,
            max_frame_size: 16_384,
            max_header_list: 64 << 10,
            max_indexed_list: 64 << 10,
            header_table_size: 4096,
            stream_memory_max: 64 << 20,
            writable_mark: 64 << 10,
            output_mark: 256 << 10,
            reset_burst: 4096,
            resets_per_second: 512,
            idle_frame_burst: 8192,
            idle_frames_per_second: 1024,
            control_queue_max: 10_000,
        }
    }
}

/// How many times longer than its block a header list may be. A field sent as a literal is at most
/// nine times longer.
const EXPANSION_MAX: usize = 16;

impl Config {
    /// The size limit for a header list that is decoded from a block of this length.
    pub(crate) fn header_list_max(&self, block_len: usize) -> usize {
        let expansion_limit =
            block_len.saturating_mul(EXPANSION_MAX).max(self.max_indexed_list as usize);
        expansion_limit.min(self.max_header_list as usize)
    }
}
