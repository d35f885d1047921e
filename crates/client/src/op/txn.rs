//! Transactions, and the conditions on which they depend.

use api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use api::etcdserverpb::{self as pb, TxnRequest};
use bytes::Bytes;

use super::Op;
use super::range::to_prefix;

/// A transaction: operations that take effect atomically, depending on conditions.
///
/// ```
/// # async fn example(client: client::Client) -> client::Result<()> {
/// use client::{Compare, Comparison, Get, Put};
///
/// let response = client
///     .txn()
///     .when(Compare::create_revision("leader", Comparison::Equal, 0))
///     .then(Put::new("leader", "me"))
///     .otherwise(Get::new("leader"))
///     .await?;
/// println!("{}", if response.succeeded { "it is me" } else { "it is another member" });
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
#[must_use = "nothing is sent until it is awaited"]
pub struct Txn<C = ()> {
    pub(crate) request: TxnRequest,
    /// Executes the operation when it is awaited. `()` if the operation belongs to a transaction.
    pub(crate) client: C,
}

impl Txn {
    /// Makes a transaction that is nested in another. To send a transaction, use
    /// [`Client::txn`](crate::Client::txn).
    pub fn new() -> Self {
        Self::with_client(())
    }
}

impl Default for Txn {
    fn default() -> Self {
        Self::new()
    }
}

impl<C> Txn<C> {
    pub(crate) fn with_client(client: C) -> Self {
        Self { request: TxnRequest::default(), client }
    }

    /// Adds a condition.
    pub fn when(mut self, condition: Compare) -> Self {
        self.request.compare.push(condition.0);
        self
    }

    /// Adds an operation that is executed if all conditions hold.
    pub fn then(mut self, op: impl Into<Op>) -> Self {
        self.request.success.push(op.into().into());
        self
    }

    /// Adds an operation that is executed if any condition does not hold.
    pub fn otherwise(mut self, op: impl Into<Op>) -> Self {
        self.request.failure.push(op.into().into());
        self
    }
}

/// How the stored value must compare with the given one.
pub use api::etcdserverpb::compare::CompareResult as Comparison;

/// A condition on a key. A key that does not exist has version, revisions and lease 0, and no
/// value.
#[derive(Clone, Debug, PartialEq)]
pub struct Compare(pub(crate) pb::Compare);

impl Compare {
    fn new(
        key: impl Into<Vec<u8>>,
        result: CompareResult,
        target: CompareTarget,
        union: TargetUnion,
    ) -> Self {
        Self(pb::Compare {
            key: key.into().into(),
            result: result.into(),
            target: target.into(),
            target_union: Some(union),
            range_end: Bytes::new(),
        })
    }

    /// Compares the value.
    #[must_use]
    pub fn value(key: impl Into<Vec<u8>>, is: Comparison, value: impl Into<Vec<u8>>) -> Self {
        let union = TargetUnion::Value(value.into().into());
        Self::new(key, is, CompareTarget::Value, union)
    }

    /// Compares the version: how often the key was put since it was created.
    #[must_use]
    pub fn version(key: impl Into<Vec<u8>>, is: Comparison, version: i64) -> Self {
        Self::new(key, is, CompareTarget::Version, TargetUnion::Version(version))
    }

    /// Compares the revision at which the key was created.
    #[must_use]
    pub fn create_revision(key: impl Into<Vec<u8>>, is: Comparison, revision: i64) -> Self {
        Self::new(key, is, CompareTarget::Create, TargetUnion::CreateRevision(revision))
    }

    /// Compares the revision at which the key was last changed.
    #[must_use]
    pub fn mod_revision(key: impl Into<Vec<u8>>, is: Comparison, revision: i64) -> Self {
        Self::new(key, is, CompareTarget::Mod, TargetUnion::ModRevision(revision))
    }

    /// Compares the ID of the lease that the key is attached to.
    #[must_use]
    pub fn lease(key: impl Into<Vec<u8>>, is: Comparison, id: i64) -> Self {
        Self::new(key, is, CompareTarget::Lease, TargetUnion::Lease(id))
    }

    /// Applies the condition to all keys with this prefix.
    #[must_use]
    pub fn prefix(mut self) -> Self {
        to_prefix(&mut self.0.key, &mut self.0.range_end);
        self
    }

    /// Applies the condition to all keys from this one up to `end` (exclusive).
    #[must_use]
    pub fn range(mut self, end: impl Into<Vec<u8>>) -> Self {
        self.0.range_end = end.into().into();
        self
    }
}
