//! Compares `http2` with the `h2` crate. The checker is `http2-fuzz`, which explains the first two
//! bytes.

use http2_fuzz::{FuzzStats, judge};

pub fn run(data: &[u8]) {
    if let Err(disagreement) = judge(data, &mut FuzzStats::default()) {
        panic!("{disagreement}");
    }
}
