//! Binds addresses to listening sockets, as Go's `net.Listen` does.

use std::fmt::Display;
use std::io;
use std::net::{Ipv6Addr, SocketAddr, TcpListener};
use std::os::unix::fs::FileTypeExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::time::Duration;

use platform::fs;
use rustix::io::Errno;
use rustix::net::sockopt;
use socket2::{Domain, Socket, Type};

use crate::Url;

/// The listen backlog: the system's maximum (`net.core.somaxconn`), as in Go.
const BACKLOG: i32 = i32::MAX;
/// The timeout of a DNS lookup.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);

/// Why an address can't be bound, with Go's error message.
#[derive(Debug, thiserror::Error)]
#[error("{text}")]
pub struct BindError {
    kind: Option<io::ErrorKind>,
    text: String,
}

impl BindError {
    /// The operating system's reason; `None` if the address is invalid or can't be resolved.
    #[must_use]
    pub fn kind(&self) -> Option<io::ErrorKind> {
        self.kind
    }

    fn unresolved(reason: impl Display) -> Self {
        Self { kind: None, text: format!("listen tcp: {reason}") }
    }
}

/// Binds the address of a URL. With `reuse_port`, other processes may bind it too
/// (`--socket-reuse-port`).
///
/// # Errors
/// With Go's error message, if the address can't be resolved or bound.
pub fn tcp(url: &Url, reuse_port: bool) -> Result<TcpListener, BindError> {
    let (host, port) = url.host_port().unwrap_or_default();
    let port = if port.is_empty() { "0" } else { port };
    let Ok(port) = port.parse() else {
        return Err(BindError::unresolved(format!("address {port}: invalid port")));
    };
    let addresses = dial::wait(dial::resolve_host(host, port, LOOKUP_TIMEOUT));
    let addresses = addresses.map_err(BindError::unresolved)?;
    // As in Go, IPv4 is preferred.
    let address = addresses.iter().find(|address| address.is_ipv4()).unwrap_or(&addresses[0]);
    bind(*address, reuse_port).map_err(|error| bind_error("tcp", url.address(), &error))
}

/// Binds the path of a Unix socket. A socket file that no process listens on is left over from a
/// killed process, and is replaced.
///
/// DIFF(etcd): etcd removes any file at the path, even a socket that is in use.
///
/// # Errors
/// With Go's error message, if the socket is in use, or the path is another kind of file or can't
/// be bound.
pub fn unix(path: &str) -> Result<UnixListener, BindError> {
    let is_socket = fs::metadata(path).is_ok_and(|file| file.file_type().is_socket());
    if is_socket && fs::retry_interrupted(|| UnixStream::connect(path)).is_err() {
        let _ = fs::remove_file(path);
    }
    let result = UnixListener::bind(path).and_then(|listener| {
        listener.set_nonblocking(true)?;
        Ok(listener)
    });
    result.map_err(|error| bind_error("unix", path, &error))
}

fn bind_error(network: &str, address: &str, error: &io::Error) -> BindError {
    let reason = match error.kind() {
        io::ErrorKind::AddrInUse => "bind: address already in use".to_owned(),
        io::ErrorKind::AddrNotAvailable => "bind: cannot assign requested address".to_owned(),
        io::ErrorKind::PermissionDenied => "bind: permission denied".to_owned(),
        _ => error.to_string(),
    };
    BindError { kind: Some(error.kind()), text: format!("listen {network} {address}: {reason}") }
}

/// Binds an address. `0.0.0.0` and `::` both mean all addresses of IPv4 and IPv6, unless this
/// machine has no IPv6.
fn bind(address: SocketAddr, reuse_port: bool) -> io::Result<TcpListener> {
    if address.ip().is_unspecified() {
        let result = listen((Ipv6Addr::UNSPECIFIED, address.port()).into(), reuse_port);
        let errno = result.as_ref().err().and_then(Errno::from_io_error);
        if !matches!(errno, Some(Errno::ADDRNOTAVAIL | Errno::AFNOSUPPORT)) {
            return result;
        }
    }
    listen(address, reuse_port)
}

fn listen(address: SocketAddr, reuse_port: bool) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    socket.set_nonblocking(true)?;
    if address.is_ipv6() {
        socket.set_only_v6(false)?;
    }
    socket.set_reuse_address(true)?;
    if reuse_port {
        sockopt::set_socket_reuseport(&socket, true)?;
    }
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn url(text: &str) -> Url {
        Url::parse(text).expect("a URL")
    }

    #[test]
    fn addresses_are_read_as_go_reads_them() {
        for (text, expected) in [
            ("http://127.0.0.1:", "127.0.0.1"),
            ("http://127.0.0.1:0", "127.0.0.1"),
            ("http://localhost:0", "127.0.0.1"),
        ] {
            let listener = tcp(&url(text), false).expect("bound");
            assert_eq!(listener.local_addr().expect("an address").ip().to_string(), expected);
        }
        let error = tcp(&url("http://127.0.0.1:99999"), false).expect_err("no such port");
        assert_eq!(error.to_string(), "listen tcp: address 99999: invalid port");
        let error = tcp(&url("http://203.0.113.1:0"), false).expect_err("not an address of ours");
        let expected = "listen tcp 203.0.113.1:0: bind: cannot assign requested address";
        assert_eq!(error.to_string(), expected);
    }

    #[test]
    fn a_port_may_be_shared_if_both_say_so() {
        let first = tcp(&url("http://127.0.0.1:0"), true).expect("bound");
        let same = url(&format!("http://{}", first.local_addr().expect("an address")));
        tcp(&same, true).expect("shared");
        let error = tcp(&same, false).expect_err("not shared").to_string();
        assert!(error.ends_with("bind: address already in use"), "{error}");
    }
}
