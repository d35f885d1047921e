//! The address at which other machines reach this one.

#[cfg(target_os = "linux")]
mod netlink;

use std::net::IpAddr;

/// Finds the address of the default route, with preference for IPv4.
///
/// # Errors
/// With etcd's error message, if there is no such route. Like etcd, this looks for it only on
/// Linux.
pub fn find() -> Result<IpAddr, String> {
    #[cfg(target_os = "linux")]
    if crate::is_linux() {
        return netlink::find();
    }
    let (system, architecture) = crate::go_target();
    Err(format!("default host not supported on {system}_{architecture}"))
}
