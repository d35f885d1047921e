//! Listeners, and the loop that accepts connections.

use std::io::{self, PipeReader, PipeWriter, Write};
use std::net::TcpListener;
use std::os::fd::AsFd;
use std::os::unix::net::UnixListener;
use std::sync::Arc;
use std::time::Duration;

use daemon::bind;
use platform::fs;
use rpc::{ConnectionPermit, Socket};
use rustix::event::{PollFd, PollFlags, Timespec};
use rustix::io::Errno;
use tracing::{info, warn};

use super::connection_limit::ConnectionLimit;
use crate::{LaunchError, Url};

/// The delay before the next attempt when no connection can be accepted, for example because the
/// process has run out of descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);
/// How often a port at its connection limit checks for a free slot. At the limit, peer connections
/// close after one request.
const LIMIT_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A bound address.
#[derive(Debug)]
pub(crate) enum Listener {
    Tcp(TcpListener),
    Unix(UnixListener, String),
}

impl Listener {
    /// Binds the address of a URL.
    pub(crate) fn bind(url: &Url, reuse_port: bool) -> Result<Self, LaunchError> {
        Ok(match url.socket_path() {
            Some(path) => Self::Unix(bind::unix(path).map_err(LaunchError::bind)?, path.to_owned()),
            None => Self::Tcp(bind::tcp(url, reuse_port).map_err(LaunchError::bind)?),
        })
    }

    /// The address, with the port that the system chose for port 0.
    pub(crate) fn address(&self) -> String {
        match self {
            Self::Tcp(listener) => {
                listener.local_addr().map_or_else(|_| String::new(), |addr| addr.to_string())
            }
            Self::Unix(_, path) => path.clone(),
        }
    }

    fn accept(&self) -> io::Result<Socket> {
        match self {
            Self::Tcp(listener) => {
                let (stream, _) = listener.accept()?;
                stream.set_nonblocking(true)?;
                platform::set_tcp_options(&stream);
                Ok(Socket::Tcp(stream))
            }
            Self::Unix(listener, _) => {
                let (stream, _) = listener.accept()?;
                stream.set_nonblocking(true)?;
                Ok(Socket::Unix(stream))
            }
        }
    }
}

impl AsFd for Listener {
    fn as_fd(&self) -> std::os::fd::BorrowedFd<'_> {
        match self {
            Self::Tcp(listener) => listener.as_fd(),
            Self::Unix(listener, _) => listener.as_fd(),
        }
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        if let Self::Unix(_, path) = self {
            let _ = fs::remove_file(path);
        }
    }
}

/// Ends an [`accept_loop`].
#[derive(Clone, Debug)]
pub(crate) struct Stopper(Arc<SelfPipe>);

/// Becomes readable when the loops must stop.
#[derive(Debug)]
struct SelfPipe {
    reader: PipeReader,
    writer: PipeWriter,
}

impl Stopper {
    pub(crate) fn new() -> Result<Self, LaunchError> {
        let (reader, writer) = io::pipe().map_err(LaunchError::resources)?;
        Ok(Self(Arc::new(SelfPipe { reader, writer })))
    }

    pub(crate) fn stop(&self) {
        // The byte is never read, so every loop sees it.
        let _ = (&self.0.writer).write_all(&[0]);
    }
}

/// Accepts connections until it is stopped, within the limit. `on_accept` gets each connection,
/// with the permit that counts it and the data of its listener.
pub(crate) fn accept_loop<A: Copy>(
    listeners: &[(Listener, A)],
    limit: &ConnectionLimit,
    stopper: &Stopper,
    mut on_accept: impl FnMut(Socket, ConnectionPermit, A),
) {
    let mut has_warned = false;
    loop {
        let is_full = limit.is_reached();
        if is_full && !std::mem::replace(&mut has_warned, true) {
            warn!(
                limit = limit.max,
                "connection limit reached; new connections wait until one is closed"
            );
        }
        let listeners = if is_full { &[] } else { listeners };
        let timeout = Timespec { tv_sec: 0, tv_nsec: LIMIT_POLL_INTERVAL.subsec_nanos().into() };
        let mut fds: Vec<PollFd<'_>> =
            listeners.iter().map(|(listener, _)| PollFd::new(listener, PollFlags::IN)).collect();
        fds.push(PollFd::new(&stopper.0.reader, PollFlags::IN));
        let timeout = if is_full { Some(&timeout) } else { None };
        if let Err(err) = rustix::event::poll(&mut fds, timeout) {
            if err == Errno::INTR {
                continue;
            }
            warn!(error = %err, "failed to wait for connections");
            std::thread::sleep(ACCEPT_RETRY_DELAY);
            continue;
        }
        let ready: Vec<bool> = fds.iter().map(|fd| !fd.revents().is_empty()).collect();
        if ready.last() == Some(&true) {
            return;
        }
        for ((listener, data), _) in listeners.iter().zip(ready).filter(|(_, ready)| *ready) {
            accept_all(listener, limit, |socket, permit| on_accept(socket, permit, *data));
        }
    }
}

fn accept_all(
    listener: &Listener,
    limit: &ConnectionLimit,
    mut on_accept: impl FnMut(Socket, ConnectionPermit),
) {
    while !limit.is_reached() {
        match listener.accept() {
            Ok(socket) => on_accept(socket, limit.acquire()),
            Err(err) if err.kind() == io::ErrorKind::WouldBlock => return,
            Err(err) if err.kind() == io::ErrorKind::ConnectionAborted => {}
            Err(err) => {
                info!(error = %err, "failed to accept a connection");
                std::thread::sleep(ACCEPT_RETRY_DELAY);
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpStream;

    use rustix::net::sockopt;

    use super::*;

    /// The client, metrics, probe and peer ports all accept through a `Listener`.
    #[test]
    fn an_accepted_connection_has_tcp_keep_alive() {
        let listener = Listener::Tcp(TcpListener::bind("127.0.0.1:0").expect("a port"));
        let _client = TcpStream::connect(listener.address()).expect("connected");
        let Ok(Socket::Tcp(accepted)) = listener.accept() else { panic!("no TCP connection") };
        assert!(accepted.nodelay().expect("an option"));
        assert!(sockopt::socket_keepalive(&accepted).expect("an option"));
        assert_eq!(sockopt::tcp_keepidle(&accepted), Ok(Duration::from_secs(30)));
    }
}
