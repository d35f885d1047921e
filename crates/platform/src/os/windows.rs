//! Files on Windows.
//!
//! DIFF(etcd): only the tools and the client run there, and not the server.

use std::fs::{DirBuilder, File, Metadata, OpenOptions};
use std::io;
use std::ops::Range;
use std::os::windows::ffi::OsStrExt;
use std::os::windows::fs::{FileExt, OpenOptionsExt};
use std::os::windows::io::AsRawHandle;
use std::path::Path;
use std::ptr::null_mut;

use memmap2::MmapRaw;
use windows_sys::Win32::Foundation::{
    ERROR_INVALID_FUNCTION, ERROR_LOCK_VIOLATION, ERROR_NOT_SUPPORTED, WIN32_ERROR,
};
use windows_sys::Win32::Storage::FileSystem::{
    FILE_ADD_FILE, FILE_ADD_SUBDIRECTORY, FILE_FLAG_BACKUP_SEMANTICS, GetDiskFreeSpaceExW,
    LOCKFILE_EXCLUSIVE_LOCK, LOCKFILE_FAIL_IMMEDIATELY, LockFileEx,
};
use windows_sys::Win32::System::IO::{OVERLAPPED, OVERLAPPED_0_0};
use windows_sys::Win32::System::Memory::{
    PrefetchVirtualMemory, VirtualLock, VirtualUnlock, WIN32_MEMORY_RANGE_ENTRY,
};
use windows_sys::Win32::System::Threading::GetCurrentProcess;

use crate::Inode;

pub(crate) fn set_file_mode(options: &mut OpenOptions, _: u32) -> &mut OpenOptions {
    options
}

pub(crate) fn set_dir_mode(builder: &mut DirBuilder, _: u32) -> &mut DirBuilder {
    builder
}

pub(crate) fn keep_owner(_: &Path, _: &Metadata) -> io::Result<()> {
    Ok(())
}

pub(crate) fn keep_file_owner(_: &File, _: &Metadata) -> io::Result<()> {
    Ok(())
}

pub(crate) fn inode(_: &Metadata) -> Option<Inode> {
    None
}

pub(crate) fn open_folder(path: &Path) -> io::Result<File> {
    dir_options().read(true).open(path)
}

fn dir_options() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.custom_flags(FILE_FLAG_BACKUP_SEMANTICS);
    options
}

/// Flushing needs the right to add files or the right to add directories. In the root of a drive,
/// users have only the second.
pub(super) fn sync_dir(path: &Path) -> io::Result<()> {
    let open = |right| dir_options().access_mode(right).open(path);
    match open(FILE_ADD_FILE).or_else(|_| open(FILE_ADD_SUBDIRECTORY))?.sync_all() {
        // Network shares cannot flush a directory.
        Err(error) if is(&error, ERROR_INVALID_FUNCTION) || is(&error, ERROR_NOT_SUPPORTED) => {
            Ok(())
        }
        result => result,
    }
}

fn is(error: &io::Error, code: WIN32_ERROR) -> bool {
    error.raw_os_error() == Some(code.cast_signed())
}

pub(super) fn free_bytes(path: &Path) -> Option<u64> {
    // The name of a network share must end with a separator.
    let name: Vec<u16> = path.join("").as_os_str().encode_wide().chain([0]).collect();
    let mut free = 0;
    // SAFETY: the name ends with a zero, and the results that are not wanted may be null.
    let is_known =
        unsafe { GetDiskFreeSpaceExW(name.as_ptr(), &raw mut free, null_mut(), null_mut()) != 0 };
    is_known.then_some(free)
}

pub(super) fn read_at(file: &File, buf: &mut [u8], offset: u64) -> io::Result<usize> {
    file.seek_read(buf, offset)
}

pub(super) fn write_at(file: &File, buf: &[u8], offset: u64) -> io::Result<usize> {
    file.seek_write(buf, offset)
}

/// Does nothing, because Windows reserves the space when the length is set.
pub(super) fn reserve(_: &File, _: u64) -> io::Result<()> {
    Ok(())
}

/// Locks the last possible byte, as bbolt does. The lock of `std` would not exclude bbolt, and
/// would make reads through other handles fail.
pub(crate) fn try_lock(file: &File, is_shared: bool) -> io::Result<bool> {
    let flags = LOCKFILE_FAIL_IMMEDIATELY | if is_shared { 0 } else { LOCKFILE_EXCLUSIVE_LOCK };
    let mut position = OVERLAPPED::default();
    position.Anonymous.Anonymous = OVERLAPPED_0_0 { Offset: u32::MAX, OffsetHigh: u32::MAX };
    // SAFETY: the handle is open and synchronous, so `position` is not used after the call.
    if unsafe { LockFileEx(file.as_raw_handle(), flags, 0, 1, 0, &raw mut position) } != 0 {
        return Ok(true);
    }
    let error = io::Error::last_os_error();
    if is(&error, ERROR_LOCK_VIOLATION) { Ok(false) } else { Err(error) }
}

pub(super) fn prefetch(map: &MmapRaw, range: Range<usize>) {
    let entry = WIN32_MEMORY_RANGE_ENTRY {
        VirtualAddress: map.as_mut_ptr().wrapping_add(range.start).cast(),
        NumberOfBytes: range.len(),
    };
    // SAFETY: the call reads one entry, and changes no memory.
    unsafe { PrefetchVirtualMemory(GetCurrentProcess(), 1, &raw const entry, 0) };
}

/// Unlocking pages that are not locked removes them from the working set.
pub(super) fn release(map: &MmapRaw) {
    // SAFETY: the memory is mapped, and its contents do not change.
    unsafe { VirtualUnlock(map.as_ptr().cast(), map.len()) };
}

pub(super) fn lock_in_memory(map: &MmapRaw, range: Range<usize>) -> io::Result<()> {
    // SAFETY: locking changes no memory.
    match unsafe { VirtualLock(map.as_ptr().wrapping_add(range.start).cast(), range.len()) } {
        0 => Err(io::Error::last_os_error()),
        _ => Ok(()),
    }
}
