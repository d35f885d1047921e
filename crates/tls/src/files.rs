//! Reads the files for TLS: with a size limit, and a pipe only once.

use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use gotext::pem;
use platform::Inode;
use platform::fs::{self, File, Metadata, Stat as _};

use crate::{Error, Options};

/// The largest file with certificates or a key. All public CAs together take a sixtieth of it.
// DIFF(etcd): etcd reads files of any size.
pub(crate) const PEM_BYTES_MAX: u64 = 16 << 20;
/// The largest CRL, enough for a million certificates.
pub(crate) const CRL_BYTES_MAX: u64 = 64 << 20;

/// The contents of a file.
pub(crate) type Contents = Arc<Vec<u8>>;

/// The contents of the pipes and devices that were read, since a second read would find nothing or
/// wait forever. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct PipeCache {
    read: Arc<Mutex<Vec<Pipe>>>,
    /// Whether other pipes are left unread, so that they are rejected as files.
    is_closed: bool,
}

struct Pipe {
    path: PathBuf,
    /// The device and the inode, where the system reports them. One pipe can have several paths,
    /// such as `/dev/stdin` and `/dev/fd/0`.
    id: Option<(u64, u64)>,
    /// `None` if it was too large.
    contents: Option<Contents>,
}

/// Omits the contents, which may be private keys.
impl std::fmt::Debug for PipeCache {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Pipes").finish_non_exhaustive()
    }
}

/// Options are equal if they name the same files, whether or not those were read.
impl PartialEq for PipeCache {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for PipeCache {}

impl PipeCache {
    /// Returns the contents of a pipe or device, and waits for them if they were not read before.
    /// `None` for any other path.
    pub(crate) fn read(&self, path: &Path, bytes_max: u64) -> Option<Result<Contents, Error>> {
        let id = match fs::metadata(path) {
            Ok(file) if file.is_file() || file.is_dir() => return None,
            Ok(file) => Some(Inode::of(&file).map(|inode| inode.id)),
            // A named pipe may have been removed after it was read.
            Err(_) => None,
        };
        let mut pipes = self.read.lock().unwrap_or_else(PoisonError::into_inner);
        let by_path = pipes.iter().find(|pipe| pipe.path == path);
        let is_same = |pipe: &&Pipe| pipe.id.is_some() && Some(pipe.id) == id;
        let contents = match by_path.or_else(|| pipes.iter().find(is_same)) {
            Some(pipe) => pipe.contents.clone(),
            None if self.is_closed => return None,
            None => {
                let id = id?;
                let contents = match File::open(path).and_then(|file| read_up_to(file, bytes_max)) {
                    Ok(contents) => contents,
                    Err(error) => return Some(Err(Error::Open(path.to_owned(), error))),
                };
                pipes.push(Pipe { path: path.to_owned(), id, contents: contents.clone() });
                contents
            }
        };
        Some(contents.ok_or_else(|| too_large(path, bytes_max)))
    }
}

impl Options {
    /// Shares the pipe contents that these options and `other` read from now on, as clones of
    /// options do. This is needed if both may name the same pipe, because a pipe can be read only
    /// once.
    pub fn share_pipes_with(&mut self, other: &Self) {
        self.pipes = other.pipes.clone();
    }

    /// Like [`Options::share_pipes_with`], but a pipe that `other` has not read is an error. So
    /// loading these options never waits for a writer.
    #[doc(hidden)]
    pub fn reuse_pipes_of(&mut self, other: &Self) {
        self.pipes = PipeCache { is_closed: true, ..other.pipes.clone() };
    }

    /// The paths and contents of the pipes and devices that were read, for an application that
    /// restarts itself. The contents may be keys.
    #[must_use]
    pub fn piped_files(&self) -> Vec<(PathBuf, Vec<u8>)> {
        let pipes = self.pipes.read.lock().unwrap_or_else(PoisonError::into_inner);
        let file = |pipe: &Pipe| Some((pipe.path.clone(), pipe.contents.as_ref()?.to_vec()));
        pipes.iter().filter_map(file).collect()
    }

    /// Takes one of the [`Options::piped_files`] of an earlier run, so that the pipe is not read
    /// again.
    pub fn add_piped_file(&mut self, path: PathBuf, contents: Vec<u8>) {
        let id = fs::metadata(&path).ok().and_then(|file| Inode::of(&file)).map(|inode| inode.id);
        let mut pipes = self.pipes.read.lock().unwrap_or_else(PoisonError::into_inner);
        pipes.push(Pipe { path, id, contents: Some(Arc::new(contents)) });
    }

    /// Reads a file with certificates or a key as [`Acceptor`](crate::Acceptor) and
    /// [`Connector`](crate::Connector) do. If it is a pipe, they still get its contents afterwards.
    ///
    /// # Errors
    /// If the file cannot be read or is too large.
    pub fn read_file(&self, path: &Path) -> Result<Vec<u8>, Error> {
        let fixed = self.read_immutable(path, PEM_BYTES_MAX);
        fixed.unwrap_or_else(|| read_regular(path, PEM_BYTES_MAX)).map(Arc::unwrap_or_clone)
    }

    /// Returns contents that never change: those in memory, or of a pipe or device. `None` for any
    /// other path.
    pub(crate) fn read_immutable(
        &self,
        path: &Path,
        bytes_max: u64,
    ) -> Option<Result<Contents, Error>> {
        self.memory.get(path).map(Ok).or_else(|| self.pipes.read(path, bytes_max))
    }
}

/// Reads a regular file. Anything else is rejected without waiting for it.
pub(crate) fn read_regular(path: &Path, bytes_max: u64) -> Result<Contents, Error> {
    let failed = |error| Error::Open(path.to_owned(), error);
    // Opening a device can have effects, so the path is checked first. It may be replaced before it
    // is opened, so the open file is checked too.
    check_regular_file(path, &fs::metadata(path).map_err(failed)?, bytes_max)?;
    let file = platform::open_without_waiting(path).map_err(failed)?;
    check_regular_file(path, &file.stat().map_err(failed)?, bytes_max)?;
    read_up_to(file, bytes_max).map_err(failed)?.ok_or_else(|| too_large(path, bytes_max))
}

fn check_regular_file(path: &Path, file: &Metadata, bytes_max: u64) -> Result<(), Error> {
    if file.is_dir() {
        return Err(Error::Open(path.to_owned(), io::ErrorKind::IsADirectory.into()));
    }
    if !file.is_file() {
        let text = "tls: the file has become a pipe or a device, which is read only at the start; \
                    replace it with a regular file";
        return Err(Error::content(path, text));
    }
    if file.len() > bytes_max { Err(too_large(path, bytes_max)) } else { Ok(()) }
}

/// Returns `None` if the file has more than `bytes_max` bytes.
fn read_up_to(file: File, bytes_max: u64) -> io::Result<Option<Contents>> {
    let mut bytes = Vec::new();
    let count = file.take(bytes_max + 1).read_to_end(&mut bytes)?;
    Ok(if count as u64 <= bytes_max { Some(Arc::new(bytes)) } else { None })
}

fn too_large(path: &Path, bytes_max: u64) -> Error {
    let text = format!(
        "tls: the file is too large: the limit is {} MiB; check that the path is right",
        bytes_max >> 20
    );
    Error::content(path, text)
}

/// The error for a file that should be PEM, if it is in another format that tools often write.
pub(crate) fn wrong_format(path: &Path, contents: &[u8]) -> Option<Error> {
    match contents {
        _ if is_der(contents) => Some(Error::content(
            path,
            format!(
                "tls: the file is binary (DER, PKCS #7 or PKCS #12), not PEM; convert it with `openssl x509 -inform DER {0}`, \
                 `openssl pkey -inform DER {0}`, `openssl pkcs7 -inform DER -print_certs {0}` or `openssl pkcs12 -nodes {0}`",
                openssl_files(path)
            ),
        )),
        _ if pem::blocks(contents).any(|block| block.label == "PKCS7") => Some(Error::content(
            path,
            format!(
                "tls: the file has PKCS #7, not certificates in PEM; convert it with `openssl pkcs7 -print_certs {}`",
                openssl_files(path)
            ),
        )),
        _ => wrong_encoding(path, contents),
    }
}

/// Whether a file begins with an ASN.1 SEQUENCE. With a one-byte length, its first element must be
/// a SEQUENCE or an INTEGER.
fn is_der(contents: &[u8]) -> bool {
    matches!(contents, [0x30, 0x80..=0x84, ..] | [0x30, _, 0x02 | 0x30, ..])
}

/// The error for a file that has no PEM block because it is not ASCII, such as the UTF-16 that
/// Windows PowerShell writes by default. Text around the blocks may have any encoding, as in Go.
pub(crate) fn wrong_encoding(path: &Path, contents: &[u8]) -> Option<Error> {
    if !contents.contains(&0) || is_der(contents) || pem::blocks(contents).next().is_some() {
        return None;
    }
    let text = format!(
        "tls: the file's encoding is not UTF-8; save it as UTF-8. If it is UTF-16, convert it with \
         `(umask 077; iconv -f UTF-16 -t UTF-8 {0} > {0}.pem)`",
        shell::path(path)
    );
    Some(Error::content(path, text))
}

fn openssl_files(path: &Path) -> String {
    format!("-in {0} -out {0}.pem", shell::path(path))
}
