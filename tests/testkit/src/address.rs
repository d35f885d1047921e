//! Addresses that are known before a server listens on them, and that no other test can take
//! meanwhile.
//!
//! A port that was bound and released may go to any other socket of the machine. These types keep
//! theirs bound.

use std::fmt;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::ops::Range;
use std::sync::Arc;

use socket2::{Domain, Socket, Type};

use crate::eventually;

/// The ports of a [`Host`]: above the privileged ones and etcd's defaults, and below the ephemeral
/// ones.
const PORTS: Range<u16> = 4000..32768;

/// A port that is reserved on all addresses of this machine.
///
/// It refuses connections unless a server listens on it. A server can do so if it sets
/// `SO_REUSEADDR`, as ours, PostgreSQL and the listeners of Rust, Go and Node.js do. The system
/// gives the port to no socket that asks for just any port.
#[derive(Debug)]
pub struct Port {
    _socket: Socket,
    number: u16,
}

impl Port {
    pub fn reserve() -> Self {
        Self::at(0).expect("a port")
    }

    /// Two consecutive ports.
    pub fn reserve_pair() -> [Self; 2] {
        eventually("two consecutive free ports", || {
            let first = Self::reserve();
            Self::at(first.number.checked_add(1)?).ok().map(|second| [first, second])
        })
    }

    fn at(number: u16) -> io::Result<Self> {
        let socket = bind((Ipv6Addr::UNSPECIFIED, number).into())
            .or_else(|_| bind((Ipv4Addr::UNSPECIFIED, number).into()))?;
        // The option is set after binding, so that no other socket shares the port.
        socket.set_reuse_address(true)?;
        let address = socket.local_addr()?.as_socket();
        Ok(Self { _socket: socket, number: address.expect("an address of IP").port() })
    }

    pub fn number(&self) -> u16 {
        self.number
    }

    /// The port on `127.0.0.1`.
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.number)
    }
}

fn bind(address: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    if address.is_ipv6() {
        socket.set_only_v6(false)?;
    }
    socket.bind(&address.into())?;
    Ok(socket)
}

/// A loopback address that belongs to one test until the last clone is dropped, so the test can
/// choose its ports.
///
/// All of 127.0.0.0/8 is this machine. The address contains the number of a reserved port, which
/// makes it unique among all processes.
#[derive(Clone, Debug)]
pub struct Host(Arc<Port>);

impl Host {
    pub fn reserve() -> Self {
        Self(Arc::new(Port::reserve()))
    }

    /// `host:port`.
    ///
    /// # Panics
    /// If only root may bind the port, if the system may give it to another socket, or if an etcd
    /// may have it on all addresses.
    pub fn address(&self, port: u16) -> String {
        assert!(PORTS.contains(&port), "choose a port in {PORTS:?}, not {port}");
        format!("{self}:{port}")
    }
}

impl fmt::Display for Host {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [high, low] = self.0.number.to_be_bytes();
        Ipv4Addr::new(127, 64, high, low).fmt(formatter)
    }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_port_stays_reserved_before_and_after_a_server_listens() {
        let port = Port::reserve();
        let address = port.address();
        for _ in 0..2 {
            let error = TcpStream::connect(&address).expect_err("nothing listens");
            assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
            let error = bind(address.parse().expect("an address")).expect_err("it is reserved");
            assert_eq!(error.kind(), io::ErrorKind::AddrInUse);
            let _server = TcpListener::bind(&address).expect("a server may listen");
            TcpStream::connect(&address).expect("it listens");
        }
    }

    #[test]
    fn hosts_can_use_the_same_port() {
        let hosts: Vec<Host> = (0..100).map(|_| Host::reserve()).collect();
        let listen = |host: &Host| TcpListener::bind(host.address(4001)).expect("a free port");
        let _listeners: Vec<TcpListener> = hosts.iter().map(listen).collect();
    }
}
