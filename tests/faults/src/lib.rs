//! The part of the fault tests that other suites use, too.
//!
//! [`network::Network`] puts a relay before the peer port of each member, which delays or cuts the links between them.

pub mod network;
