//! Requests a stream, and reads the response from the connection in the reader's own task.

use std::future::poll_fn;
use std::io;
use std::ops::Range;
use std::pin::Pin;
use std::task::{Poll, ready};
use std::time::Duration;

use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, Version};
use tokio::io::{AsyncRead, AsyncWriteExt, ReadBuf};
use tokio::time::{Instant, Sleep, sleep_until};

use super::framing::{Framing, invalid};
use crate::incoming::{BodyError, MinThroughput, RESPONSE_BYTES_MAX, ThroughputMeter};
use crate::io::{Connection, timed_out, with_timeout};
use crate::schedule::AlignedSchedule;

/// The buffer begins with the first size, and doubles whenever a read fills it. The second size
/// also limits the response headers.
const BUFFER_BYTES_MIN: usize = 4 << 10;
const BUFFER_BYTES_MAX: usize = 64 << 10;
/// The maximum number of headers in a response.
const HEADERS_MAX: usize = 100;

/// The response to a request for a stream. Its connection is closed when it is dropped.
pub(super) struct Response {
    pub(super) status: StatusCode,
    pub(super) headers: HeaderMap,
    framing: Framing,
    input: BufferedConnection,
}

impl Response {
    /// Sends `request`, and reads the response headers. That, and each later chunk, may take
    /// `timeout`. `check_schedule` must have a shorter period.
    pub(super) async fn request(
        mut connection: Box<dyn Connection>,
        request: &[u8],
        timeout: Duration,
        check_schedule: AlignedSchedule,
    ) -> io::Result<Self> {
        let started_at = Instant::now();
        with_timeout(timeout, async {
            connection.write_all(request).await?;
            connection.flush().await
        })
        .await?;
        let timer = Box::pin(sleep_until(check_schedule.after(started_at)));
        let buffer = vec![0; BUFFER_BYTES_MIN];
        let mut input =
            BufferedConnection { connection, buffer, unread: 0..0, timeout, check_schedule, timer };
        loop {
            let Some(ResponseHead { len, version, status, headers }) = parse_head(input.unread())?
            else {
                if input.unread.len() == BUFFER_BYTES_MAX {
                    return Err(invalid("message head is too large"));
                }
                if input.read(started_at).await? == 0 {
                    return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "EOF"));
                }
                continue;
            };
            input.unread.start += len;
            if !status.is_informational() || status == StatusCode::SWITCHING_PROTOCOLS {
                let framing = Framing::new(version, &headers)?;
                return Ok(Self { status, headers, framing, input });
            }
            if started_at.elapsed() >= timeout {
                return Err(timed_out());
            }
        }
    }

    /// The next bytes of the body; `None` at its end.
    pub(super) async fn next_chunk(&mut self) -> io::Result<Option<&[u8]>> {
        let mut started_at = None;
        loop {
            let data = self.framing.next_data(self.input.unread())?;
            let start = self.input.unread.start;
            self.input.unread.start += data.end;
            if !data.is_empty() {
                return Ok(Some(&self.input.buffer[start..][data]));
            }
            if self.framing.is_ended() {
                return Ok(None);
            }
            if self.input.read(*started_at.get_or_insert_with(Instant::now)).await? == 0 {
                return match self.framing {
                    Framing::UntilClose => Ok(None),
                    _ => Err(io::Error::new(io::ErrorKind::UnexpectedEof, "unexpected EOF")),
                };
            }
        }
    }

    /// Reads the whole body of an error response, which is a line of text.
    pub(super) async fn text(
        &mut self,
        min_throughput: MinThroughput,
    ) -> Result<Vec<u8>, BodyError> {
        let mut text = Vec::new();
        let mut meter = ThroughputMeter::new(min_throughput);
        loop {
            let started_at = Instant::now();
            let Some(chunk) = self.next_chunk().await? else { return Ok(text) };
            meter.record_chunk(chunk.len(), started_at.elapsed())?;
            if text.len() + chunk.len() > RESPONSE_BYTES_MAX {
                return Err(BodyError::TooLong(RESPONSE_BYTES_MAX));
            }
            text.extend_from_slice(chunk);
        }
    }
}

/// The status line and headers of a response.
struct ResponseHead {
    /// Their encoded length in bytes.
    len: usize,
    version: Version,
    status: StatusCode,
    headers: HeaderMap,
}

/// Parses the status line and headers at the start of `bytes`; `None` while they are incomplete.
fn parse_head(bytes: &[u8]) -> io::Result<Option<ResponseHead>> {
    let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
    let mut head = httparse::Response::new(&mut headers);
    let httparse::Status::Complete(len) = head.parse(bytes).map_err(io::Error::other)? else {
        return Ok(None);
    };
    let version = if head.version == Some(0) { Version::HTTP_10 } else { Version::HTTP_11 };
    let status = StatusCode::from_u16(head.code.unwrap_or(0)).map_err(io::Error::other)?;
    let mut headers = HeaderMap::new();
    for field in head.headers {
        let name = HeaderName::try_from(field.name).map_err(io::Error::other)?;
        headers.append(name, HeaderValue::from_bytes(field.value).map_err(io::Error::other)?);
    }
    Ok(Some(ResponseHead { len, version, status, headers }))
}

/// A connection with its buffer and its read timeout.
struct BufferedConnection {
    connection: Box<dyn Connection>,
    buffer: Vec<u8>,
    unread: Range<usize>,
    timeout: Duration,
    check_schedule: AlignedSchedule,
    /// Reads never reset it. It fires at the points of `check_schedule`, when the thread wakes
    /// anyway, and at the end of the timeout.
    timer: Pin<Box<Sleep>>,
}

impl BufferedConnection {
    fn unread(&self) -> &[u8] {
        &self.buffer[self.unread.clone()]
    }

    /// Reads more bytes after the unread ones, and returns their number. The timeout counts from
    /// `started_at`.
    ///
    /// After a read that does not fill the buffer, tokio waits for the socket's next event without
    /// another system call. That holds under TLS too.
    async fn read(&mut self, started_at: Instant) -> io::Result<usize> {
        if self.unread.end == self.buffer.len() {
            self.buffer.resize(BUFFER_BYTES_MAX.min(2 * self.buffer.len()), 0);
            // More data has probably arrived. Yield first, because another task may have to drain
            // the owner's queue.
            tokio::task::yield_now().await;
        }
        self.buffer.copy_within(self.unread.clone(), 0);
        self.unread = 0..self.unread.len();
        poll_fn(|cx| {
            let mut spare = ReadBuf::new(&mut self.buffer[self.unread.end..]);
            if Pin::new(&mut self.connection).poll_read(cx, &mut spare)?.is_ready() {
                self.unread.end += spare.filled().len();
                return Poll::Ready(Ok(spare.filled().len()));
            }
            loop {
                ready!(self.timer.as_mut().poll(cx));
                let now = Instant::now();
                let remaining = self.timeout.saturating_sub(now - started_at);
                if remaining.is_zero() {
                    return Poll::Ready(Err(timed_out()));
                }
                self.timer
                    .as_mut()
                    .reset(now + remaining.min(self.check_schedule.after(now) - now));
            }
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: Duration = Duration::from_secs(3600);
    const CHUNKED: &str = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n";

    /// Requests a response that arrives in reads of at most `step` bytes. The connection is closed
    /// after it if `ends` is set.
    async fn request(
        bytes: &str,
        step: usize,
        ends: bool,
        timeout: Duration,
    ) -> io::Result<Response> {
        let (local, mut remote) = tokio::io::duplex(step);
        let bytes = bytes.to_owned();
        tokio::spawn(async move {
            if remote.write_all(bytes.as_bytes()).await.is_ok() && !ends {
                std::future::pending::<()>().await;
            }
        });
        Response::request(
            Box::new(local),
            b"",
            timeout,
            AlignedSchedule::new(Instant::now(), timeout / 3),
        )
        .await
    }

    /// The body of a response, or the text of its error.
    async fn outcome(bytes: &str, step: usize, ends: bool, timeout: Duration) -> String {
        let reading = async {
            request(bytes, step, ends, timeout).await?.text(MinThroughput::default()).await
        };
        match reading.await {
            Ok(text) => String::from_utf8(text).expect("text"),
            Err(err) => err.to_string(),
        }
    }

    #[tokio::test]
    async fn a_response_is_read_in_pieces_of_any_size() {
        let cases = [
            (format!("{CHUNKED}2\r\nab\r\n1\r\nc\r\n0\r\n\r\n"), "abc"),
            (format!("HTTP/1.1 100 Continue\r\n\r\n{CHUNKED}1\r\na\r\n0\r\n\r\n"), "a"),
            (format!("{CHUNKED}2\r\nab\r\n"), "unexpected EOF"),
            ("HTTP/1.1 412 \r\nContent-Length: 2\r\n\r\nabc".to_owned(), "ab"),
            ("HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nabc".to_owned(), "unexpected EOF"),
            ("HTTP/1.0 200 OK\r\n\r\nabc".to_owned(), "abc"),
            ("HTTP/1.1 200 OK\r\n".to_owned(), "EOF"),
            ("junk".to_owned(), "invalid HTTP version"),
        ];
        for (bytes, expected) in cases {
            for step in 1..=bytes.len() {
                assert_eq!(outcome(&bytes, step, true, LONG).await, expected, "{bytes}");
            }
        }
    }

    #[tokio::test]
    async fn headers_and_error_bodies_are_bounded() {
        let filler = "x".repeat(BUFFER_BYTES_MAX);
        let cases = [
            (format!("HTTP/1.1 200 OK\r\nA: {}\r\n\r\nb", &filler[100..]), "b"),
            (format!("HTTP/1.1 200 OK\r\nA: {filler}"), "message head is too large"),
            (format!("HTTP/1.1 200 OK\r\n{}\r\n", "A: b\r\n".repeat(101)), "too many headers"),
            (format!("HTTP/1.1 412 \r\n\r\n{filler}x"), "body longer than 65536 bytes"),
        ];
        for (bytes, expected) in cases {
            assert_eq!(outcome(&bytes, 10_000, true, LONG).await, expected);
        }
    }

    #[tokio::test]
    async fn an_idle_response_ends_after_the_full_timeout() {
        let timeout = Duration::from_millis(60);
        for bytes in ["", CHUNKED, &format!("{CHUNKED}2\r\na")] {
            let started_at = Instant::now();
            assert_eq!(outcome(bytes, 100, false, timeout).await, "i/o timeout");
            assert!(started_at.elapsed() >= timeout);
        }
    }

    #[tokio::test]
    async fn parts_do_not_move_the_timer() {
        for count in [10, 100] {
            let bytes = format!("{CHUNKED}{}", "1\r\na\r\n".repeat(count));
            let mut response = request(&bytes, 6, false, LONG).await.expect("a head");
            let deadline = response.input.timer.deadline();
            for _ in 0..count {
                assert_eq!(response.next_chunk().await.expect("a part"), Some(b"a".as_slice()));
            }
            assert_eq!(response.input.timer.deadline(), deadline);
            assert_eq!(response.input.buffer.len(), BUFFER_BYTES_MIN);
        }
    }
}
