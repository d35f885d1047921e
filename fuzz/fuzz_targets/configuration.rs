#![no_main]

use testkit::CountingAllocator;
use testkit::fuzz::configuration::Target;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;
static TARGET: Target = Target { allocator: &ALLOCATOR, read: etcd::fuzz::read_configuration };

libfuzzer_sys::fuzz_target!(|data: &[u8]| TARGET.run(data));
