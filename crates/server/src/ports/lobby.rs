//! Lets a member that is not ready say why, on its client ports.
//!
//! Only a connection that asks for [`STARTUP_PATH`] gets a response. No byte of another one is
//! read: a gRPC client would send requests to a member that completes its handshake, although
//! another member could serve them. With TLS, the client therefore names its wish in ALPN, and must
//! then pass the port's check of certificates.
// DIFF(etcd): etcd accepts no client before it is ready.

use std::io::{self, ErrorKind};
use std::os::fd::AsFd;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use api::http::{STARTUP_PATH, STARTUP_PROTOCOL};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use rpc::{ConnectionPermit, Socket};
use rustix::net::{RecvFlags, recv};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, Interest, Ready};
use tokio::net::{TcpStream, UnixStream};
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;

use super::client_ports::Protocols;
use super::connection_limit::ConnectionLimit;
use super::listener::{Listener, Stopper, accept_loop};
use super::probe_port::response;
use crate::LaunchError;
use crate::shared::spawn::{new_runtime, start_thread};
use crate::shared::start_report::StartReport;

/// How much of a connection is examined. A ClientHello with a post-quantum key share fits.
const HEAD_BYTES_MAX: usize = 4 << 10;
/// The time for the handshake and the response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// An accepted connection of which nothing has been read.
pub(super) type Guest = (Socket, ConnectionPermit, Protocols);

/// Accepts the connections of clients until it is closed or dropped.
#[derive(Debug)]
pub(crate) struct Lobby {
    stopper: Stopper,
    threads: Option<(JoinHandle<()>, std::sync::mpsc::Receiver<Guest>)>,
}

/// Responds to the clients that ask.
pub(super) struct Host {
    pub(super) tls: Option<tls::Acceptor>,
    pub(super) report: StartReport,
    /// Whether other clients wait. Otherwise they are disconnected, and try another member.
    pub(super) holds_clients: bool,
}

impl Lobby {
    pub(super) fn open(
        listeners: Arc<[(Listener, Protocols)]>,
        limit: ConnectionLimit,
        host: Host,
    ) -> Result<Self, LaunchError> {
        let stopper = Stopper::new()?;
        let stopped = stopper.clone();
        let runtime = new_runtime()?;
        let (arrivals, arrived) = mpsc::unbounded_channel();
        let (departures, departed) = std::sync::mpsc::channel();
        // Each thread ends with the other's half of a channel, so a failed send loses nothing.
        start_thread("lobby", move || {
            let guests = runtime.block_on(host.run(arrived));
            drop(runtime);
            guests.into_iter().for_each(|guest| drop(departures.send(guest)));
        })?;
        let acceptor = start_thread("lobby-acceptor", move || {
            accept_loop(&listeners, &limit, &stopped, |socket, permit, protocols| {
                drop(arrivals.send((socket, permit, protocols)));
            });
        })?;
        Ok(Self { stopper, threads: Some((acceptor, departed)) })
    }

    /// Stops accepting, and returns the connections that still wait.
    pub(super) fn close(&mut self) -> Vec<Guest> {
        self.stopper.stop();
        let Some((acceptor, departed)) = self.threads.take() else { return Vec::new() };
        crate::shared::spawn::join(acceptor);
        departed.into_iter().collect()
    }
}

impl Drop for Lobby {
    fn drop(&mut self) {
        self.close();
    }
}

impl Host {
    /// Returns the guests that are left when no more arrive.
    async fn run(&self, mut arrived: mpsc::UnboundedReceiver<Guest>) -> Vec<Guest> {
        let (open, is_open) = watch::channel(());
        let mut visits = FuturesUnordered::new();
        loop {
            tokio::select! {
                guest = arrived.recv() => match guest {
                    Some(guest) => visits.push(self.attend(guest, is_open.clone())),
                    None => break,
                },
                Some(_) = visits.next() => {}
            }
        }
        drop(open);
        visits.filter_map(async |guest| guest).collect().await
    }

    /// Returns the guest if it still waits when the sender of `is_open` is dropped.
    async fn attend(&self, guest: Guest, mut is_open: watch::Receiver<()>) -> Option<Guest> {
        let (socket, permit, protocols) = guest;
        let stream = Stream::register(socket).ok()?;
        let is_secure = tokio::select! {
            biased;
            _ = is_open.changed() => None,
            is_secure = self.await_question(&stream, protocols) => Some(is_secure?),
        };
        let Some(is_secure) = is_secure else {
            return Some((stream.deregister().ok()?, permit, protocols));
        };
        let respond = async {
            match stream {
                Stream::Tcp(stream) => self.respond(stream, is_secure).await,
                Stream::Unix(stream) => self.respond(stream, is_secure).await,
            }
        };
        tokio::select! {
            _ = is_open.changed() => {}
            _ = Box::pin(timeout(RESPONSE_TIMEOUT, respond)) => {}
        }
        None
    }

    /// Returns whether the question comes with TLS, or `None` if the connection is to end.
    async fn await_question(&self, stream: &Stream, protocols: Protocols) -> Option<bool> {
        let judge = |head, ready: Ready| match head {
            Head::PlainQuestion if protocols.is_plaintext => Ok(Some(false)),
            Head::SecureQuestion if protocols.is_secure => Ok(Some(true)),
            _ if ready.is_read_closed() => Ok(None),
            Head::Incomplete => Err(ErrorKind::WouldBlock.into()),
            _ if self.holds_clients => Err(ErrorKind::WouldBlock.into()),
            _ => Ok(None),
        };
        loop {
            let interest = Interest::READABLE;
            let result = match stream {
                Stream::Tcp(tcp) => {
                    let ready = tcp.ready(interest).await.ok()?;
                    tcp.try_io(interest, || judge(peek(tcp), ready))
                }
                Stream::Unix(unix) => {
                    let ready = unix.ready(interest).await.ok()?;
                    unix.try_io(interest, || judge(peek(unix), ready))
                }
            };
            if let Ok(question) = result {
                return question;
            }
        }
    }

    async fn respond(&self, socket: impl tls::Socket, is_secure: bool) -> Option<()> {
        match self.tls.as_ref().filter(|_| is_secure) {
            Some(tls) => self.write_reason(tls.accept(socket).await.ok()?).await,
            None => self.write_reason(socket).await,
        }
    }

    async fn write_reason(&self, mut stream: impl AsyncRead + AsyncWrite + Unpin) -> Option<()> {
        // Closing a socket with unread bytes would reset the connection.
        stream.read(&mut [0; HEAD_BYTES_MAX]).await.ok().filter(|len| *len > 0)?;
        let response = response("503 Service Unavailable", &self.report.reason());
        stream.write_all(response.as_bytes()).await.ok()?;
        stream.shutdown().await.ok()
    }
}

/// A socket that is registered with the lobby's runtime.
enum Stream {
    Tcp(TcpStream),
    Unix(UnixStream),
}

impl Stream {
    fn register(socket: Socket) -> io::Result<Self> {
        match socket {
            Socket::Tcp(stream) => TcpStream::from_std(stream).map(Self::Tcp),
            Socket::Unix(stream) => UnixStream::from_std(stream).map(Self::Unix),
        }
    }

    fn deregister(self) -> io::Result<Socket> {
        match self {
            Self::Tcp(stream) => stream.into_std().map(Socket::Tcp),
            Self::Unix(stream) => stream.into_std().map(Socket::Unix),
        }
    }
}

/// What the first bytes of a connection show.
enum Head {
    Incomplete,
    PlainQuestion,
    SecureQuestion,
    Other,
}

fn peek(socket: impl AsFd) -> Head {
    let mut buffer = [0; HEAD_BYTES_MAX];
    let len = recv(socket, &mut buffer, RecvFlags::PEEK).map_or(0, |(len, _)| len);
    let protocol = STARTUP_PROTOCOL.as_bytes();
    match &buffer[..len] {
        [] => Head::Incomplete,
        // A record of a TLS handshake begins with 22, two bytes of version and two of length.
        [22, _, _, high, low, hello @ ..] => {
            if hello.windows(protocol.len()).any(|window| window == protocol) {
                Head::SecureQuestion
            } else if hello.len() < usize::from(u16::from_be_bytes([*high, *low])) {
                Head::Incomplete
            } else {
                Head::Other
            }
        }
        head if head.starts_with(format!("GET {STARTUP_PATH} ").as_bytes()) => Head::PlainQuestion,
        _ => Head::Other,
    }
}
