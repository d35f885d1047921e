//! Re-executes the running binary, and passes data across the exec.
//!
//! The bytes may be secret, so they wait in the buffers of socket pairs. Unlike an environment
//! variable, a file or a pipe, those have no path at which another process could read them.

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::mem::MaybeUninit;
use std::os::fd::{AsRawFd as _, FromRawFd as _, RawFd};
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{self, Command};
use std::sync::atomic::{AtomicBool, Ordering};
use std::{env, ptr};

use rustix::io::{FdFlags, fcntl_setfd};

use crate::fs;

/// The environment variable with the PID and the socket descriptors. The PID distinguishes it from
/// a copied or inherited value.
const HANDOVER_VARIABLE: &str = "QUORATE_HANDOVER";
/// On Linux this path leads to the running binary, even after its file has been removed.
const SELF_EXE: &str = "/proc/self/exe";

/// The name of a process as `ps` and `pkill` know it, padded with zeros.
type ProcessName = [u8; 16];

/// The binary that this process runs.
#[derive(Debug)]
pub struct Program {
    path: PathBuf,
    /// The device and the inode that the path had at startup.
    id: Option<FileId>,
    name: ProcessName,
}

impl Program {
    /// Records the binary's path and the name of the process. The main thread must call this.
    ///
    /// # Errors
    /// If the system does not report the path.
    pub fn find() -> io::Result<Self> {
        let path = env::current_exe().or_else(|error| executed_path().ok_or(error))?;
        Ok(Self { id: file_id(&path), path, name: name() })
    }

    /// Re-executes the binary, with the same arguments and one more environment variable. It finds
    /// `bytes` with [`Program::take_handover`], and gets no signal until it calls
    /// [`Program::accept_signals`].
    ///
    /// Returns only if that fails. Except on Linux, it fails if the binary has been removed or
    /// replaced.
    pub fn restart(&self, (variable, value): (&str, &str), bytes: &[u8]) -> io::Error {
        let path = match file_id(&self.path) {
            // The path comes first, because security profiles and emulators go by it.
            id if id.is_some() && id == self.id => self.path.as_path(),
            _ if crate::is_linux() => Path::new(SELF_EXE),
            _ => return io::Error::other("the program was removed or replaced; start it again"),
        };
        let sockets = match fill_sockets(&[&self.name[..], bytes].concat()) {
            Ok(sockets) => sockets,
            Err(error) => return error,
        };
        let mut handover_fields = vec![process::id().to_string()];
        handover_fields.extend(sockets.iter().map(|socket| socket.as_raw_fd().to_string()));
        let mut arguments = env::args_os();
        let mut command = Command::new(path);
        command.arg0(arguments.next().unwrap_or_default()).args(arguments);
        command.env(variable, value).env(HANDOVER_VARIABLE, handover_fields.join(" "));
        // Until it has its handlers, the new process image would die of harmless signals, or lose
        // SIGTERM as PID 1 of a container.
        mask_signals(libc::SIG_BLOCK);
        command.exec()
    }

    /// Returns the bytes of [`Program::restart`], and gives the process its name back. `None` after
    /// any other start, and in all calls but the first. The main thread must call this.
    ///
    /// # Errors
    /// If the bytes cannot be read.
    pub fn take_handover() -> io::Result<Option<Vec<u8>>> {
        static IS_TAKEN: AtomicBool = AtomicBool::new(false);
        take_once(&env::var(HANDOVER_VARIABLE).unwrap_or_default(), &IS_TAKEN)
    }

    /// Unblocks signals on this thread, including those that became pending during the re-exec.
    /// Those of job control stay as they were inherited.
    pub fn accept_signals() {
        mask_signals(libc::SIG_UNBLOCK);
    }
}

/// Whether [`Program::restart`] has started this process image.
pub(crate) fn is_restarted() -> bool {
    env::var(HANDOVER_VARIABLE).is_ok_and(|handover| own_descriptors(&handover).is_some())
}

/// The descriptors in `handover`, if it is meant for this process.
fn own_descriptors(handover: &str) -> Option<&str> {
    handover.strip_prefix(&format!("{} ", process::id()))
}

/// Reads and closes the sockets that `handover` names. Their numbers may belong to other files
/// afterwards, so only the call that sets `is_taken` touches them.
fn take_once(handover: &str, is_taken: &AtomicBool) -> io::Result<Option<Vec<u8>>> {
    let Some(descriptors) = own_descriptors(handover) else { return Ok(None) };
    if is_taken.swap(true, Ordering::Relaxed) {
        return Ok(None);
    }
    let mut payload = Vec::new();
    for descriptor in descriptors.split(' ') {
        inherited_socket(descriptor.parse().map_err(io::Error::other)?)?
            .read_to_end(&mut payload)?;
    }
    let (name, bytes) = payload.split_first_chunk().ok_or(ErrorKind::UnexpectedEof)?;
    set_name(name);
    Ok(Some(bytes.to_vec()))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct FileId {
    device: u64,
    inode: u64,
}

/// The path that was given to `execve`. It needs no `/proc`, which a chroot may lack.
fn executed_path() -> Option<PathBuf> {
    #[cfg(target_os = "linux")]
    {
        use std::os::unix::ffi::OsStrExt as _;
        let path = std::ffi::OsStr::from_bytes(rustix::param::linux_execfn().to_bytes());
        std::path::absolute(path).ok()
    }
    #[cfg(not(target_os = "linux"))]
    None
}

fn file_id(path: &Path) -> Option<FileId> {
    fs::metadata(path).ok().map(|file| FileId { device: file.dev(), inode: file.ino() })
}

/// Writes the bytes into as many sockets as they need. These stay open across exec.
fn fill_sockets(mut bytes: &[u8]) -> io::Result<Vec<UnixStream>> {
    let mut readers = Vec::new();
    while !bytes.is_empty() {
        let (reader, mut writer) = UnixStream::pair()?;
        writer.set_nonblocking(true)?;
        let written = writer.write(bytes)?;
        bytes = &bytes[written..];
        fcntl_setfd(&reader, FdFlags::empty())?;
        readers.push(reader);
    }
    Ok(readers)
}

fn inherited_socket(descriptor: RawFd) -> io::Result<UnixStream> {
    // SAFETY: the call only reads the flags of the descriptor, and fails if that is not open.
    if descriptor <= libc::STDERR_FILENO || unsafe { libc::fcntl(descriptor, libc::F_GETFD) } != 0 {
        return Err(io::Error::other(format!("descriptor {descriptor} was not inherited")));
    }
    // SAFETY: the descriptor is open, and has no other owner, since all that this program opens
    // itself have the flag FD_CLOEXEC.
    Ok(unsafe { UnixStream::from_raw_fd(descriptor) })
}

fn mask_signals(how: libc::c_int) {
    let mut all_signals = MaybeUninit::uninit();
    // SAFETY: the first call initialises the set that the others use.
    unsafe {
        libc::sigfillset(all_signals.as_mut_ptr());
        for job_control in [libc::SIGTSTP, libc::SIGTTIN, libc::SIGTTOU] {
            libc::sigdelset(all_signals.as_mut_ptr(), job_control);
        }
        libc::pthread_sigmask(how, all_signals.as_ptr(), ptr::null_mut());
    }
}

#[cfg(target_os = "linux")]
fn name() -> ProcessName {
    let mut name = ProcessName::default();
    // SAFETY: the call writes at most 16 bytes.
    unsafe { libc::prctl(libc::PR_GET_NAME, name.as_mut_ptr()) };
    name
}

/// Linux names a process after the path that was executed, which may be `exe` or the target of a
/// link.
#[cfg(target_os = "linux")]
fn set_name(name: &ProcessName) {
    if name[0] != 0 {
        // SAFETY: the call reads at most 16 bytes.
        unsafe { libc::prctl(libc::PR_SET_NAME, name.as_ptr()) };
    }
}

#[cfg(not(target_os = "linux"))]
fn name() -> ProcessName {
    ProcessName::default()
}

#[cfg(not(target_os = "linux"))]
fn set_name(_name: &ProcessName) {}

#[cfg(test)]
mod tests {
    use std::os::fd::IntoRawFd as _;

    use super::*;

    #[test]
    fn more_bytes_than_a_socket_holds_are_handed_over_in_order() {
        let bytes: Vec<u8> = (0..3_000_000_u32).map(|number| (number % 251) as u8).collect();
        let mut found = Vec::new();
        for socket in fill_sockets(&bytes).expect("sockets") {
            let mut socket = inherited_socket(socket.into_raw_fd()).expect("it would be inherited");
            socket.read_to_end(&mut found).expect("its writer is closed");
        }
        assert!(found == bytes);
    }

    #[test]
    fn a_second_call_leaves_the_named_descriptors_alone() {
        let message = [&ProcessName::default()[..], b"secret"].concat();
        let socket = || fill_sockets(&message).expect("sockets").remove(0);
        let is_taken = AtomicBool::new(false);
        let take = |descriptor: RawFd| {
            take_once(&format!("{} {descriptor}", process::id()), &is_taken).expect("no error")
        };
        assert_eq!(take(socket().into_raw_fd()), Some(b"secret".to_vec()));

        // Like a descriptor that a C library has opened, this one has an owner and no FD_CLOEXEC.
        let mut owned = socket();
        assert_eq!(take(owned.as_raw_fd()), None);
        let mut found = Vec::new();
        owned.read_to_end(&mut found).expect("it is still open");
        assert_eq!(found, message);
    }

    #[test]
    fn a_descriptor_that_has_an_owner_is_not_taken() {
        let (owned, _other) = UnixStream::pair().expect("sockets");
        for descriptor in [-1, 0, owned.as_raw_fd()] {
            inherited_socket(descriptor).expect_err("a refusal");
        }
    }
}
