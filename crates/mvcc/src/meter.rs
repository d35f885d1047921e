//! Counts the steps and the memory of the current thread, for tests of how costs grow.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

/// What a piece of work has taken.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Cost {
    /// The nodes, records and revisions of the index that were looked at.
    pub(crate) steps: usize,
    /// The rows that were decoded.
    pub(crate) decoded: usize,
    /// The bytes that were moved within leaves.
    pub(crate) moved_bytes: usize,
    pub(crate) allocations: usize,
    /// The most memory that was allocated at one time.
    pub(crate) peak_bytes: isize,
    held_bytes: isize,
}

thread_local! {
    static COST: Cell<Cost> = const {
        Cell::new(Cost { steps: 0, decoded: 0, moved_bytes: 0, allocations: 0, peak_bytes: 0, held_bytes: 0 })
    };
}

pub(crate) fn count(add: impl FnOnce(&mut Cost)) {
    let mut cost = COST.get();
    add(&mut cost);
    COST.set(cost);
}

pub(crate) fn step() {
    count(|cost| cost.steps += 1);
}

pub(crate) fn measure(work: impl FnOnce()) -> Cost {
    COST.take();
    work();
    COST.take()
}

struct Counting;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

// SAFETY: each call is passed to the system's allocator unchanged, and counting allocates nothing.
#[expect(unsafe_code, reason = "only an allocator sees all allocations")]
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(|cost| {
            cost.allocations += 1;
            cost.held_bytes += layout.size().cast_signed();
            cost.peak_bytes = cost.peak_bytes.max(cost.held_bytes);
        });
        // SAFETY: the caller keeps the same contract.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, memory: *mut u8, layout: Layout) {
        count(|cost| cost.held_bytes -= layout.size().cast_signed());
        // SAFETY: the caller keeps the same contract.
        unsafe { System.dealloc(memory, layout) }
    }
}
