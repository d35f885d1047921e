//! Hot reloading of files that change.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use platform::Inode;
use platform::fs;
use tracing::warn;

use crate::files::{Contents, read_regular};
use crate::{Error, Options};

/// A file that changed within this time before it was read may change again without getting a new
/// time stamp.
const STABLE_SECONDS: i64 = 2;
/// Files up to this size are read for every handshake until they have settled. Larger ones are read
/// once more afterwards.
const REREAD_BYTES_MAX: u64 = 1 << 20;

/// Parses the contents of the files, which are in the order of their paths.
type Parse<T> = Box<dyn Fn(&[&[u8]]) -> Result<T, Error> + Send + Sync>;
/// Reports a changed file that is invalid. Returns the value to use instead of the previous one.
type Report<T> = Box<dyn Fn(&Error) -> Option<T> + Send + Sync>;

/// The files of one value.
pub(crate) struct Sources {
    /// Each path, with its contents if it is in memory, a pipe or a device. Those are never read
    /// again.
    files: Vec<(PathBuf, Option<Contents>)>,
    bytes_max: u64,
}

/// A value parsed from files, which follows their changes.
pub(crate) struct HotReloaded<T> {
    sources: Sources,
    parse: Parse<T>,
    report: Report<T>,
    state: Mutex<State<T>>,
}

struct State<T> {
    value: Arc<T>,
    file_versions: Vec<Option<FileVersion>>,
    /// Whether the files are old enough that equal stamps mean equal contents.
    is_stable: bool,
    digest: u64,
    /// How many malformed PEM blocks each file had when the value was parsed.
    malformed_blocks: Vec<usize>,
}

/// Metadata that distinguishes two versions of a file.
#[derive(Clone, Copy, PartialEq, Eq)]
struct FileVersion {
    size: u64,
    modified: Option<SystemTime>,
    /// Without it, a copy that keeps size and time would go unnoticed, so the file never counts as
    /// settled.
    inode: Option<Inode>,
}

impl<T> std::fmt::Debug for HotReloaded<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let paths: Vec<_> = self.sources.files.iter().map(|(path, _)| path).collect();
        f.debug_struct("Reloaded").field("paths", &paths).finish_non_exhaustive()
    }
}

impl<T> HotReloaded<T> {
    /// Reads the files for the first time. Later, `report` is called when a changed file is
    /// invalid, and the previous value stays.
    pub(crate) fn read(
        sources: Sources,
        parse: impl Fn(&[&[u8]]) -> Result<T, Error> + Send + Sync + 'static,
        report: impl Fn(&Error) + Send + Sync + 'static,
    ) -> Result<Self, Error> {
        let keep_previous = move |error: &Error| {
            report(error);
            None
        };
        Self::read_or(sources, parse, keep_previous, Err)
    }

    /// Like [`HotReloaded::read`], with values for invalid files: `fallback` gives the first one,
    /// and `report` the later ones.
    pub(crate) fn read_or(
        sources: Sources,
        parse: impl Fn(&[&[u8]]) -> Result<T, Error> + Send + Sync + 'static,
        report: impl Fn(&Error) -> Option<T> + Send + Sync + 'static,
        fallback: impl Fn(Error) -> Result<T, Error>,
    ) -> Result<Self, Error> {
        let file_versions = sources.file_versions();
        let is_stable = is_stable(&file_versions);
        let read = sources.read();
        let initial_digest = digest(&read);
        let malformed_blocks = read.as_deref().map(count_malformed_blocks).unwrap_or_default();
        let value = Arc::new(read.and_then(|read| parse(&slices(&read))).or_else(fallback)?);
        if let Err(error) = sources.check_malformed_blocks(&malformed_blocks, &[]) {
            warn!(%error, "skipping a part of a TLS file");
        }
        let state = Mutex::new(State {
            value,
            file_versions,
            is_stable,
            digest: initial_digest,
            malformed_blocks,
        });
        Ok(Self { sources, parse: Box::new(parse), report: Box::new(report), state })
    }

    /// Returns the current value, unless that takes reading the files or waiting for a thread that
    /// reads them.
    pub(crate) fn get_if_unchanged(&self) -> Option<Arc<T>> {
        let file_versions = self.sources.file_versions();
        self.state.try_lock()?.value_for(&file_versions)
    }

    /// Returns the current value, and reads the files again if they have changed.
    pub(crate) fn get(&self) -> Arc<T> {
        let mut state = self.state.lock();
        let file_versions = self.sources.file_versions();
        if let Some(value) = state.value_for(&file_versions) {
            return value;
        }
        state.is_stable = is_stable(&file_versions);
        state.file_versions = file_versions;
        let read = self.sources.read();
        let new_digest = digest(&read);
        if std::mem::replace(&mut state.digest, new_digest) != new_digest {
            let parsed = read.and_then(|read| {
                let value = (self.parse)(&slices(&read))?;
                let malformed_blocks = count_malformed_blocks(&read);
                self.sources.check_malformed_blocks(&malformed_blocks, &state.malformed_blocks)?;
                Ok((Arc::new(value), malformed_blocks))
            });
            match parsed {
                Ok(new) => (state.value, state.malformed_blocks) = new,
                Err(error) => {
                    if let Some(value) = (self.report)(&error) {
                        state.value = Arc::new(value);
                    }
                }
            }
        }
        Arc::clone(&state.value)
    }
}

impl<T> State<T> {
    /// The value, if files with these versions need not be read.
    fn value_for(&self, file_versions: &[Option<FileVersion>]) -> Option<Arc<T>> {
        let is_large = || {
            file_versions.iter().flatten().any(|file_version| file_version.size > REREAD_BYTES_MAX)
        };
        let is_current = self.file_versions == file_versions
            && (self.is_stable || (is_large() && !is_stable(file_versions)));
        is_current.then(|| Arc::clone(&self.value))
    }
}

impl Sources {
    /// Reads those of the paths that are pipes or devices, unless the options have their contents
    /// already.
    pub(crate) fn new(options: &Options, paths: &[&Path], bytes_max: u64) -> Result<Self, Error> {
        let file = |path: &&Path| {
            Ok((path.to_path_buf(), options.read_immutable(path, bytes_max).transpose()?))
        };
        Ok(Self { files: paths.iter().map(file).collect::<Result<_, Error>>()?, bytes_max })
    }

    /// Checks that no file has more malformed PEM blocks than `previous_counts`. Go skips such
    /// blocks, so a file that has always had one must work. A new one means that the file is half
    /// written.
    fn check_malformed_blocks(
        &self,
        counts: &[usize],
        previous_counts: &[usize],
    ) -> Result<(), Error> {
        match (0..counts.len())
            .find(|index| counts[*index] > previous_counts.get(*index).copied().unwrap_or(0))
        {
            Some(index) => {
                let (path, _) = &self.files[index];
                Err(Error::content(path, "tls: a PEM block is cut off or damaged"))
            }
            None => Ok(()),
        }
    }

    fn file_versions(&self) -> Vec<Option<FileVersion>> {
        let file_version = |path| {
            let file = fs::metadata(path).ok()?;
            Some(FileVersion {
                size: file.len(),
                modified: file.modified().ok(),
                inode: Inode::of(&file),
            })
        };
        self.files
            .iter()
            .filter(|(_, immutable_contents)| immutable_contents.is_none())
            .map(|(path, _)| file_version(path))
            .collect()
    }

    fn read(&self) -> Result<Vec<Contents>, Error> {
        let read = |(path, immutable_contents): &(PathBuf, Option<Contents>)| {
            immutable_contents.clone().map_or_else(|| read_regular(path, self.bytes_max), Ok)
        };
        self.files.iter().map(read).collect()
    }
}

fn is_stable(file_versions: &[Option<FileVersion>]) -> bool {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let now = i64::try_from(now).unwrap_or(i64::MAX);
    let is_old = |inode: Inode| (now - inode.changed.0).abs() > STABLE_SECONDS;
    file_versions.iter().flatten().all(|file_version| file_version.inode.is_some_and(is_old))
}

fn count_malformed_blocks(contents: &[Contents]) -> Vec<usize> {
    contents.iter().map(|contents| gotext::pem::count_damaged(contents)).collect()
}

fn slices(contents: &[Contents]) -> Vec<&[u8]> {
    contents.iter().map(|contents| contents.as_slice()).collect()
}

fn digest(read: &Result<Vec<Contents>, Error>) -> u64 {
    let mut hasher = DefaultHasher::new();
    match read {
        Ok(contents) => contents.hash(&mut hasher),
        Err(error) => error.to_string().hash(&mut hasher),
    }
    hasher.finish()
}
