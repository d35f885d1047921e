//! Handshakes between clients and servers over the loopback address, with certificates made in the
//! test.

mod expiry;
mod files;
mod forms;
mod hostile;
mod key_exchange;
mod pairs;
mod sources;
mod trust;
