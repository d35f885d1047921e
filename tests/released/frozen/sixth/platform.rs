//! A program that finds its own binary and lists its descendants.

use std::path::PathBuf;
use std::{env, fs, io};

// These change the whole process, which other programs share, so they are not called.
const _: fn() = platform::adopt_orphans;
const _: fn() = platform::keep_heap_trimmed;
#[cfg(unix)]
const _: fn(extern "C" fn()) -> io::Result<()> = platform::at_exit;

const _: fn() -> Vec<u32> = platform::descendants;
const _: fn() -> PathBuf = platform::own_binary;

#[test]
fn a_process_knows_its_binary_and_is_not_its_own_descendant() -> io::Result<()> {
    assert_eq!(fs::canonicalize(platform::own_binary())?, fs::canonicalize(env::current_exe()?)?);
    assert!(!platform::descendants().contains(&std::process::id()));
    Ok(())
}
