//! Options of TCP sockets that neither std nor rustix has.

use std::os::fd::{AsFd, AsRawFd as _};

/// The unsent bytes that a socket buffers beyond those in flight. Fewer would wake a sender on a
/// fast link too often.
const UNSENT_MAX: libc::c_int = 256 << 10;

/// The number of `TCP_NOTSENT_LOWAT`, which `libc` lacks for Apple's systems.
#[cfg(target_vendor = "apple")]
const TCP_NOTSENT_LOWAT: libc::c_int = 0x201;
#[cfg(not(target_vendor = "apple"))]
const TCP_NOTSENT_LOWAT: libc::c_int = libc::TCP_NOTSENT_LOWAT;

/// Keeps the kernel from queueing megabytes on a socket whose streams are served round-robin. That
/// would cause head-of-line blocking. This does not limit the bytes in flight, and so not the
/// throughput. A system without the option ignores it.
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
