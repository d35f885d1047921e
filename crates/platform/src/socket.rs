//! The options of TCP connections, whether they were dialled or accepted.
//!
//! Errors are ignored, as in Go. Some sandboxes lack an option, and the first read reports a broken
//! socket.

#[cfg(unix)]
use std::os::fd::{AsFd, AsRawFd as _};
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};

/// How long a connection may be idle before the kernel probes the other side.
const KEEP_ALIVE_IDLE: Duration = Duration::from_secs(30);
/// The longest idle time that Linux accepts.
const KEEP_ALIVE_IDLE_MAX: Duration = Duration::from_secs(32_767);
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(15);
/// After this many unanswered probes, the kernel ends the connection.
const KEEP_ALIVE_PROBES: u32 = 9;

/// The unsent bytes that a socket buffers beyond those in flight. Fewer would wake a sender on a
/// fast link too often.
#[cfg(unix)]
const UNSENT_MAX: libc::c_int = 256 << 10;

/// The number of `TCP_NOTSENT_LOWAT`, which `libc` lacks for Apple's systems.
#[cfg(target_vendor = "apple")]
const TCP_NOTSENT_LOWAT: libc::c_int = 0x201;
#[cfg(all(unix, not(target_vendor = "apple")))]
const TCP_NOTSENT_LOWAT: libc::c_int = libc::TCP_NOTSENT_LOWAT;

/// Turns off Nagle's algorithm, and turns on TCP keep-alive with etcd's times. The probes keep an
/// idle connection in the tables of NAT gateways and firewalls, and detect a host without power.
///
/// The dialer calls this. A server calls it for each connection that it accepts.
pub fn set_tcp_options<'a>(socket: impl Into<SockRef<'a>>) {
    let socket = socket.into();
    let _ = socket.set_tcp_nodelay(true);
    let _ = socket.set_tcp_keepalive(
        &TcpKeepalive::new()
            .with_time(KEEP_ALIVE_IDLE)
            .with_interval(KEEP_ALIVE_INTERVAL)
            .with_retries(KEEP_ALIVE_PROBES),
    );
}

/// Adapts a connection whose owner pings after `time` of silence, and waits `timeout` for the
/// answer. As with grpc-go on Linux, it then also ends if sent data stays unacknowledged for
/// `timeout` (`TCP_USER_TIMEOUT`).
pub fn set_ping_timeout<'a>(socket: impl Into<SockRef<'a>>, time: Duration, timeout: Duration) {
    let socket = socket.into();
    #[cfg(any(target_os = "linux", target_os = "android"))]
    let _ = socket.set_tcp_user_timeout(Some(timeout));
    // With that option, one lost probe ends the connection, whereas a lost ping is retransmitted.
    // So the ping comes first.
    let idle = time.saturating_add(timeout).min(KEEP_ALIVE_IDLE_MAX);
    if idle > KEEP_ALIVE_IDLE {
        let _ = socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(idle));
    }
}

/// Keeps the kernel from queueing megabytes on a socket whose streams are served round-robin. That
/// would cause head-of-line blocking. This does not limit the bytes in flight, and so not the
/// throughput. A system without the option ignores it.
#[cfg(unix)]
pub fn limit_unsent(socket: &impl AsFd) {
    let limit = UNSENT_MAX;
    let length = size_of_val(&limit) as libc::socklen_t;
    let descriptor = socket.as_fd().as_raw_fd();
    // SAFETY: the descriptor is open while `socket` is borrowed, and the call reads `length` bytes
    // of `limit`.
    unsafe {
        let limit = (&raw const limit).cast();
        libc::setsockopt(descriptor, libc::IPPROTO_TCP, TCP_NOTSENT_LOWAT, limit, length);
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::{Duration, SockRef, set_ping_timeout, set_tcp_options};

    fn connection() -> TcpStream {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("an address");
        let stream = TcpStream::connect(address).expect("connected");
        set_tcp_options(&stream);
        stream
    }

    /// The idle time, the interval and the number of probes, and the user timeout.
    fn keep_alive(stream: &TcpStream) -> (u64, u64, u32, Option<u64>) {
        let socket = SockRef::from(stream);
        assert!(socket.keepalive().expect("an option"));
        (
            socket.tcp_keepalive_time().expect("an option").as_secs(),
            socket.tcp_keepalive_interval().expect("an option").as_secs(),
            socket.tcp_keepalive_retries().expect("an option"),
            socket.tcp_user_timeout().expect("an option").map(|timeout| timeout.as_secs()),
        )
    }

    #[test]
    fn a_connection_has_etcds_keep_alive() {
        assert_eq!(keep_alive(&connection()), (30, 15, 9, None));
    }

    #[test]
    fn pings_limit_unacknowledged_data_and_precede_the_probes() {
        for (time, timeout, idle) in [(2, 6, 30), (60, 20, 80), (u64::MAX, 20, 32_767)] {
            let stream = connection();
            set_ping_timeout(&stream, Duration::from_secs(time), Duration::from_secs(timeout));
            assert_eq!(keep_alive(&stream), (idle, 15, 9, Some(timeout)));
        }
    }
}
