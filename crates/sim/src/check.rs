//! Checkers for the histories that clients observe.

pub mod linearizability;
pub mod rbac;
