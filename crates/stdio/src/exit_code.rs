//! The exit codes of etcd's tools.

/// A failed RPC, or any other error without a code of its own.
pub const ERROR: u8 = 1;
/// No connection can be made.
pub const BAD_CONNECTION: u8 = 2;
/// Invalid input, such as a malformed line of a transaction or a watch.
pub const INVALID_INPUT: u8 = 3;
/// An unsupported value of a flag.
pub const BAD_FEATURE: u8 = 4;
/// The command ended early: it was interrupted, canceled, or its stream failed.
pub const INTERRUPTED: u8 = 5;
/// Wrong arguments.
pub const BAD_ARGUMENTS: u8 = 128;

/// The password prompt was canceled with Ctrl-C.
pub const GIVEN_UP: u8 = 255;
