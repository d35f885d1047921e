//! Binds addresses to listening sockets, as Go's `net.Listen` does.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, ToSocketAddrs};
use std::os::unix::fs::FileTypeExt;
use std::os::unix::net::{UnixListener, UnixStream};

use rustix::io::Errno;
use rustix::net::{self, AddressFamily, SocketFlags, SocketType, sockopt};

use crate::Url;
use crate::error::StartError;

/// How many connections the kernel may keep until they are accepted: as many as the system permits
/// (`net.core.somaxconn`), as in Go.
const BACKLOG: i32 = i32::MAX;

/// Binds the address of a URL. With `reuse_port`, other processes may bind it too (`--socket-reuse-port`).
///
/// # Errors
/// With Go's text, if the address can't be resolved or bound.
pub fn tcp(url: &Url, reuse_port: bool) -> Result<TcpListener, StartError> {
    let (host, port) = url.host_port().unwrap_or_default();
    let port = if port.is_empty() { "0" } else { port };
    let Ok(port) = port.parse() else {
        return Err(StartError::Listen(format!("listen tcp: address {port}: invalid port")));
    };
    resolve(host, port)
        .and_then(|address| bind(address, reuse_port))
        .map_err(|error| failed("tcp", url.address(), &error))
}

/// Binds the path of a Unix socket. A socket file that no process listens on is left over from a killed process, and is
/// replaced.
///
/// DIFF(etcd): etcd removes any file at the path, even a socket that is in use.
///
/// # Errors
/// With Go's text, if the socket is in use, or the path is another kind of file or can't be bound.
pub fn unix(path: &str) -> Result<UnixListener, StartError> {
    let is_socket = std::fs::metadata(path).is_ok_and(|file| file.file_type().is_socket());
    if is_socket && UnixStream::connect(path).is_err() {
        let _ = std::fs::remove_file(path);
    }
    let bound = UnixListener::bind(path).and_then(|listener| {
        listener.set_nonblocking(true)?;
        Ok(listener)
    });
    bound.map_err(|error| failed("unix", path, &error))
}

fn failed(network: &str, address: &str, error: &io::Error) -> StartError {
    let reason = match error.kind() {
        io::ErrorKind::AddrInUse => "bind: address already in use".to_owned(),
        io::ErrorKind::AddrNotAvailable => "bind: cannot assign requested address".to_owned(),
        io::ErrorKind::PermissionDenied => "bind: permission denied".to_owned(),
        _ => error.to_string(),
    };
    StartError::Listen(format!("listen {network} {address}: {reason}"))
}

/// Looks up a host. An empty host means all addresses, and IPv4 is preferred, as for `localhost`.
fn resolve(host: &str, port: u16) -> io::Result<SocketAddr> {
    if host.is_empty() {
        return Ok((Ipv4Addr::UNSPECIFIED, port).into());
    }
    let mut found: Vec<SocketAddr> = match (host, port).to_socket_addrs() {
        Ok(found) => found.collect(),
        // The default URLs must work in a root without `/etc/hosts`.
        Err(_) if host == "localhost" => vec![(Ipv4Addr::LOCALHOST, port).into()],
        Err(error) => return Err(error),
    };
    found.sort_by_key(SocketAddr::is_ipv6);
    found.first().copied().ok_or_else(|| io::ErrorKind::AddrNotAvailable.into())
}

/// Binds an address. `0.0.0.0` and `::` both mean all addresses of IPv4 and IPv6, unless this machine has no IPv6.
fn bind(address: SocketAddr, reuse_port: bool) -> io::Result<TcpListener> {
    if address.ip().is_unspecified() {
        match listen((Ipv6Addr::UNSPECIFIED, address.port()).into(), reuse_port) {
            Err(Errno::ADDRNOTAVAIL | Errno::AFNOSUPPORT) => {}
            result => return Ok(result?),
        }
    }
    Ok(listen(address, reuse_port)?)
}

fn listen(address: SocketAddr, reuse_port: bool) -> rustix::io::Result<TcpListener> {
    let family = if address.is_ipv6() { AddressFamily::INET6 } else { AddressFamily::INET };
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = net::socket_with(family, SocketType::STREAM, flags, None)?;
    if address.is_ipv6() {
        sockopt::set_ipv6_v6only(&socket, false)?;
    }
    sockopt::set_socket_reuseaddr(&socket, true)?;
    if reuse_port {
        sockopt::set_socket_reuseport(&socket, true)?;
    }
    net::bind(&socket, &address)?;
    net::listen(&socket, BACKLOG)?;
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
