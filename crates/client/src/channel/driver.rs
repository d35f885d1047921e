//! The task of a connection, which owns the socket.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};

use bytes::{Buf, BufMut, BytesMut};
use grpc::Connection;
use rustc_hash::FxHashMap;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, Sleep};

use super::socket::Socket;
use super::{Channel, ConnectionOptions, Handle, Shared, State};
use crate::config::KeepAlive;
use crate::connect_error::{ConnectErrorKind, ConnectFailure};
use crate::endpoint::Target;
use crate::security::Connector;

/// How many bytes are read and written at a time, at most.
const READ_BYTES: usize = 64 << 10;
const WRITE_BYTES: usize = 256 << 10;

/// The reason if the client itself ended the connection.
const ABANDONED: &str = "the connection was closed";

/// The beginning of a frame's header, including the type.
const FRAME_TYPE_END: usize = 4;
/// The type of the frame with which a server begins.
const SETTINGS: u8 = 4;

/// Connects, waits for the server's SETTINGS, and hands the connection over to a new task.
pub(super) async fn open(
    target: &Target,
    tls: Option<&Connector>,
    options: ConnectionOptions,
) -> Result<Channel, ConnectFailure> {
    let mut socket = Socket::connect(target, tls, options.connect_timeout).await?;
    if let (Some(stream), Some(pings)) = (socket.tcp(), options.keep_alive) {
        platform::set_ping_timeout(stream, pings.time, pings.timeout);
    }
    let new_connection = if options.paces_responses { Connection::paced } else { Connection::new };
    let mut connection = new_connection(target.authority());
    perform_handshake(&mut socket, &mut connection).await?;
    let state = State {
        connection,
        call_wakers: FxHashMap::default(),
        is_capacity_awaited: false,
        task_waker: None,
        end_reason: None,
        is_abandoned: false,
    };
    let shared = Arc::new(Shared {
        state: Mutex::new(state),
        closed: watch::Sender::new(false),
        capacity_freed: Notify::new(),
    });
    let now = Instant::now();
    tokio::spawn(Driver {
        socket,
        shared: Arc::clone(&shared),
        read_buffer: vec![0; READ_BYTES].into(),
        write_buffer: BytesMut::new(),
        has_yielded: false,
        started_at: now,
        pings: options.keep_alive.map(|settings| KeepAlivePings::new(settings, now)),
        options,
    });
    Ok(Channel { handle: Arc::new(Handle(shared)), options })
}

/// Sends the HTTP/2 preface, and waits for the server's SETTINGS.
async fn perform_handshake(
    socket: &mut Socket,
    connection: &mut Connection,
) -> Result<(), ConnectFailure> {
    use ConnectErrorKind::{ClosedAtOnce, NotGrpc, Other, Preface, WantsTls};
    let is_plaintext = matches!(socket, Socket::Plain(_));
    let mut received = Vec::new();
    while !connection.is_established() {
        let previous_len = received.len();
        match exchange(socket, connection, &mut received).await {
            Ok(1..) => {}
            // A server that expects TLS closes the connection. If it has not read everything, the
            // client sees a reset.
            Ok(0) | Err(_) if is_plaintext && received.is_empty() => {
                let text = "the server closed the connection at once, perhaps since it wants TLS";
                return Err(ConnectFailure::temporary(ClosedAtOnce, text));
            }
            Ok(0) => return Err(ConnectFailure::temporary(Preface, "EOF")),
            Err(error) => return Err(ConnectFailure::from_io_error(Preface, &error)),
        }
        match received.first_chunk::<FRAME_TYPE_END>() {
            None if received.len() < FRAME_TYPE_END => {}
            Some([_, _, _, SETTINGS]) | None => {}
            // This may be transient: a proxy may respond with HTTP/1 until its upstream is
            // available.
            Some(b"HTTP") => {
                return Err(ConnectFailure::temporary(
                    NotGrpc,
                    "the server speaks HTTP/1 and not gRPC",
                ));
            }
            // This is the header of a TLS alert record.
            Some([0x15, 3, ..]) => {
                return Err(ConnectFailure::permanent(WantsTls, "the server wants TLS"));
            }
            Some(_) => {
                return Err(ConnectFailure::temporary(NotGrpc, "the server does not speak HTTP/2"));
            }
        }
        let mut input = received.get(previous_len..).unwrap_or_default();
        let invalid = |error| ConnectFailure::temporary(Other, error);
        while connection.receive(0, &mut input).map_err(invalid)?.is_some() {}
    }
    Ok(())
}

/// Writes all queued output, and appends the next received bytes to `received`.
async fn exchange(
    socket: &mut Socket,
    connection: &mut Connection,
    received: &mut Vec<u8>,
) -> io::Result<usize> {
    let output = connection.output();
    let bytes = output.copy_to_bytes(output.remaining());
    socket.write_all(&bytes).await?;
    socket.flush().await?;
    socket.read_buf(received).await
}

/// The task of a connection.
struct Driver {
    socket: Socket,
    shared: Arc<Shared>,
    read_buffer: Box<[u8]>,
    write_buffer: BytesMut,
    /// The task has yielded, so that what other tasks queue meanwhile is written together with the
    /// rest.
    has_yielded: bool,
    started_at: Instant,
    pings: Option<KeepAlivePings>,
    options: ConnectionOptions,
}

/// The state of the HTTP/2 keep-alive pings.
#[derive(Debug)]
struct KeepAlivePings {
    settings: KeepAlive,
    /// When data last arrived or a ping was skipped, or when the current step of the wait for an
    /// acknowledgement started.
    idle_since: Instant,
    /// How many steps of the wait for a ping acknowledgement have begun, as in
    /// [`dial::timeout_awake`]; 0 if no ping is outstanding.
    ack_wait_steps: u32,
    timer: Pin<Box<Sleep>>,
}

impl KeepAlivePings {
    fn new(settings: KeepAlive, now: Instant) -> Self {
        Self {
            settings,
            idle_since: now,
            ack_wait_steps: 0,
            timer: Box::pin(tokio::time::sleep_until(now)),
        }
    }

    /// Ready when a ping was not acknowledged in time. `ping` is called when one is due, and
    /// returns whether it has sent one.
    fn poll_timeout(
        &mut self,
        context: &mut Context<'_>,
        mut ping: impl FnMut() -> bool,
    ) -> Poll<()> {
        let KeepAlive { time, timeout } = self.settings;
        loop {
            let deadline = self.idle_since
                + if self.ack_wait_steps == 0 { time } else { timeout / dial::TIMEOUT_STEPS };
            if self.timer.deadline() != deadline {
                self.timer.as_mut().reset(deadline);
            }
            ready!(self.timer.as_mut().poll(context));
            if self.ack_wait_steps == dial::TIMEOUT_STEPS {
                return Poll::Ready(());
            }
            // This process may have been suspended since the timer was due.
            self.idle_since = Instant::now();
            if self.ack_wait_steps > 0 || ping() {
                self.ack_wait_steps += 1;
            }
        }
    }
}

impl Future for Driver {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let driver = self.get_mut();
        let reason = ready!(driver.drive(context));
        driver.end(&reason);
        Poll::Ready(())
    }
}

impl Driver {
    /// Reads and writes as much as possible. Returns the reason when the connection has ended.
    fn drive(&mut self, context: &mut Context<'_>) -> Poll<String> {
        if let Poll::Ready(reason) = self.read(context) {
            // After a protocol error, the output tells the server why.
            let _ = self.write(context);
            return Poll::Ready(reason);
        }
        if let Poll::Ready(reason) = self.check_alive(context) {
            return Poll::Ready(reason);
        }
        self.write(context)
    }

    fn read(&mut self, context: &mut Context<'_>) -> Poll<String> {
        loop {
            let mut buffer = ReadBuf::new(&mut self.read_buffer);
            let result = ready!(Pin::new(&mut self.socket).poll_read(context, &mut buffer));
            let input = match result {
                Ok(()) if buffer.filled().is_empty() => {
                    return Poll::Ready("error reading from server: EOF".to_owned());
                }
                Ok(()) => buffer.filled(),
                Err(error) => return Poll::Ready(format!("error reading from server: {error}")),
            };
            let now = Instant::now();
            if let Some(pings) = &mut self.pings {
                pings.idle_since = now;
                pings.ack_wait_steps = 0;
            }
            let now_ms = now.duration_since(self.started_at).as_millis();
            let now_ms = u64::try_from(now_ms).unwrap_or(u64::MAX);
            if let Err(reason) = receive(&self.shared, now_ms, input) {
                return Poll::Ready(reason);
            }
        }
    }

    /// Sends a ping if the server has sent nothing for too long. Returns a reason if the ping is
    /// not acknowledged in time.
    fn check_alive(&mut self, context: &mut Context<'_>) -> Poll<String> {
        let Some(pings) = &mut self.pings else { return Poll::Pending };
        ready!(pings.poll_timeout(context, || {
            let mut state = self.shared.state();
            let should_ping = self.options.keep_alive_while_idle || !state.connection.is_idle();
            if should_ping {
                state.connection.ping();
            }
            should_ping
        }));
        Poll::Ready("keepalive ping failed to receive ACK within timeout".to_owned())
    }

    /// Writes the queued output, after other tasks had a chance to add to it.
    fn write(&mut self, context: &mut Context<'_>) -> Poll<String> {
        loop {
            if self.write_buffer.is_empty() {
                match self.take_output(context) {
                    Poll::Ready(Ok(())) => {}
                    Poll::Ready(Err(reason)) => return Poll::Ready(reason),
                    // The end of the last write may still be in the TLS buffer.
                    Poll::Pending => {
                        return match ready!(Pin::new(&mut self.socket).poll_flush(context)) {
                            Ok(()) => Poll::Pending,
                            Err(error) => Poll::Ready(format!("error writing to server: {error}")),
                        };
                    }
                }
            }
            let Poll::Ready(result) =
                Pin::new(&mut self.socket).poll_write(context, &self.write_buffer)
            else {
                // RPCs and handles can wake the task even while the socket is not writable.
                let mut state = self.shared.state();
                if state.is_abandoned {
                    return Poll::Ready(ABANDONED.to_owned());
                }
                state.task_waker = Some(context.waker().clone());
                return Poll::Pending;
            };
            match result {
                Ok(0) => return Poll::Ready("error writing to server: EOF".to_owned()),
                Ok(count) => self.write_buffer.advance(count),
                Err(error) => return Poll::Ready(format!("error writing to server: {error}")),
            }
        }
    }

    /// Takes the queued output to be written. Pending if the queue is empty, or if other tasks can
    /// add to it first.
    fn take_output(&mut self, context: &mut Context<'_>) -> Poll<Result<(), String>> {
        let mut state = self.shared.state();
        if state.is_abandoned {
            state.connection.close(ABANDONED);
        }
        if !state.connection.has_output() {
            if state.is_abandoned || state.connection.wants_close() {
                return Poll::Ready(Err(ABANDONED.to_owned()));
            }
            state.task_waker = Some(context.waker().clone());
            return Poll::Pending;
        }
        if !self.has_yielded {
            self.has_yielded = true;
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        self.has_yielded = false;
        let output = state.connection.output();
        let count = output.remaining().min(WRITE_BYTES);
        self.write_buffer.put(output.take(count));
        Poll::Ready(Ok(()))
    }

    /// Closes the connection: all in-flight RPCs fail with this reason, and no new ones can start.
    fn end(&mut self, reason: &str) {
        let mut state = self.shared.state();
        if state.end_reason.is_none() {
            state.end_reason = Some(reason.to_owned());
            for call in state.connection.close(reason) {
                state.wake_call(call);
            }
            self.shared.capacity_freed.notify_waiters();
        }
        drop(state);
        self.shared.closed.send_replace(true);
    }
}

impl Drop for Driver {
    /// Ends the connection if the runtime shuts down before it has ended.
    fn drop(&mut self) {
        self.end(ABANDONED);
    }
}

/// Passes received data to the RPCs, and wakes those that wait for it.
fn receive(shared: &Shared, now_ms: u64, mut input: &[u8]) -> Result<(), String> {
    let mut state = shared.state();
    let result = loop {
        match state.connection.receive(now_ms, &mut input) {
            Ok(Some(call)) => state.wake_call(call),
            Ok(None) => break Ok(()),
            Err(error) => break Err(format!("error reading from server: {error}")),
        }
    };
    let is_going_away = state.connection.is_going_away();
    drop(state);
    if is_going_away {
        shared.closed.send_replace(true);
    }
    result
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn pauses_of_the_client_are_not_taken_for_an_unresponsive_server() {
        let second = Duration::from_secs(1);
        let pause = 3600 * second;
        let mut pings = KeepAlivePings::new(
            KeepAlive { time: 2 * second, timeout: 10 * second },
            Instant::now(),
        );
        // One pause is before the ping, and one before its response is read.
        for _ in 0..2 {
            tokio::time::advance(pause).await;
            let polled = poll_fn(|context| Poll::Ready(pings.poll_timeout(context, || true))).await;
            assert!(polled.is_pending());
        }
        let awake = Instant::now();
        poll_fn(|context| pings.poll_timeout(context, || panic!("a second ping"))).await;
        assert_eq!(awake.elapsed(), 8 * second);
    }
}
