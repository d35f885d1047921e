//! The connection of an outgoing stream, with its write buffer.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use prometheus::IntCounter;
use raft::Message;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;

use super::StreamType;
use crate::codec::{AppendEncoder, MessageEncoder, link_heartbeat};
use crate::io::WriteTimeoutIo;

/// The space reserved for the chunk-size line: 16 hexadecimal digits and CRLF.
const SIZE_LINE_BYTES: usize = 18;
/// A buffer that has grown beyond this size is freed when it is written.
const RETAINED_BYTES_MAX: usize = 4 * knobs::PEER_STREAM_CHUNK_BYTES.production();

#[derive(Debug)]
enum Encoder {
    Append(AppendEncoder),
    Message,
}

/// What the connection is doing.
#[derive(Debug)]
enum Phase {
    /// Everything is written.
    Idle,
    /// The headers or a chunk are being written.
    Writing,
    /// The end of the body is being written, and then the connection is closed.
    Closing,
    /// A write has failed.
    Failed(io::Error),
}

/// Encodes batches of messages, and writes each batch as one chunk of the response.
#[derive(Debug)]
pub(super) struct ChunkWriter {
    connection: WriteTimeoutIo,
    is_chunked: bool,
    encoder: Encoder,
    /// The handshake metadata that was sent last.
    handshake_metadata: Bytes,
    buffer: Vec<u8>,
    /// The offset of the first unwritten byte in `buffer`.
    write_offset: usize,
    phase: Phase,
    written_at: Instant,
    is_half_closed: bool,
    sent_bytes: IntCounter,
}

impl ChunkWriter {
    /// Begins with the response headers.
    pub(super) fn new(
        connection: WriteTimeoutIo,
        stream: StreamType,
        head: Vec<u8>,
        is_chunked: bool,
        sent_bytes: IntCounter,
    ) -> Self {
        Self {
            connection,
            is_chunked,
            encoder: match stream {
                StreamType::Append => Encoder::Append(AppendEncoder::default()),
                StreamType::Message => Encoder::Message,
            },
            handshake_metadata: Bytes::new(),
            buffer: head,
            write_offset: 0,
            phase: Phase::Writing,
            written_at: Instant::now(),
            is_half_closed: false,
            sent_bytes,
        }
    }

    /// Whether the next chunk can begin.
    pub(super) const fn is_idle(&self) -> bool {
        matches!(self.phase, Phase::Idle)
    }

    /// When the write of a chunk last completed.
    pub(super) const fn written_at(&self) -> Instant {
        self.written_at
    }

    /// Whether the peer has closed its sending half. It may still be reading.
    pub(super) const fn is_half_closed(&self) -> bool {
        self.is_half_closed
    }

    /// The size of the chunk that is being built.
    pub(super) const fn chunk_len(&self) -> usize {
        self.buffer.len().saturating_sub(SIZE_LINE_BYTES)
    }

    /// Adds a message to the chunk. The writer must be idle.
    pub(super) fn push(&mut self, message: &Message) {
        if self.buffer.is_empty() {
            self.buffer.resize(SIZE_LINE_BYTES, 0);
        }
        match &mut self.encoder {
            Encoder::Append(encoder) => encoder.encode(message, &mut self.buffer),
            Encoder::Message => MessageEncoder::encode(message, &mut self.buffer),
        }
    }

    /// Adds the owner's handshake metadata if it has changed. It is sent in a link heartbeat, which
    /// etcd drops unread.
    pub(super) fn push_handshake_metadata(&mut self, context: Bytes) {
        if context != self.handshake_metadata {
            self.handshake_metadata = context.clone();
            self.push(&Message { context, ..link_heartbeat() });
        }
    }

    /// Ends the chunk, unless it is empty.
    pub(super) fn finish_chunk(&mut self) {
        let len = self.chunk_len();
        if len == 0 {
            return;
        }
        self.sent_bytes.inc_by(len as u64);
        self.phase = Phase::Writing;
        self.write_offset = SIZE_LINE_BYTES;
        if !self.is_chunked {
            return;
        }
        self.write_offset -= 2;
        self.buffer[self.write_offset..SIZE_LINE_BYTES].copy_from_slice(b"\r\n");
        for digit in 0..=len.ilog2() / 4 {
            self.write_offset -= 1;
            self.buffer[self.write_offset] = b"0123456789abcdef"[len >> (4 * digit) & 0xf];
        }
        self.buffer.extend_from_slice(b"\r\n");
    }

    /// Ends the body. The writer must be idle.
    pub(super) fn close(&mut self) {
        if self.is_chunked {
            self.buffer.extend_from_slice(b"0\r\n\r\n");
        }
        self.phase = Phase::Closing;
    }

    /// Writes as much as the connection takes now. [`ChunkWriter::poll_end`] reports a failure.
    pub(super) fn write(&mut self, cx: &mut Context<'_>) {
        if !matches!(self.phase, Phase::Writing) {
            return;
        }
        match self.poll_write(cx) {
            Poll::Ready(Ok(())) => {
                self.phase = Phase::Idle;
                self.written_at = Instant::now();
            }
            Poll::Ready(Err(err)) => self.phase = Phase::Failed(err),
            Poll::Pending => {}
        }
    }

    fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.write_offset < self.buffer.len() {
            let rest = &self.buffer[self.write_offset..];
            match ready!(Pin::new(&mut self.connection).poll_write(cx, rest))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                len => self.write_offset += len,
            }
        }
        self.write_offset = 0;
        self.buffer.clear();
        if self.buffer.capacity() > RETAINED_BYTES_MAX {
            self.buffer = Vec::new();
        }
        // TLS buffers what the socket has not accepted.
        Pin::new(&mut self.connection).poll_flush(cx)
    }

    /// Ready when the connection has ended: by [`ChunkWriter::close`], or by a failed write or
    /// read.
    pub(super) fn poll_end(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &self.phase {
            Phase::Failed(err) => Poll::Ready(Err(io::Error::new(err.kind(), err.to_string()))),
            Phase::Closing => {
                ready!(self.poll_write(cx))?;
                Pin::new(&mut self.connection).poll_shutdown(cx)
            }
            Phase::Idle | Phase::Writing if self.is_half_closed => Poll::Pending,
            Phase::Idle | Phase::Writing => {
                let mut ignored = [0; 512];
                let mut ignored = ReadBuf::new(&mut ignored);
                ready!(Pin::new(&mut self.connection).poll_read(cx, &mut ignored))?;
                self.is_half_closed = ignored.filled().is_empty();
                cx.waker().wake_by_ref();
                Poll::Pending
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_buffer_is_reused_unless_a_large_message_has_grown_it() {
        let connection = WriteTimeoutIo::new(Box::new(tokio::io::empty()), Duration::MAX);
        let sent_bytes = IntCounter::new("sent", "bytes").expect("a counter");
        let mut chunk_writer =
            ChunkWriter::new(connection, StreamType::Message, Vec::new(), true, sent_bytes);
        let mut capacity_after = |len| {
            chunk_writer.push(&Message { context: vec![0; len].into(), ..Message::default() });
            chunk_writer.finish_chunk();
            chunk_writer.write(&mut Context::from_waker(Waker::noop()));
            assert!(chunk_writer.is_idle());
            chunk_writer.buffer.capacity()
        };
        let kept = capacity_after(knobs::PEER_STREAM_CHUNK_BYTES.get());
        assert!(kept > knobs::PEER_STREAM_CHUNK_BYTES.get());
        assert_eq!(capacity_after(10), kept);
        assert_eq!(capacity_after(10 * knobs::PEER_STREAM_CHUNK_BYTES.get()), 0);
    }
}
