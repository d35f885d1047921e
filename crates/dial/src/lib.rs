//! Looks up names and opens TCP connections as Go does, and finds the members of an etcd cluster in
//! DNS.
//!
//! [`connect`] is the dialer of all binaries. [`resolve`] finds addresses, [`names_of`] names, and
//! [`srv`] members. Each takes a timeout, for which [`Duration::MAX`] means none. An IP address
//! needs no lookup: no file is read, and no thread is started. Lookups work in any runtime, and
//! code without one passes them to [`wait`]. [`proxy`] connects through forward proxies.
//!
//! ```
//! use std::time::Duration;
//!
//! let found = dial::wait(dial::resolve("[::1]:2379", Duration::from_secs(5)))?;
//! assert_eq!(found[0].port(), 2379);
//! # Ok::<(), dial::Error>(())
//! ```
//!
//! Without the feature `resolver`, the system looks up addresses, and [`names_of`], [`srv`] and
//! [`wait`] are left out.

#![cfg_attr(
    not(feature = "resolver"),
    allow(dead_code, rustdoc::broken_intra_doc_links, reason = "the resolver is left out")
)]

mod address;
#[cfg(feature = "resolver")]
mod background;
mod connect;
#[cfg(feature = "resolver")]
mod dns;
mod error;
#[cfg(feature = "resolver")]
mod hosts;
#[cfg(feature = "resolver")]
pub mod mock;
#[cfg(feature = "resolver")]
mod order;
pub mod proxy;
#[cfg(feature = "resolver")]
mod resolver;
#[cfg(feature = "resolver")]
mod settings;
#[cfg(feature = "resolver")]
mod sources;
#[cfg(feature = "resolver")]
pub mod srv;
mod suspend_aware_timeout;
#[cfg(not(feature = "resolver"))]
mod system;

#[cfg(feature = "resolver")]
use std::net::IpAddr;
use std::net::SocketAddr;
use std::time::Duration;

#[cfg(feature = "resolver")]
pub use background::wait;
pub use connect::{connect, connect_from};
pub use error::{Error, Reason};
#[cfg(feature = "resolver")]
use resolver::Resolver;
pub use suspend_aware_timeout::{TIMEOUT_STEPS, timeout_awake};

/// Returns the addresses of `host:port`, the best one first. There is at least one. An empty host
/// means `0.0.0.0`.
///
/// # Errors
/// If the text has no port, or no address of the host is found within `time_limit`.
pub async fn resolve(address: &str, time_limit: Duration) -> Result<Vec<SocketAddr>, Error> {
    let (host, port) = address::split(address)?;
    resolve_host(host, port, time_limit).await
}

/// Like [`resolve`], for a host without brackets.
///
/// # Errors
/// If no address is found within `time_limit`.
pub async fn resolve_host(
    host: &str,
    port: u16,
    time_limit: Duration,
) -> Result<Vec<SocketAddr>, Error> {
    let mut addresses =
        match address::parse_ip_literal(if host.is_empty() { "0.0.0.0" } else { host }) {
            Some(address) => vec![address],
            #[cfg(feature = "resolver")]
            None => Box::pin(Resolver::system().addresses(host, time_limit)).await?,
            #[cfg(not(feature = "resolver"))]
            None => system::addresses(host, time_limit).await?,
        };
    addresses.iter_mut().for_each(|address| address.set_port(port));
    Ok(addresses)
}

/// Returns the names of an address, without a final dot.
///
/// # Errors
/// If none is found within `time_limit`.
#[cfg(feature = "resolver")]
pub async fn names_of(address: IpAddr, time_limit: Duration) -> Result<Vec<String>, Error> {
    Box::pin(Resolver::system().names(address.to_canonical(), time_limit)).await
}
