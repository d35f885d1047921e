//! The user that a request is made for, and the kinds of access.

use std::sync::Arc;

/// A user, with the auth revision at which the user was authenticated. The default means that there
/// is no user.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Identity {
    /// The user's name; empty if there is no user.
    pub name: Arc<str>,
    /// The revision; 0 if there is no user.
    pub revision: u64,
}

impl Identity {
    /// The user `name`, authenticated at `revision`.
    #[must_use]
    pub fn new(name: impl Into<Arc<str>>, revision: u64) -> Self {
        Self { name: name.into(), revision }
    }

    /// Whether the request is anonymous, that is, made without a user.
    #[must_use]
    pub fn is_nobody(&self) -> bool {
        self.name.is_empty() && self.revision == 0
    }
}

/// The kind of access to keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Reading keys.
    Read,
    /// Changing keys.
    Write,
}
