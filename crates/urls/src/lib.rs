//! The URLs of etcd's listeners and members.
//!
//! [`Url::parse`] reads one as etcd does. The crate does not depend on `cluster`, so that a proxy
//! needs neither storage nor Raft to read its flags.

mod error;
mod url;

pub use error::InitialError;
pub use url::Url;
