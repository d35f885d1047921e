//! A power failure at each disk operation of some work.

use std::fmt::Debug;
use std::io::ErrorKind;

use platform::{Fault, MemDisk, Survival};

/// Lets `work` fail at each disk operation in turn. Calls `check` with what `work` has put out
/// until then, and with the disk after a power failure that keeps none, all or some of the unsynced
/// changes. The last power failure comes after `work` has succeeded.
pub fn fail_everywhere<T, E: Debug>(
    partial_failures: u32,
    work: impl Fn(&MemDisk, &mut Vec<T>) -> Result<(), E>,
    check: impl Fn(MemDisk, &[T]),
) {
    let mut random = 1_u64;
    let mut draw = |bound| {
        random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (random >> 33) % bound
    };
    for after in 0.. {
        let disk = MemDisk::new();
        disk.set_fault(Some(Fault { after, error: ErrorKind::Other }));
        let mut output = Vec::new();
        let result = work(&disk, &mut output);
        let partial = (0..partial_failures).map(|_| Survival::Some);
        for survival in partial.chain([Survival::Nothing, Survival::All]) {
            check(disk.crashed_with(survival, &mut draw), &output);
        }
        if disk.failures() == 0 {
            return result.expect("the disk works");
        }
    }
}
