//! The return of freed memory to the system.
#![cfg(all(target_os = "linux", target_env = "gnu"))]

use std::hint::black_box;

fn anonymous_mib() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").expect("a status");
    let mut tokens = status.split_whitespace().skip_while(|token| *token != "RssAnon:");
    tokens.nth(1).expect("a size").parse::<u64>().expect("a number") >> 10
}

/// By itself, glibc returns nothing that lies below a buffer in use.
#[test]
fn the_memory_of_a_burst_returns_while_a_few_of_its_buffers_live() {
    platform::keep_heap_trimmed();
    let burst = black_box(vec![vec![1_u8; 32 << 10]; 2048]);
    let peak = anonymous_mib();
    let survivors: Vec<_> = burst.into_iter().step_by(64).collect();
    testkit::eventually("less memory", || anonymous_mib() + 32 < peak);
    black_box(survivors);
}
