//! An in-memory disk that tracks durability and supports fault injection.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::io;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use self::content::Content;
pub use self::content::MemMap;
pub use self::crash_point::{Moment, Unsynced};
pub use self::file::MemFile;
pub use self::power_failure::{Losses, Survival};
use crate::{Disk, Open};
use parking_lot::Mutex;

mod content;
mod crash_point;
mod file;
mod power_failure;

/// A file system in memory. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct MemDisk {
    state: Arc<Mutex<State>>,
}

/// An operation of a [`MemDisk`] that is to fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fault {
    /// How many more writing operations succeed before the fault.
    pub after: u64,
    /// The error of the failing operation and of all later ones.
    pub error: io::ErrorKind,
}

/// A kind of operation of a [`MemDisk`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Reading a file.
    Read,
    /// Writing a file, or changing its length.
    Write,
    /// Fsyncing a file or a directory.
    Sync,
    /// Creating, renaming or removing a file or directory.
    Name,
}

/// A whole path, compared by its bytes. Comparing paths part by part takes several times as long,
/// and a simulated member spends much of its time on names.
type PathKey = OsString;

/// A change of a directory entry.
#[derive(Clone, Debug)]
struct NameChange<N> {
    /// The number of the operation.
    operation: u64,
    path: PathKey,
    /// The new node, or `None` if the name was removed.
    node: Option<N>,
}

#[derive(Debug, Default)]
struct State {
    names: BTreeMap<PathKey, Node>,
    durable_names: BTreeMap<PathKey, Node>,
    /// Changes of directory entries since the last fsync of their directory, oldest first. The
    /// changes of one operation survive together or not at all.
    name_changes: Vec<NameChange<Node>>,
    fault: Option<Fault>,
    failing_operation: Option<(Operation, io::ErrorKind)>,
    /// The part of a failing write that is still done, in percent, rounded down to the end of a
    /// page.
    short_write_percent: u64,
    /// The limit for the bytes of all files together.
    capacity: Option<u64>,
    /// The capacity from which [`Disk::free_bytes`] is calculated.
    reported_capacity: Option<u64>,
    /// Counts operations that have failed, because of a simulated failure or a full disk.
    failures: u64,
    /// Counts operations that change the disk: write, set_len, preallocate, fsync, rename, remove.
    operations: u64,
    /// The state of the disk before each of these operations, if that is recorded.
    crash_points: Option<Vec<Moment>>,
    /// The losses in the power failure that this disk comes from.
    losses: Losses,
}

#[derive(Clone, Debug)]
enum Node {
    Dir,
    File(Arc<Mutex<Content>>),
}

impl MemDisk {
    /// An empty disk.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Makes a later writing operation fail, and all after it; `None` ends the failures.
    pub fn set_fault(&self, fault: Option<Fault>) {
        self.state.lock().fault = fault;
    }

    /// Makes all operations of a kind fail from now on; `None` ends the failures.
    pub fn set_failing(&self, failing: Option<(Operation, io::ErrorKind)>) {
        self.state.lock().failing_operation = failing;
    }

    /// How many operations have failed, because of a simulated failure or a full disk.
    #[must_use]
    pub fn failures(&self) -> u64 {
        self.state.lock().failures
    }

    /// Makes a write that fails, or that finds the disk full, still write a part of its data: this
    /// percentage of it, rounded down to the end of a page.
    pub fn set_short(&self, percent: u64) {
        self.state.lock().short_write_percent = percent;
    }

    /// Limits the bytes of all files together. An operation that needs more fails with
    /// [`io::ErrorKind::StorageFull`].
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.state.lock().capacity = bytes;
    }

    /// The limit of [`MemDisk::set_capacity`].
    #[must_use]
    pub fn capacity(&self) -> Option<u64> {
        self.state.lock().capacity
    }

    /// Lets [`Disk::free_bytes`] report what is left of this many bytes. The real capacity may be
    /// lower, as under the quota of a volume.
    pub fn show_capacity(&self, bytes: Option<u64>) {
        self.state.lock().reported_capacity = bytes;
    }

    /// The number of bytes in all files.
    #[must_use]
    pub fn used(&self) -> u64 {
        self.state.lock().used()
    }

    /// How many writing operations there have been.
    #[must_use]
    pub fn operations(&self) -> u64 {
        self.state.lock().operations
    }

    /// The files below a directory with their lengths, sorted by name.
    #[must_use]
    pub fn files(&self, dir: &Path) -> Vec<(PathBuf, u64)> {
        let state = self.state.lock();
        let files = state.subtree(dir).filter_map(|(name, node)| match node {
            Node::Dir => None,
            Node::File(content) => Some((name.into(), content.lock().bytes().len() as u64)),
        });
        files.collect()
    }

    /// Flips the bits of `mask` in a byte of a file, in its current and in its durable content.
    /// Does nothing and returns `false` if the byte is zero, as most of a file may be reserved
    /// space. The file must not be open.
    #[must_use]
    pub fn flip(&self, path: &Path, offset: u64, mask: u8) -> bool {
        let state = self.state.lock();
        let Some(Node::File(content)) = state.node(path) else { return false };
        let mut content = content.lock();
        let pos = offset as usize;
        let Some(byte) = content.bytes().get(pos).copied().filter(|byte| *byte != 0) else {
            return false;
        };
        content.write(&[byte ^ mask], pos);
        let durable = Arc::make_mut(&mut content.durable_bytes);
        if let Some(byte) = durable.get_mut(pos) {
            *byte ^= mask;
        }
        true
    }

    /// Creates a disk with these names, all of which are durable.
    fn with_durable_names(names: BTreeMap<PathKey, Node>) -> Self {
        let durable_names = names.clone();
        Self { state: Arc::new(Mutex::new(State { durable_names, names, ..State::default() })) }
    }
}

impl Node {
    /// Creates a file with this content, all of which is durable.
    fn file(content: Arc<Vec<u8>>) -> Self {
        Self::File(Arc::new(Mutex::new(Content::synced(content))))
    }
}

impl State {
    fn used(&self) -> u64 {
        let len = |node: &Node| match node {
            Node::Dir => 0,
            Node::File(content) => content.lock().bytes().len() as u64,
        };
        self.names.values().map(len).sum()
    }

    /// Fails if there is no space for files to grow by this many bytes.
    fn check_free_space(&mut self, bytes: u64) -> io::Result<()> {
        match self.capacity {
            Some(capacity) if bytes > 0 && self.used() + bytes > capacity => {
                Err(self.failure(io::ErrorKind::StorageFull))
            }
            _ => Ok(()),
        }
    }

    fn failure(&mut self, error: io::ErrorKind) -> io::Error {
        self.failures += 1;
        error.into()
    }

    fn set_name(&mut self, name: PathKey, node: Option<Node>) -> Option<Node> {
        self.name_changes.push(NameChange {
            operation: self.operations,
            path: name.clone(),
            node: node.clone(),
        });
        match node {
            Some(node) => self.names.insert(name, node),
            None => self.names.remove(&name),
        }
    }

    fn node(&self, path: &Path) -> Option<&Node> {
        self.names.get(path.as_os_str())
    }

    /// Returns the node with this path and all nodes below it, in the order of their names.
    fn subtree(&self, path: &Path) -> impl Iterator<Item = (&PathKey, &Node)> {
        let mut prefix = path.as_os_str().to_owned();
        let root = self.names.get_key_value(path.as_os_str());
        if !prefix.is_empty() && !prefix.as_encoded_bytes().ends_with(b"/") {
            prefix.push("/");
        }
        let from: (Bound<&OsStr>, _) = (Bound::Excluded(&prefix), Bound::Unbounded);
        let descendants = self.names.range::<OsStr, _>(from);
        let descendants = descendants.take_while(move |(name, _)| {
            name.as_encoded_bytes().starts_with(prefix.as_encoded_bytes())
        });
        root.into_iter().chain(descendants)
    }

    fn check_not_failing(&mut self, operation: Operation) -> io::Result<()> {
        match self.failing_operation {
            Some((failing, error)) if failing == operation => Err(self.failure(error)),
            _ => Ok(()),
        }
    }

    fn start_mutation(&mut self, operation: Operation) -> io::Result<()> {
        self.record();
        self.operations += 1;
        self.check_not_failing(operation)?;
        match &mut self.fault {
            Some(Fault { after: 0, error }) => {
                let error = *error;
                return Err(self.failure(error));
            }
            Some(fault) => fault.after -= 1,
            None => {}
        }
        Ok(())
    }
}

impl Disk for MemDisk {
    type File = MemFile;

    fn open(&self, path: &Path, mode: Open) -> io::Result<MemFile> {
        let mut state = self.state.lock();
        let content = match (state.node(path), mode) {
            (Some(Node::Dir), _) => return Err(io::ErrorKind::IsADirectory.into()),
            (Some(Node::File(content)), _) => Arc::clone(content),
            (None, Open::Read | Open::ReadWrite) => return Err(io::ErrorKind::NotFound.into()),
            (None, Open::Create(_) | Open::Truncate(_)) => {
                state.start_mutation(Operation::Name)?;
                let content = Arc::new(Mutex::new(Content::default()));
                state.set_name(path.into(), Some(Node::File(Arc::clone(&content))));
                content
            }
        };
        if matches!(mode, Open::Truncate(_)) && !content.lock().bytes().is_empty() {
            state.start_mutation(Operation::Write)?;
            content.lock().change_len(0, state.operations);
        }
        drop(state);
        Ok(MemFile { disk: Arc::clone(&self.state), content, lock: Mutex::default() })
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        state.start_mutation(Operation::Name)?;
        let moved_paths: Vec<PathKey> = state.subtree(from).map(|(name, _)| name.clone()).collect();
        if moved_paths.is_empty() {
            return Err(io::ErrorKind::NotFound.into());
        }
        for name in moved_paths {
            let node = state.set_name(name.clone(), None).expect("listed above");
            let relative_path = Path::new(&name).strip_prefix(from).expect("below it");
            let target = if relative_path.as_os_str().is_empty() {
                to.to_owned()
            } else {
                to.join(relative_path)
            };
            state.set_name(target.into(), Some(node));
        }
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        state.start_mutation(Operation::Name)?;
        match state.node(path) {
            None => return Err(io::ErrorKind::NotFound.into()),
            Some(Node::Dir) => return Err(io::ErrorKind::IsADirectory.into()),
            Some(Node::File(_)) => {}
        }
        state.set_name(path.into(), None);
        Ok(())
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        state.start_mutation(Operation::Name)?;
        let removed: Vec<PathKey> = state.subtree(path).map(|(name, _)| name.clone()).collect();
        for name in removed {
            state.set_name(name, None);
        }
        Ok(())
    }

    fn create_dir_all(&self, path: &Path, _mode: u32) -> io::Result<()> {
        let mut state = self.state.lock();
        state.start_mutation(Operation::Name)?;
        for ancestor in path.ancestors() {
            if state.node(ancestor).is_none() {
                state.set_name(ancestor.into(), Some(Node::Dir));
            }
        }
        Ok(())
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        let state = self.state.lock();
        if state.node(path).is_none() {
            return Err(io::ErrorKind::NotFound.into());
        }
        let dir_len = path.as_os_str().len();
        let names = state.subtree(path).filter_map(|(name, _)| name.to_str()?.get(dir_len..));
        let names = names.map(|name| name.strip_prefix('/').unwrap_or(name));
        Ok(names
            .filter(|name| !name.is_empty() && !name.contains('/'))
            .map(str::to_owned)
            .collect())
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        Ok(self.state.lock().node(path).is_some())
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        state.start_mutation(Operation::Sync)?;
        let State { durable_names, name_changes, .. } = &mut *state;
        // The durable names, with the changes since then, are the current names.
        name_changes.retain(|NameChange { path: name, node, .. }| {
            let is_child = Path::new(name).parent() == Some(path);
            match node {
                Some(node) if is_child => drop(durable_names.insert(name.clone(), node.clone())),
                None if is_child => drop(durable_names.remove(name)),
                _ => {}
            }
            !is_child && !path.starts_with(name)
        });
        for ancestor in path.ancestors() {
            if !durable_names.contains_key(ancestor.as_os_str()) {
                durable_names.insert(ancestor.into(), Node::Dir);
            }
        }
        Ok(())
    }

    fn free_bytes(&self, _path: &Path) -> Option<u64> {
        let state = self.state.lock();
        state.reported_capacity.map(|capacity| capacity.saturating_sub(state.used()))
    }
}
