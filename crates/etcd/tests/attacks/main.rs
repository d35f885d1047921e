//! Attacks on the `etcd` binary: what hostile clients cost the server, and whether others are
//! served meanwhile. This is a separate test binary because cargo runs test binaries one after
//! another: members in other tests would lose their leaders if they ran at the same time.

#![expect(clippy::print_stderr, reason = "tells what attacks cost")]

mod attacks;
mod crowd;
mod frames;
mod large;
mod measure;
mod processors;
