//! HTTP/2 (RFC 9113) and HPACK (RFC 7541) for gRPC, as sans-I/O state machines: bytes go in, events
//! come out.
//!
//! [`Server`] and [`Client`] are made from a [`Config`]. They return [`Event`]s and fill an
//! [`Output`]. Both are plain data and belong to the code that owns the socket. They read no clock,
//! start no tasks, take no locks, and know nothing of gRPC's encoding. The tests use the RFCs'
//! examples, random input, and the `h2` crate as the other side; `http2-fuzz` compares the two
//! libraries on random bytes.
//!
//! ```text
//!   socket bytes --receive(now, &mut input)--> Event, Event, ...      (borrowed: no copy, no allocation)
//!   responses ----send_headers/data/trailers--> per-stream queues --output()--> socket bytes, one write per iteration
//! ```
//!
//! In each event loop iteration, the owner of a connection passes in what it read, handles the
//! events, and writes all output.
//!
//! ```
//! use bytes::Buf;
//! use http2::{Config, Event, Field, Server};
//!
//! fn poll(http2: &mut Server, now_ms: u64, read: &[u8]) -> Result<Vec<u8>, http2::Error> {
//!     let mut input = read;
//!     while let Some(event) = http2.receive(now_ms, &mut input)? {
//!         match event {
//!             // `head` lives until the next call that changes the connection; `data` is a part of `read`.
//!             Event::Headers { stream, head, end } => {
//!                 println!("{stream:?} {:?} {end}", head.path());
//!             }
//!             Event::Data { stream, data, end: true } => {
//!                 println!("{data:?}");
//!                 http2.send_headers(stream, 200, &[], false);
//!                 http2.send_data(stream, b"response", false);
//!                 http2.send_trailers(stream, &[Field::indexed("grpc-status", b"0")]);
//!             }
//!             _ => {}
//!         }
//!     }
//!     let output = http2.output();
//!     Ok(output.copy_to_bytes(output.remaining()).into())
//! }
//!
//! let mut http2 = Server::new(&Config::default());
//! let written = poll(&mut http2, 0, b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0")?;
//! assert!(written.ends_with(b"\0\0\0\x04\x01\0\0\0\0"), "SETTINGS are acknowledged");
//! # Ok::<(), http2::Error>(())
//! ```
//!
//! A unary RPC allocates nothing in this crate: frames are handled in the caller's buffer, DATA is
//! delivered as it arrives (in chunks if it spans reads), header lists are decoded into one reused
//! buffer, and small responses are framed directly into the output. A header block that equals the
//! previous one, with the same HPACK table, is not decoded again.
//!
//! [`Config`] limits everything that a peer could make grow: windows, header lists, the HPACK
//! table, streams and queued replies. Frames that cost this side more than they cost the peer draw
//! on two token buckets, one for resets and one for non-data frames; time and useful frames refill
//! them. A flood ends in GOAWAY(ENHANCE_YOUR_CALM).
//!
//! Both sides are a [`Connection`], which has the frames, tables, windows, queues and rate limits.
//! The modules `server` and `client` contain the differences: who opens streams, how headers are
//! handled, when a stream is closed, and how a connection ends.
//!
//! A client [opens](Client::open) streams instead of accepting them. Headers that equal the
//! previous request's are not encoded again; the block, a few bytes, is copied. A server that sends
//! GOAWAY or refuses a stream says which requests it has not processed, and [`Client::is_unsent`]
//! says which were never sent. Both kinds can be retried elsewhere.
//!
//! ```
//! # use bytes::Buf;
//! use http2::{Client, Config, Event, Request, Server};
//!
//! let (mut client, mut server) = (Client::new(&Config::default()), Server::new(&Config::default()));
//! let request =
//!     Request { method: "POST", scheme: "http", authority: "a", path: "/b", fields: &[] };
//! let stream = client.open(&request, true).expect("below the stream limit");
//! let take = |output: &mut http2::Output| output.copy_to_bytes(output.remaining());
//! let sent = take(client.output());
//! let mut input = &sent[..];
//! while let Some(event) = server.receive(0, &mut input)? {
//!     if let Event::Headers { stream, .. } = event {
//!         server.send_headers(stream, 200, &[], true);
//!     }
//! }
//! let response = take(server.output());
//! let event = client.receive(0, &mut &response[..])?;
//! assert!(matches!(event, Some(Event::Headers { head, end: true, .. }) if head.status() == 200));
//! # Ok::<(), http2::Error>(())
//! ```
//!
//! Not supported: push, priorities (read and ignored), CONNECT with `:protocol`, sending 1xx
//! responses, HEAD. The owner of a connection decides what to do about a peer that sends too many
//! PINGs: it gets every [`Event::Ping`].

mod account;
mod client;
mod config;
mod connection;
mod error;
mod event;
mod field;
mod flow;
mod frame;
mod header_list;
mod hpack;
mod output;
mod schedule;
mod server;
mod streams;
mod token_bucket;

pub use account::Account;
pub use client::{Client, ClientHalf, Request, Unopened};
pub use config::Config;
pub use connection::Connection;
pub use error::{Error, ErrorCode};
pub use event::{Event, StreamId};
pub use field::{Field, Indexing, Name};
pub use frame::codes;
pub use header_list::HeaderList;
pub use output::Output;
pub use server::{Server, ServerHalf};
