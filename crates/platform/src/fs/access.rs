//! Predicts whether a path can be written, without writing to it.

use std::ffi::{CString, c_char, c_int};
use std::mem::MaybeUninit;
use std::path::Path;
use std::{io, ptr};

use rustix::fs::{Access, AtFlags, CWD, accessat};
use rustix::io::{Errno, retry_on_intr};
use rustix::process::{geteuid, getgroups};

use super::{Stat as _, read_link};

/// The room for the strings of a user or a group, which include the names of all its members.
const ENTRY_BYTES: usize = 1 << 20;

/// What a program makes at a path, unless it is there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Writable {
    /// A file in a directory that must exist.
    File,
    /// A file, and its missing parents.
    FileAndParents,
    /// A directory for new files, and its missing parents.
    Directory,
}

/// Returns the error that creating `path` or writing to it would have now. Pipes and devices pass.
pub fn check_writable(path: &Path, kind: Writable) -> io::Result<()> {
    let is_directory = kind == Writable::Directory;
    let missing = match path.stat() {
        Ok(found) if found.is_dir() && is_directory => {
            return check_access(path, Access::WRITE_OK | Access::EXEC_OK);
        }
        Ok(found) if found.is_dir() => return Err(Errno::ISDIR.into()),
        Ok(_) if is_directory => return Err(Errno::NOTDIR.into()),
        Ok(found) if found.is_file() => return check_access(path, Access::WRITE_OK),
        Ok(_) => return Ok(()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => error,
        Err(error) => return Err(error),
    };
    let parent = match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        Some(_) if path != Path::new(".") => Path::new("."),
        _ => return Err(missing),
    };
    match read_link(path) {
        // `open` follows a dangling link, but `mkdir` does not.
        Ok(_) if is_directory => Err(Errno::EXIST.into()),
        Ok(target) => check_writable(&parent.join(target), Writable::File),
        Err(_) if kind == Writable::File && !parent.is_present() => Err(missing),
        Err(_) => check_writable(parent, Writable::Directory),
    }
}

fn check_access(path: &Path, access: Access) -> io::Result<()> {
    let check = |access| retry_on_intr(|| accessat(CWD, path, access, AtFlags::EACCESS));
    match check(access) {
        // The path exists, so a seccomp filter rejects the call itself.
        Err(_) if check(Access::EXISTS).is_err() => Ok(()),
        result => Ok(result?),
    }
}

/// Makes this process the user with this name for good, if it runs as root. `group` replaces the
/// user's primary group, and `more_groups` are added to the others. Returns whether the process is
/// that user now.
///
/// # Errors
/// If there is no such user or group, or the system refuses the change.
pub fn act_as_user(name: &str, group: Option<&str>, more_groups: &[String]) -> io::Result<bool> {
    let (uid, primary) = look_up(name, libc::getpwnam_r, |user| (user.pw_uid, user.pw_gid))?;
    if !geteuid().is_root() {
        return Ok(geteuid().as_raw() == uid);
    }
    let gid_of = |name: &str| look_up(name, libc::getgrnam_r, |group| group.gr_gid);
    let gid = group.map_or(Ok(primary), gid_of)?;
    let check = |code: c_int| if code == 0 { Ok(()) } else { Err(io::Error::last_os_error()) };
    let name = CString::new(name)?;
    // SAFETY: `name` ends with NUL, and outlives the call.
    check(unsafe { libc::initgroups(name.as_ptr(), gid as _) })?;
    let mut groups: Vec<_> = getgroups()?.into_iter().map(|gid| gid.as_raw()).collect();
    for name in more_groups {
        groups.push(gid_of(name)?);
    }
    // SAFETY: the first call reads as many IDs as `groups` has. The others take no pointer.
    unsafe {
        check(libc::setgroups(groups.len() as _, groups.as_ptr()))?;
        check(libc::setgid(gid))?;
        check(libc::setuid(uid))?;
    }
    Ok(true)
}

/// `getpwnam_r` or `getgrnam_r`.
type LookUp<E> =
    unsafe extern "C" fn(*const c_char, *mut E, *mut c_char, usize, *mut *mut E) -> c_int;

fn look_up<E, T>(name: &str, call: LookUp<E>, read: fn(&E) -> T) -> io::Result<T> {
    let name = CString::new(name)?;
    let mut entry = MaybeUninit::uninit();
    let mut strings = vec![0; ENTRY_BYTES];
    let mut found = ptr::null_mut();
    // SAFETY: all pointers are valid during the call, which writes at most `ENTRY_BYTES` of
    // strings. It leaves `found` null, or points it to `entry` after filling that.
    let found = unsafe {
        call(name.as_ptr(), entry.as_mut_ptr(), strings.as_mut_ptr(), ENTRY_BYTES, &raw mut found);
        found.as_ref()
    };
    found.map(read).ok_or_else(|| io::ErrorKind::NotFound.into())
}
