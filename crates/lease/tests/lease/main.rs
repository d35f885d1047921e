//! Tests of the lessor with an in-memory backend.

mod model;
mod script;
mod stored;

use std::path::Path;

use backend::Backend;
use lease::Lessor;
use platform::MemDisk;

fn backend() -> Backend {
    let options = backend::Options { map_bytes: 16 << 20, ..backend::Options::default() };
    Backend::open(MemDisk::new(), Path::new("db"), options).expect("opened").0
}

fn restore(backend: &Backend) -> Lessor {
    Lessor::restore(backend, 2).expect("restored")
}
