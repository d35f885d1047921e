//! Tests of Go's text formats, with examples and with random input.

mod formats;
mod fuzz;
