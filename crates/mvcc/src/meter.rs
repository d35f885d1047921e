//! Counts the steps and the memory of the current thread, for tests of how costs grow.

use std::cell::Cell;

use testkit::CountingAllocator;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

/// The cost of an operation.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Cost {
    /// The nodes, records and revisions of the index that were looked at.
    pub(crate) steps: usize,
    /// The records that were decoded.
    pub(crate) decoded: usize,
    /// The bytes that were moved within leaves.
    pub(crate) moved_bytes: usize,
    pub(crate) allocations: usize,
    /// The most memory that was allocated at one time.
    pub(crate) peak_bytes: isize,
}

thread_local! {
    static COST: Cell<Cost> = const {
        Cell::new(Cost { steps: 0, decoded: 0, moved_bytes: 0, allocations: 0, peak_bytes: 0 })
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
    let allocated = ALLOCATOR.measure(work);
    Cost { allocations: allocated.count, peak_bytes: allocated.peak_bytes, ..COST.take() }
}
