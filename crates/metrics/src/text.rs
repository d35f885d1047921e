//! Prometheus' text format: [`encode`] writes a page, and [`lines`] reads one.

mod read;
mod write;

pub use read::{Line, Series, lines, samples};
pub use write::encode;
