//! Reads the bodies that other members send, with timeouts.

use std::io;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use hyper::body::{Body, Incoming};
use tokio::time::Instant;

use crate::Config;
use crate::io::{to_io, with_timeout};

/// The largest response to Raft requests that is read.
pub(crate) const RESPONSE_BYTES_MAX: usize = 64 << 10;

/// The minimum throughput of a body: the bytes that must arrive in each window of time spent
/// waiting for it. DIFF(etcd): in etcd, a peer that sends a byte now and then can keep a request
/// open forever.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MinThroughput {
    /// The minimum number of bytes in a window.
    pub bytes: usize,
    /// The length of a window.
    pub window: Duration,
}

impl Default for MinThroughput {
    /// 64 KiB per minute, which is possible on any link that can carry Raft heartbeats.
    fn default() -> Self {
        Self { bytes: 64 << 10, window: Duration::from_secs(60) }
    }
}

/// The timeouts for a body.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadTimeouts {
    /// The idle timeout.
    pub(crate) idle_timeout: Duration,
    pub(crate) min_throughput: MinThroughput,
}

/// A body that is being received.
#[derive(Debug)]
pub(crate) struct InBody<'a> {
    body: &'a mut Incoming,
    idle_timeout: Duration,
    meter: ThroughputMeter,
}

impl<'a> InBody<'a> {
    pub(crate) fn new(body: &'a mut Incoming, timeouts: ReadTimeouts) -> Self {
        Self {
            body,
            idle_timeout: timeouts.idle_timeout,
            meter: ThroughputMeter::new(timeouts.min_throughput),
        }
    }

    /// The next chunk, `None` at the end.
    pub(crate) async fn next(&mut self) -> io::Result<Option<Bytes>> {
        let started_at = Instant::now();
        let chunk = with_timeout(self.idle_timeout, next_chunk(self.body)).await?;
        if let Some(chunk) = &chunk {
            self.meter.record_chunk(chunk.len(), started_at.elapsed())?;
        }
        Ok(chunk)
    }
}

/// Checks that a body arrives fast enough. Only time spent waiting for the peer counts, not the
/// time to process a chunk.
#[derive(Debug)]
pub(crate) struct ThroughputMeter {
    min_throughput: MinThroughput,
    bytes: usize,
    wait_time: Duration,
}

impl ThroughputMeter {
    pub(crate) const fn new(min_throughput: MinThroughput) -> Self {
        Self { min_throughput, bytes: 0, wait_time: Duration::ZERO }
    }

    pub(crate) fn record_chunk(&mut self, bytes: usize, waited: Duration) -> io::Result<()> {
        self.bytes = self.bytes.saturating_add(bytes);
        self.wait_time = self.wait_time.saturating_add(waited);
        if self.wait_time < self.min_throughput.window {
            return Ok(());
        }
        if self.bytes < self.min_throughput.bytes {
            return Err(io::Error::new(io::ErrorKind::TimedOut, "the body comes too slowly"));
        }
        *self = Self::new(self.min_throughput);
        Ok(())
    }
}

/// The next chunk of a body, however long it takes; `None` at its end.
pub(crate) async fn next_chunk<B>(body: &mut B) -> io::Result<Option<Bytes>>
where
    B: Body<Data = Bytes, Error = hyper::Error> + Unpin,
{
    loop {
        let frame = std::future::poll_fn(|cx| std::pin::Pin::new(&mut *body).poll_frame(cx)).await;
        match frame {
            None => return Ok(None),
            Some(Err(err)) => return Err(to_io(err)),
            Some(Ok(frame)) => {
                if let Ok(chunk) = frame.into_data() {
                    return Ok(Some(chunk));
                }
            }
        }
    }
}

/// Why a body could not be read to its end.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BodyError {
    #[error("body longer than {0} bytes")]
    TooLong(usize),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Reads a whole body of at most `limit` bytes.
pub(crate) async fn read_body(
    body: &mut Incoming,
    limit: usize,
    timeouts: ReadTimeouts,
) -> Result<Bytes, BodyError> {
    let mut buffer = BytesMut::new();
    let mut body = InBody::new(body, timeouts);
    while let Some(chunk) = body.next().await? {
        if chunk.len() > limit - buffer.len() {
            return Err(BodyError::TooLong(limit));
        }
        buffer.extend_from_slice(&chunk);
    }
    Ok(buffer.freeze())
}

/// Reads the body of a response to Raft requests, which is empty or a line of text.
pub(crate) async fn read_response(body: &mut Incoming, config: &Config) -> io::Result<Bytes> {
    read_body(body, RESPONSE_BYTES_MAX, config.read_timeouts()).await.map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_that_arrives_at_one_byte_a_second_times_out() {
        let second = Duration::from_secs(1);
        let last_second = |bytes_a_second: usize| {
            let mut meter = ThroughputMeter::new(MinThroughput::default());
            (1..=300).find(|_| meter.record_chunk(bytes_a_second, second).is_err())
        };
        let enough = MinThroughput::default().bytes / 60 + 1;
        assert_eq!(last_second(1), Some(60));
        assert_eq!(last_second(enough - 1), Some(60));
        assert_eq!(last_second(enough), None);
        assert_eq!(last_second(10 << 20), None);
    }

    #[test]
    fn each_window_counts_for_itself() {
        let mut meter =
            ThroughputMeter::new(MinThroughput { bytes: 10, window: Duration::from_secs(2) });
        let second = Duration::from_secs(1);
        // Fast data in one window does not make up for slow data in the next.
        assert!(meter.record_chunk(1000, 3 * second).is_ok());
        assert!(meter.record_chunk(1, second).is_ok());
        assert!(meter.record_chunk(1, second).is_err());
    }
}
