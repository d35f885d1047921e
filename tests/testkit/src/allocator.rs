//! Counts the memory that the current thread allocates.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

/// What some work has allocated on its thread.
#[derive(Clone, Copy, Debug, Default)]
pub struct Allocated {
    /// The number of allocations.
    pub count: usize,
    /// The sum of their sizes.
    pub bytes: usize,
    /// By how much the memory in use has grown.
    pub held_bytes: isize,
    /// The highest value of `held_bytes`.
    pub peak_bytes: isize,
}

thread_local! {
    static ALLOCATED: Cell<Allocated> =
        const { Cell::new(Allocated { count: 0, bytes: 0, held_bytes: 0, peak_bytes: 0 }) };
}

/// The system's allocator with counters. A test program declares it as its `#[global_allocator]`.
#[derive(Debug)]
pub struct CountingAllocator;

impl CountingAllocator {
    /// Runs `work`, and returns what it has allocated. Calls must not be nested.
    pub fn measure(&self, work: impl FnOnce()) -> Allocated {
        ALLOCATED.take();
        work();
        ALLOCATED.take()
    }
}

// SAFETY: each call is passed to the system's allocator unchanged, and counting allocates nothing.
#[expect(unsafe_code, reason = "only an allocator sees all allocations")]
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let mut allocated = ALLOCATED.get();
        allocated.count += 1;
        allocated.bytes = allocated.bytes.wrapping_add(layout.size());
        allocated.held_bytes += layout.size().cast_signed();
        allocated.peak_bytes = allocated.peak_bytes.max(allocated.held_bytes);
        ALLOCATED.set(allocated);
        // SAFETY: the caller keeps the same contract.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, memory: *mut u8, layout: Layout) {
        let mut allocated = ALLOCATED.get();
        allocated.held_bytes -= layout.size().cast_signed();
        ALLOCATED.set(allocated);
        // SAFETY: the caller keeps the same contract.
        unsafe { System.dealloc(memory, layout) }
    }
}
