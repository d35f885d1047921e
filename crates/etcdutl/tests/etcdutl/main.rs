//! Tests of the `etcdutl` binary.

mod backup;
mod files;
mod process;
