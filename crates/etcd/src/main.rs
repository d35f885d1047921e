//! The `etcd` binary. The library of this package has its code.

use std::process::ExitCode;

/// Most buffers here are freed by another thread. The allocators of musl and glibc take a lock for
/// that, and glibc holds it for milliseconds while it copies or tidies up.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    etcd::main()
}
