//! Checkers for the histories that clients observe.

pub mod linear;
pub mod users;
