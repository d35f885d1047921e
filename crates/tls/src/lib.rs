//! TLS and mTLS as etcd uses them, for clients and servers, with certificate rotation at runtime.
//!
//! A client creates a [`Connector`] from [`Options`], a server an [`Acceptor`]; both return a
//! [`Stream`]. Clones share the contents of the files and can be used from any thread. Keys are
//! never logged. The tests make their own certificates.
//!
//! Each handshake checks whether the files with the certificate, the key, the CA bundle or the CRL
//! have changed, and reloads them if so. An invalid new file is reported, and the previous contents
//! stay in use, but an invalid CRL rejects every certificate. A pipe is read once: [`Options`] and
//! their clones keep its contents. Certificates and keys can also come from memory: see
//! [`Options::with_cert_pem`].
//!
//! rustls implements the protocol. The crate `x509` verifies certificates by Go's rules
//! (`verifier`), and errors have Go's messages (`go_errors`), because that is what users of etcd
//! search for.
//!
//! Without the feature `server`, the crate has only what clients need.

#![cfg_attr(
    not(feature = "server"),
    allow(dead_code, rustdoc::broken_intra_doc_links, reason = "the server's side is left out")
)]

#[cfg(feature = "server")]
mod acceptor;
mod authorities;
mod bundle;
mod connector;
mod error;
mod expiry;
mod failure;
mod files;
mod go_errors;
mod godebug;
mod identity;
#[cfg(feature = "server")]
mod in_use;
mod key_exchange;
mod key_pair;
mod memory;
mod options;
mod reloaded;
mod revocation;
#[cfg(feature = "server")]
mod self_signed;
mod sessions;
mod stream;
mod suites;
mod system;
mod verifier;

#[cfg(feature = "server")]
pub use acceptor::{Acceptor, Refused, Socket, begins_handshake};
pub use connector::Connector;
pub use error::Error;
pub use expiry::Expiry;
pub use failure::Failure;
pub use godebug::{check_godebug, check_process_godebug};
#[cfg(feature = "server")]
pub use in_use::InUse;
pub use options::{CipherSuite, Options, Version};
pub use stream::Stream;
pub use suites::install_default_suites;
