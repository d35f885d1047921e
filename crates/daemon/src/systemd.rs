//! systemd's notification protocol: datagrams to the socket in `NOTIFY_SOCKET`.

use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::thread;

/// Reports that this process serves clients.
pub fn ready() {
    report("READY=1");
}

/// Reports that this process is stopping.
pub fn stopping() {
    report("STOPPING=1");
}

/// Sends a state without waiting. If the manager's queue is full, a background thread makes a
/// blocking send, because a service whose `READY=1` is lost gets killed.
fn report(state: &'static str) {
    let Some(manager) = Manager::find() else { return };
    match manager.send(state, Delivery::Optional) {
        Err(err) if err.kind() == io::ErrorKind::WouldBlock => {
            let send = move || warn_if_failed(manager.send(state, Delivery::Required));
            warn_if_failed(thread::Builder::new().name("systemd".to_owned()).spawn(send).map(drop));
        }
        result => warn_if_failed(result),
    }
}

fn warn_if_failed(result: io::Result<()>) {
    if let Err(err) = result {
        tracing::warn!(error = %err, "failed to notify systemd");
    }
}

/// What happens to a message while the receiver's queue is full.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delivery {
    /// The sender waits.
    Required,
    /// It is lost.
    Optional,
}

/// The service manager that has started this process: the path of its socket, or `@` and an
/// abstract name.
#[derive(Debug)]
pub struct Manager(OsString);

impl Manager {
    /// The manager that `NOTIFY_SOCKET` names, if any.
    #[must_use]
    pub fn find() -> Option<Self> {
        std::env::var_os("NOTIFY_SOCKET").filter(|name| !name.is_empty()).map(Self)
    }

    /// Sends assignments such as `STATUS=starting`, one on each line.
    ///
    /// # Errors
    /// If the socket can't be reached, or its queue is full and the delivery is optional.
    pub fn send(&self, message: &str, delivery: Delivery) -> io::Result<()> {
        let address = match self.0.as_bytes().strip_prefix(b"@") {
            Some(name) => abstract_address(name)?,
            None => SocketAddr::from_pathname(&self.0)?,
        };
        let socket = UnixDatagram::unbound()?;
        socket.set_nonblocking(delivery == Delivery::Optional)?;
        platform::fs::retry_interrupted(|| socket.send_to_addr(message.as_bytes(), &address))
            .map(drop)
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
