use crate::{ErrorCode, HeaderList};

/// A stream's ID on its connection (RFC 9113 5.1.1). IDs are not reused, so that a late call can
/// name a closed stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StreamId(pub u32);

/// Something that the peer did. `'s` borrows from the [`crate::Connection`], `'i` from the bytes
/// given to `receive`.
#[derive(Debug)]
pub enum Event<'s, 'i> {
    /// Headers: for a server, a request that opens `stream`; for a client, a response (interim
    /// ones, 100 to 199, are not reported). With `end`, there is no body. The list is valid: it has
    /// all pseudo-headers, and names are lowercase.
    Headers { stream: StreamId, head: &'s HeaderList, end: bool },
    /// A chunk of the body (a DATA frame, or as much of it as has arrived); with `end`, the last
    /// one. `data` may be empty only if `end` is set.
    Data { stream: StreamId, data: &'i [u8], end: bool },
    /// Trailers; the peer's message is complete. Only `fields()`, `get` and `find` of the list are
    /// useful.
    Trailers { stream: StreamId, trailers: &'s HeaderList },
    /// The stream is closed: the peer reset it or, if `by_peer` is false, broke a rule and was
    /// reset by this side. Further sends on it are ignored. For a client, REFUSED_STREAM with
    /// `by_peer` means that the server never processed the request (it reset the stream, or sent
    /// GOAWAY with a lower last stream ID), so it is safe to retry.
    Reset { stream: StreamId, code: ErrorCode, by_peer: bool },
    /// The send queue of a stream was above [`crate::Config::writable_mark`] and is at or below it
    /// again.
    Writable { stream: StreamId },
    /// A PING arrived; its acknowledgement is queued already. For the owner's keep-alive policy.
    Ping { opaque: [u8; 8] },
    /// The acknowledgement of a PING sent with [`crate::Connection::ping`].
    PingAck { opaque: [u8; 8] },
    /// The peer sent GOAWAY. A client can open no more streams; those that are still open get their
    /// responses.
    GoAway { code: ErrorCode },
    /// A server's graceful drain is complete: no stream is open or can be opened. Write the output,
    /// then close.
    Drained,
}
