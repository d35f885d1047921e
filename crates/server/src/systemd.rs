//! systemd's notification protocol: datagrams to the socket in `NOTIFY_SOCKET`.

mod start;

use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};

pub(crate) use start::StartReport;

/// Reports that this process serves clients.
pub fn ready() {
    report("READY=1");
}

/// Reports that this process is stopping.
pub fn stopping() {
    report("STOPPING=1");
}

fn report(state: &str) {
    if let Some(Err(err)) = Manager::find().map(|manager| manager.send(state, Delivery::Required)) {
        tracing::warn!(error = %err, "failed to notify systemd");
    }
}

/// What happens to a message while the receiver's queue is full.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Delivery {
    /// The sender waits.
    Required,
    /// It is lost.
    Optional,
}

/// The service manager that has started this process: the path of its socket, or `@` and an abstract name.
struct Manager(OsString);

impl Manager {
    fn find() -> Option<Self> {
        std::env::var_os("NOTIFY_SOCKET").filter(|name| !name.is_empty()).map(Self)
    }

    fn send(&self, message: &str, delivery: Delivery) -> io::Result<()> {
        let address = match self.0.as_bytes().strip_prefix(b"@") {
            Some(name) => abstract_address(name)?,
            None => SocketAddr::from_pathname(&self.0)?,
        };
        let socket = UnixDatagram::unbound()?;
        socket.set_nonblocking(delivery == Delivery::Optional)?;
        socket.send_to_addr(message.as_bytes(), &address).map(drop)
    }
}

#[cfg(target_os = "linux")]
fn abstract_address(name: &[u8]) -> io::Result<SocketAddr> {
    use std::os::linux::net::SocketAddrExt as _;
    SocketAddr::from_abstract_name(name)
}

#[cfg(not(target_os = "linux"))]
fn abstract_address(_name: &[u8]) -> io::Result<SocketAddr> {
    Err(io::Error::new(io::ErrorKind::Unsupported, "only Linux has abstract sockets"))
}
