//! Tests of tokens that this crate signs, and of those that Go's library has signed.

mod golang;
mod tokens;
