//! Samples the stacks of this process's threads while they use the CPU.
//!
//! Each thread gets a timer on its own CPU clock, which sends SIGPROF to that thread alone. So a
//! thread that waits is never interrupted. Unlike `setitimer`, these timers also end at an `exec`,
//! and cannot kill a process that restarts itself.
//!
//! The signal handler copies the registers and the stack, as `perf` does, and the caller unwinds
//! that copy later. The handler never waits, allocates or follows a pointer. The kernel makes the
//! copy, so an invalid stack pointer gives a short stack instead of a crash.

use std::ops::Range;

#[cfg(all(target_os = "linux", any(target_arch = "x86_64", target_arch = "aarch64")))]
mod linux;
#[cfg(all(target_os = "linux", any(target_arch = "x86_64", target_arch = "aarch64")))]
pub use linux::Sampler;
#[cfg(not(all(target_os = "linux", any(target_arch = "x86_64", target_arch = "aarch64"))))]
pub use unsupported::Sampler;

/// The state of a thread at the end of a sampling period.
#[derive(Clone, Copy, Debug)]
pub struct Sample<'a> {
    /// The name of the thread.
    pub thread: &'a str,
    /// The periods that this sample stands for. A long system call can take several.
    pub periods: u32,
    /// The registers at which unwinding begins.
    pub registers: Registers,
    /// The address of the first byte of `stack`.
    pub stack_address: u64,
    /// The innermost part of the stack. It may contain secrets.
    pub stack: &'a [u8],
}

/// The registers that unwinding needs.
#[derive(Clone, Copy, Debug)]
pub struct Registers {
    /// The address of the next instruction.
    pub instruction: u64,
    /// The stack pointer.
    pub stack: u64,
    /// The frame pointer.
    pub frame: u64,
    /// The link register; 0 on amd64, which has none.
    pub link: u64,
}

/// Executable memory of this process.
#[derive(Debug)]
pub struct CodeMapping {
    /// Where it is mapped.
    pub addresses: Range<u64>,
    /// The position of its first byte in the file.
    pub offset: u64,
    /// The path of the file, or a name such as `[vdso]`.
    pub name: String,
    /// The file, if it can be read.
    pub file: Option<crate::fs::File>,
}

fn unsupported() -> std::io::Error {
    std::io::Error::new(std::io::ErrorKind::Unsupported, "sampling needs Linux on amd64 or arm64")
}

#[cfg(not(all(target_os = "linux", any(target_arch = "x86_64", target_arch = "aarch64"))))]
mod unsupported {
    use std::convert::Infallible;
    use std::io;
    use std::time::Duration;

    use super::{CodeMapping, Sample};

    /// Cannot be started on this system.
    #[derive(Debug)]
    pub struct Sampler(Infallible);

    impl Sampler {
        /// Fails with [`io::ErrorKind::Unsupported`].
        pub fn new(_period: Duration) -> io::Result<Self> {
            Err(super::unsupported())
        }

        /// Lists the executable memory.
        pub fn code_mappings(&self) -> io::Result<Vec<CodeMapping>> {
            match self.0 {}
        }

        /// Samples the threads that exist now.
        pub fn follow_threads(&mut self) -> io::Result<()> {
            match self.0 {}
        }

        /// Passes on the samples since the last call.
        pub fn drain(&mut self, _on_sample: impl FnMut(Sample<'_>)) -> u64 {
            match self.0 {}
        }
    }
}
