//! The state of a [`MemDisk`] before an operation, which tells what a power failure would have
//! left.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::Path;
use std::sync::Arc;

use super::content::{Change, Content, SECTOR_BYTES};
use super::{MemDisk, NameChange, Node, PathKey, State};

/// A crash point: the state of a disk between two operations. It shares the files' contents with
/// the disk, so that it costs little to keep one for each operation.
#[derive(Clone, Debug)]
pub struct Moment {
    operations: u64,
    durable_names: BTreeMap<PathKey, NodeRef>,
    name_changes: Vec<NameChange<NodeRef>>,
    files: Vec<FileState>,
}

/// The node that a name refers to.
#[derive(Clone, Copy, Debug)]
enum NodeRef {
    Dir,
    /// A position in [`Moment::files`].
    File(usize),
}

#[derive(Clone, Debug)]
struct FileState {
    durable_bytes: Arc<Vec<u8>>,
    unsynced_changes: Vec<(u64, Change)>,
}

/// An operation whose effect a power failure may undo.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unsynced {
    /// Its number, counted from 1.
    pub operation: u64,
    /// Whether it changed names. Such an operation survives as a whole or not at all.
    pub is_name: bool,
    /// How many sectors it has written, any of which may survive; 1 if it is not a write.
    pub sectors: u64,
}

impl MemDisk {
    /// Starts to record the state of the disk before each operation that changes it.
    pub fn record(&self) {
        self.state.lock().crash_points = Some(Vec::new());
    }

    /// Ends [`MemDisk::record`], and returns the recorded states and the current one.
    #[must_use]
    pub fn recorded(&self) -> Vec<Moment> {
        let mut state = self.state.lock();
        state.record();
        state.crash_points.take().unwrap_or_default()
    }

    /// Returns a hash of all names and contents. Collisions are very unlikely.
    #[must_use]
    pub fn fingerprint(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        for (path, node) in &self.state.lock().names {
            path.hash(&mut hasher);
            if let Node::File(content) = node {
                content.lock().bytes().hash(&mut hasher);
            }
        }
        hasher.finish()
    }

    /// Lists the names, with the lengths of files, one per line.
    #[must_use]
    pub fn describe(&self) -> String {
        let mut text = String::new();
        for (path, node) in &self.state.lock().names {
            let kind = match node {
                Node::Dir => "folder".to_owned(),
                Node::File(content) => format!("{} bytes", content.lock().bytes().len()),
            };
            text.push_str(&format!("  {}: {kind}\n", Path::new(path).display()));
        }
        text
    }
}

impl State {
    pub(super) fn record(&mut self) {
        if let Some(mut crash_points) = self.crash_points.take() {
            crash_points.push(Moment::of(self));
            self.crash_points = Some(crash_points);
        }
    }
}

impl Moment {
    fn of(state: &State) -> Self {
        let mut file_indexes = BTreeMap::new();
        let mut files = Vec::new();
        let mut node_ref = |node: &Node| match node {
            Node::Dir => NodeRef::Dir,
            Node::File(content) => {
                let address = Arc::as_ptr(content).addr();
                NodeRef::File(*file_indexes.entry(address).or_insert_with(|| {
                    files.push(FileState::of(&content.lock()));
                    files.len() - 1
                }))
            }
        };
        let durable = state.durable_names.iter();
        let durable_names = durable.map(|(path, node)| (path.clone(), node_ref(node))).collect();
        let name_changes = state
            .name_changes
            .iter()
            .map(|change| NameChange {
                operation: change.operation,
                path: change.path.clone(),
                node: change.node.as_ref().map(&mut node_ref),
            })
            .collect();
        Self { operations: state.operations, durable_names, name_changes, files }
    }

    /// How many operations had been done before.
    #[must_use]
    pub fn operations(&self) -> u64 {
        self.operations
    }

    /// The operations that were not fsynced, in their order.
    #[must_use]
    pub fn unsynced(&self) -> Vec<Unsynced> {
        let names = self.name_changes.iter();
        let names = names.map(|change| (change.operation, Unsynced::name(change.operation)));
        let contents = self.files.iter().flat_map(|file| &file.unsynced_changes);
        let contents = contents.map(|(operation, change)| {
            let sectors = change.sectors();
            (*operation, Unsynced { operation: *operation, is_name: false, sectors })
        });
        names.chain(contents).collect::<BTreeMap<_, _>>().into_values().collect()
    }

    /// Returns the disk as it is after a power failure. An unsynced sector only survives if
    /// `survives` is true for the number of its operation and its position among that operation's
    /// sectors, counted from 0.
    #[must_use]
    pub fn crashed(&self, mut survives: impl FnMut(u64, u64) -> bool) -> MemDisk {
        let mut names = self.durable_names.clone();
        let mut last_outcome = None;
        for NameChange { operation, path, node: node_ref } in &self.name_changes {
            let has_survived = match last_outcome {
                Some((last_operation, has_survived)) if last_operation == *operation => {
                    has_survived
                }
                _ => survives(*operation, 0),
            };
            last_outcome = Some((*operation, has_survived));
            match node_ref {
                _ if !has_survived => {}
                Some(node_ref) => drop(names.insert(path.clone(), *node_ref)),
                None => drop(names.remove(path)),
            }
        }
        // A name is lost if its directory is lost.
        let paths: Vec<PathKey> = names.keys().cloned().collect();
        for path in paths {
            let has_parent = Path::new(&path).parent().is_none_or(|parent| {
                let parent = parent.as_os_str();
                parent.is_empty() || matches!(names.get(parent), Some(NodeRef::Dir))
            });
            if !has_parent {
                names.remove(&path);
            }
        }
        let files: Vec<Node> =
            self.files.iter().map(|file| Node::file(file.crashed(&mut survives))).collect();
        let node = |node_ref: NodeRef| match node_ref {
            NodeRef::Dir => Node::Dir,
            NodeRef::File(position) => files[position].clone(),
        };
        let names: BTreeMap<PathKey, Node> =
            names.into_iter().map(|(path, node_ref)| (path, node(node_ref))).collect();
        MemDisk::with_durable_names(names)
    }
}

impl FileState {
    fn of(content: &Content) -> Self {
        Self {
            durable_bytes: Arc::clone(&content.durable_bytes),
            unsynced_changes: content.unsynced_changes.clone(),
        }
    }

    fn crashed(&self, survives: &mut impl FnMut(u64, u64) -> bool) -> Arc<Vec<u8>> {
        let mut content = Arc::clone(&self.durable_bytes);
        for (operation, change) in &self.unsynced_changes {
            let first_sector = change.first_sector();
            let surviving_sectors: Vec<bool> =
                (0..change.sectors()).map(|sector| survives(*operation, sector)).collect();
            if surviving_sectors.contains(&true) {
                change.apply_to(Arc::make_mut(&mut content), |sector| {
                    surviving_sectors[(sector - first_sector) as usize]
                });
            }
        }
        content
    }
}

impl Unsynced {
    fn name(operation: u64) -> Self {
        Self { operation, is_name: true, sectors: 1 }
    }
}

impl Change {
    fn first_sector(&self) -> u64 {
        match self {
            Self::SetLen(_) => 0,
            Self::Write(offset, _) => *offset as u64 / SECTOR_BYTES,
        }
    }

    fn sectors(&self) -> u64 {
        match self {
            Self::SetLen(_) => 1,
            Self::Write(offset, buf) => {
                let end = (*offset + buf.len().max(1)) as u64;
                end.div_ceil(SECTOR_BYTES) - self.first_sector()
            }
        }
    }
}
