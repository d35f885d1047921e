//! The parts of `daemon` that are available to an application that embeds a member.

/// The process log: lines with zap's keys, as etcd writes them. Times are in the time zone of `TZ`,
/// or of the system.
///
/// `{"level":"info","ts":"…","caller":"server/member.rs:10","msg":"…", …}`
pub mod log {
    pub use daemon::log::{
        Format, Journal, List, LogOptions, Output, Rotation, flush, init, init_with_journal, level,
        parse_level, report_bus_errors, set_level,
    };
}

/// systemd's notification protocol: datagrams to the socket in `NOTIFY_SOCKET`.
pub mod systemd {
    pub use daemon::systemd::{ready, stopping};
}

/// Binds addresses to listening sockets, as Go's `net.Listen` does.
pub mod bind {
    use std::net::TcpListener;
    use std::os::unix::net::UnixListener;

    use crate::{LaunchError, StartError, Url};

    /// Binds the address of a URL. With `reuse_port`, other processes may bind it too
    /// (`--socket-reuse-port`).
    ///
    /// # Errors
    /// With Go's error message, if the address can't be resolved or bound.
    pub fn tcp(url: &Url, reuse_port: bool) -> Result<TcpListener, StartError> {
        Ok(daemon::bind::tcp(url, reuse_port).map_err(LaunchError::bind)?)
    }

    /// Binds the path of a Unix socket, and replaces a socket file that no process listens on.
    ///
    /// # Errors
    /// With Go's error message, if the socket is in use, or the path is another kind of file or
    /// can't be bound.
    pub fn unix(path: &str) -> Result<UnixListener, StartError> {
        Ok(daemon::bind::unix(path).map_err(LaunchError::bind)?)
    }
}
