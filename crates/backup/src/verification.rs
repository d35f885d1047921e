//! The outcome of the last verifications. `backup verify` records it in the store, where the backup
//! processes find it on any machine.

use prost::Message;

use crate::{Nanos, Result, Store, now};

/// A form of verification. Each has its own object, so that the success of one does not hide the
/// failure of the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VerificationKind {
    /// [`verify()`](crate::verify()) of all timelines.
    Objects,
    /// [`verify_restore`](crate::verify_restore) of the last revision.
    Restore,
}

/// When a verification ended, and how.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Verification {
    #[prost(int64, tag = "1")]
    pub(crate) time: Nanos,
    #[prost(bool, tag = "2")]
    pub(crate) has_passed: bool,
    /// The number of the newest timeline that it has seen; 0 in old stores.
    #[prost(uint64, tag = "3")]
    pub(crate) timeline: u64,
    /// Whether it could not decrypt the newest base snapshot, and so has checked only checksums.
    #[prost(bool, tag = "4")]
    pub(crate) lacked_key: bool,
}

impl VerificationKind {
    pub(crate) const ALL: [Self; 2] = [Self::Objects, Self::Restore];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Objects => "objects",
            Self::Restore => "restore",
        }
    }

    fn path(self) -> String {
        format!("verification-{}", self.name())
    }

    /// Records that a verification of this kind has just ended, with `timeline` as the newest.
    ///
    /// # Errors
    /// If the store rejects the write.
    pub async fn record(
        self,
        store: &Store,
        timeline: u64,
        has_passed: bool,
        lacked_key: bool,
    ) -> Result {
        store
            .put(&self.path(), &Verification { time: now(), has_passed, timeline, lacked_key })
            .await
    }

    /// The last verification of this kind, if the store knows of one.
    pub(crate) async fn load(self, store: &Store) -> Result<Option<Verification>> {
        store.get_unless_lost(&self.path()).await
    }
}
