//! Gives freed memory back to the operating system.

/// Returns the free pages of the heap to the system. glibc keeps them for the thread that once
/// allocated them, so memory that one thread has freed in bulk would count twice when another
/// thread allocates as much. Allocations on other threads wait meanwhile, so call it only after
/// freeing many megabytes.
pub fn trim_heap() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    // SAFETY: the function has no preconditions, and changes no memory that is in use.
    unsafe {
        libc::malloc_trim(0);
    }
}

/// Returns freed memory to the system every few seconds from now on, so that a long-running process
/// does not keep what a burst has needed. Call it once, before the process starts threads. Only
/// glibc's allocator needs this.
pub fn keep_heap_trimmed() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    {
        const INTERVAL: std::time::Duration = std::time::Duration::from_secs(5);
        // A trim leaves up to 64 MiB at the end of each further arena, so all threads share the
        // first.
        // SAFETY: the function only sets a parameter, under the allocator's lock.
        unsafe {
            libc::mallopt(libc::M_ARENA_MAX, 1);
        }
        // Without the thread, the process only keeps more memory.
        let _ = std::thread::Builder::new().name("trim-heap".to_owned()).spawn(|| {
            loop {
                std::thread::sleep(INTERVAL);
                trim_heap();
            }
        });
    }
}
