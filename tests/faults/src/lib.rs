//! The part of the fault tests that other suites use, too.

pub mod network;
