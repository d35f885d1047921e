//! What a folder operation is to do, and what its preview found.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::file::File;
use crate::error::{Code, Result};
use crate::wire::{Base64, display};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Operation {
    Copy,
    Rename,
    Delete,
    Export,
    #[serde(skip_deserializing)]
    Import,
}

/// What an operation does with a key. The README has the meanings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Action {
    Create,
    Update,
    Same,
    Conflict,
    Delete,
    Export,
}

/// What to do with the conflicts that the preview showed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum OnConflict {
    Stop,
    Skip,
    Overwrite,
}

impl OnConflict {
    /// Whether a key with this action is left alone.
    pub(super) fn skips(self, action: Action) -> bool {
        action == Action::Conflict && self != Self::Overwrite
    }
}

/// The number of keys for each action.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct Counts {
    pub(super) create: u64,
    pub(super) update: u64,
    pub(super) same: u64,
    pub(super) conflict: u64,
    pub(super) delete: u64,
}

impl Counts {
    pub(super) fn add(&mut self, action: Action, keys: u64) {
        match action {
            Action::Create => self.create += keys,
            Action::Update => self.update += keys,
            Action::Same => self.same += keys,
            Action::Conflict => self.conflict += keys,
            Action::Delete => self.delete += keys,
            Action::Export => {}
        }
    }

    pub(super) fn total(&self) -> u64 {
        self.create + self.update + self.same + self.conflict + self.delete
    }
}

#[derive(Debug, Deserialize)]
pub(crate) struct PreviewRequest {
    operation: Operation,
    source: Base64,
    target: Option<Base64>,
}

/// A folder operation.
#[derive(Debug)]
pub(crate) struct Plan {
    pub(super) operation: Operation,
    /// The prefix of the keys that are read, in the cluster or in the file.
    pub(super) source: Bytes,
    /// The prefix that replaces `source`, if the operation writes keys.
    pub(super) target: Option<Bytes>,
    pub(super) file: Option<File>,
    /// The revision of the preview.
    pub(super) revision: i64,
    pub(super) counts: Counts,
}

impl Plan {
    fn new(operation: Operation, source: Bytes, target: Option<Bytes>, file: Option<File>) -> Self {
        let counts = Counts::default();
        Self { operation, source, target, file, revision: 0, counts }
    }

    pub(crate) fn for_folder(request: PreviewRequest) -> Result<Self> {
        let PreviewRequest { operation, source: Base64(source), target } = request;
        let reject = |message: &str| Err(Code::Invalid.with_message(message));
        let target = match (operation, target) {
            (Operation::Delete, _) if source.is_empty() => {
                return reject("This would delete every key of the cluster. Choose a folder.");
            }
            (Operation::Delete | Operation::Export, _) => None,
            (_, None) => return reject("Name the target folder."),
            (_, Some(Base64(target)))
                if target.starts_with(&source) || source.starts_with(&target) =>
            {
                return reject(
                    "The source and the target overlap. Neither may be inside the other.",
                );
            }
            (_, Some(Base64(target))) => Some(target),
        };
        Ok(Self::new(operation, source, target, None))
    }

    /// The import of a file into `target`, or into the file's own prefix.
    pub(crate) fn for_import(bytes: &[u8], target: Option<Bytes>) -> Result<Self> {
        let file = File::parse(bytes)?;
        let target = target.unwrap_or_else(|| file.prefix.clone());
        if target.is_empty() && file.entries.iter().any(|entry| entry.key == file.prefix) {
            let key = display(&file.prefix);
            let message = format!("The key \"{key}\" would become empty. Choose a target folder.");
            return Err(Code::Invalid.with_message(message));
        }
        Ok(Self::new(Operation::Import, file.prefix.clone(), Some(target), Some(file)))
    }

    /// The key that a key of the source is written to.
    pub(super) fn target_of(&self, key: &[u8]) -> Option<Bytes> {
        let name = key.get(self.source.len()..).unwrap_or_default();
        self.target.as_ref().map(|target| [target, name].concat().into())
    }

    /// Names the operation for the user's terminal.
    pub(super) fn describe(&self) -> String {
        let operation = self.operation;
        let source = display(&self.source);
        match &self.target {
            Some(target) => format!("{operation:?} \"{source}\" to \"{}\"", display(target)),
            None => format!("{operation:?} \"{source}\""),
        }
    }
}
