//! Verifies certificates and their chains by the rules of Go's `crypto/x509`, so that a member
//! accepts the same clients, servers and peers as etcd.
//!
//! [`Roots::verify`] is the one way to trust a chain. It reads no file and no clock, and its errors
//! have Go's messages. The crate `der` parses the types in `schema`, and `aws-lc-rs` checks keys
//! and signatures. The rules are here:
//!
//! - `certificate` and `extensions` reject certificates with invalid fields;
//! - `chain` searches for a path from the presented certificate to a trusted one;
//! - `constraints`, `policies` and `distrust` check such a path as a whole;
//! - `host` compares a certificate with the name of a server.
//!
//! `tests/x509/go.rs` compares all of this with Go on generated chains.

mod aws_lc;
mod certificate;
mod chain;
mod constraints;
mod distrust;
mod error;
mod extensions;
mod host;
mod key;
mod names;
mod policies;
mod revocation;
mod roots;
mod schema;
mod signature;
mod validity;

pub use aws_lc::is_pss_signature;
pub use certificate::Certificate;
pub use chain::{CERTIFICATES_MAX, Role};
pub use error::Error;
pub use key::{Curve, PublicKey, RSA_BITS_MAX, RSA_BITS_MIN};
pub use revocation::Revoked;
pub use roots::Roots;
pub use signature::{Algorithm, Hash, MlDsa};
pub use validity::Validity;
