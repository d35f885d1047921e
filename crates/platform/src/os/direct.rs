//! Reads that bypass Linux's page cache.

use std::fs::File;
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};

use crate::CachedRead;
use crate::fs::Stat as _;

/// The alignment of memory and of offsets that suits direct access to all common disks.
pub(super) const ALIGNMENT: usize = 4096;

/// Reopens a file with `O_DIRECT`, because setting the flag would affect all users of its
/// descriptor. The file may be unlinked.
pub(super) fn reopen(file: &File, is_writable: bool) -> io::Result<File> {
    let path = format!("/proc/self/fd/{}", file.as_raw_fd());
    File::options().read(true).write(is_writable).custom_flags(libc::O_DIRECT).open(path)
}

/// Fills `buf` from the disk. Where it comes from a cache instead, or may have, this returns the
/// reason.
pub(super) fn read(file: &File, buf: &mut [u8], offset: u64) -> io::Result<Option<CachedRead>> {
    read_with(file, buf, offset, |aligned| {
        reopen(file, false).map(|direct| direct.read_exact_at(aligned, offset))
    })
}

/// Does the work of [`read`]. `read_direct` returns an outer error if it cannot open the file, and
/// an inner one if it cannot read it.
fn read_with(
    file: &File,
    buf: &mut [u8],
    offset: u64,
    read_direct: impl FnOnce(&mut [u8]) -> io::Result<io::Result<()>>,
) -> io::Result<Option<CachedRead>> {
    // Btrfs reads its cache into memory that was never touched, and the allocator need not touch
    // memory to give zeros.
    let mut memory = vec![1; buf.len() + ALIGNMENT];
    let start = memory.as_ptr().addr().wrapping_neg() % ALIGNMENT;
    let aligned = &mut memory[start..start + buf.len()];
    let sectors_before = sectors_read();
    match read_direct(aligned) {
        Ok(Ok(())) => buf.copy_from_slice(aligned),
        Ok(Err(err)) if !is_direct_io_rejected(&err) => return Err(err),
        Ok(Err(err)) | Err(err) => {
            file.read_exact_at(buf, offset)?;
            return Ok(Some(CachedRead::Refused(err)));
        }
    }
    // Some file systems accept the flag and read their cache all the same, such as ext4 with
    // `data=journal`. Zeros prove nothing, because a sparse file has no sectors for them.
    if sectors_read() == sectors_before && buf.iter().any(|byte| *byte != 0) {
        return Ok(Some(CachedRead::Ignored));
    }
    Ok(if has_device(file) { None } else { Some(CachedRead::Indirect) })
}

/// Whether a failed read was rejected, as opposed to a disk failure: it is not aligned, not
/// supported, or lacks memory. Every other error counts as a disk failure, since Linux passes on
/// the status of the device: a medium error is ENODATA, for example, and a failed integrity check
/// EILSEQ.
fn is_direct_io_rejected(err: &io::Error) -> bool {
    matches!(err.raw_os_error(), Some(libc::EINVAL | libc::EOPNOTSUPP | libc::ENOMEM))
}

/// How many sectors this thread has requested from devices; 0 if the kernel does not count them.
/// The call is in systemd's `@system-service`, so the usual filters allow it.
fn sectors_read() -> libc::c_long {
    let mut usage = MaybeUninit::<libc::rusage>::zeroed();
    // SAFETY: the call writes only to `usage`, which consists of numbers, and so is valid with
    // zeros if the call fails.
    unsafe {
        libc::getrusage(libc::RUSAGE_THREAD, usage.as_mut_ptr());
        usage.assume_init().ru_inblock
    }
}

/// Whether the file system lies on a block device. NFS and others count what they request from a
/// server as sectors, too.
fn has_device(file: &File) -> bool {
    const BTRFS: u32 = 0x9123_683e;
    const OVERLAY: u32 = 0x794c_7630;
    // These two have a device number with the major 0, like those without a device, but pass direct
    // reads on to one.
    file.stat().is_ok_and(|stats| rustix::fs::major(stats.dev()) != 0)
        || rustix::fs::fstatfs(file)
            .is_ok_and(|stats| matches!(stats.f_type as u32, BTRFS | OVERLAY))
}

#[cfg(test)]
mod tests {
    use rustix::fs::{MemfdFlags, memfd_create};

    use super::*;

    fn file_in_memory() -> File {
        let file = File::from(memfd_create("direct", MemfdFlags::CLOEXEC).expect("a file"));
        file.write_all_at(&[7; ALIGNMENT], 0).expect("a write");
        file
    }

    #[test]
    fn every_error_of_a_device_is_returned_although_the_cache_has_the_bytes() {
        use libc::{EBADE, EBADMSG, EILSEQ, EIO, ENODATA, ENOLINK, EREMOTEIO, ETIMEDOUT, EUCLEAN};
        for code in [EBADE, EBADMSG, EILSEQ, EIO, ENODATA, ENOLINK, EREMOTEIO, ETIMEDOUT, EUCLEAN] {
            let fail = |_: &mut [u8]| Ok(Err(io::Error::from_raw_os_error(code)));
            let read = read_with(&file_in_memory(), &mut [0; ALIGNMENT], 0, fail);
            assert_eq!(read.expect_err("an error").raw_os_error(), Some(code));
        }
    }

    #[test]
    fn a_rejected_read_comes_from_the_cache_and_says_so() {
        let error = io::Error::from_raw_os_error;
        let read_errors =
            [libc::EINVAL, libc::EOPNOTSUPP, libc::ENOMEM].map(|errno| Ok(Err(error(errno))));
        let open_errors = [libc::EINVAL, libc::EMFILE, libc::ENOENT].map(|errno| Err(error(errno)));
        for rejection in read_errors.into_iter().chain(open_errors) {
            let mut buf = [0; ALIGNMENT];
            let read = read_with(&file_in_memory(), &mut buf, 0, |_| rejection);
            assert!(matches!(read, Ok(Some(CachedRead::Refused(_)))), "{read:?}");
            assert_eq!(buf, [7; ALIGNMENT]);
        }
    }

    #[test]
    fn a_file_system_that_ignores_the_flag_is_detected() {
        let file = file_in_memory();
        let cached = |buf: &mut [u8]| Ok(file.read_exact_at(buf, 0));
        // The first run may load its own code from a disk.
        let [_, read] = [(); 2].map(|()| read_with(&file, &mut [0; ALIGNMENT], 0, cached));
        assert!(matches!(read, Ok(Some(CachedRead::Ignored))), "{read:?}");
    }

    #[test]
    fn the_memory_of_a_direct_read_has_been_written() {
        let check = |buf: &mut [u8]| {
            assert!(!buf.contains(&0));
            Ok(Ok(()))
        };
        read_with(&file_in_memory(), &mut [0; 3 * ALIGNMENT], 0, check).expect("a read");
    }

    #[test]
    fn a_file_system_without_a_device_is_not_trusted() {
        // Zeros pass without a count of sectors.
        let zeros = |buf: &mut [u8]| {
            buf.fill(0);
            Ok(Ok(()))
        };
        let read = read_with(&file_in_memory(), &mut [0; ALIGNMENT], 0, zeros);
        assert!(matches!(read, Ok(Some(CachedRead::Indirect))), "{read:?}");
    }
}
