//! Gives freed memory back to the operating system.

/// Returns the free pages of the heap to the system. glibc keeps them for the thread that once allocated them, so memory
/// that one thread has freed in bulk would count twice when another thread allocates as much. Allocations on other threads
/// wait meanwhile, so call it only after freeing many megabytes.
pub fn trim_heap() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    // SAFETY: the function has no preconditions, and changes no memory that is in use.
    unsafe {
        libc::malloc_trim(0);
    }
}
