//! The ranges with a sort order, a limit or only keys in a history.

use std::fmt;

use api::etcdserverpb::range_request::{SortOrder, SortTarget};

use super::parse_variant;

pub(crate) const TARGETS: [SortTarget; 5] =
    [SortTarget::Key, SortTarget::Version, SortTarget::Create, SortTarget::Mod, SortTarget::Value];
pub(crate) const ORDERS: [SortOrder; 3] = [SortOrder::None, SortOrder::Ascend, SortOrder::Descend];

/// A linearizable read of a prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct List {
    pub(crate) prefix: String,
    /// The revision to read at, or 0 for the current one.
    pub(crate) at: i64,
    pub(crate) target: SortTarget,
    pub(crate) order: SortOrder,
    /// The most rows to return, or 0 for all.
    pub(crate) limit: usize,
    pub(crate) is_keys_only: bool,
}

impl fmt::Display for List {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { prefix, at, target, order, limit, is_keys_only } = self;
        let fields = if *is_keys_only { "keys" } else { "values" };
        write!(out, "{prefix}* @{at} {target:?} {order:?} {limit} {fields}")
    }
}

impl List {
    /// Reads the words that are written for a list.
    pub(super) fn parse(tokens: &[&str]) -> Option<Self> {
        let [prefix, at, target, order, limit, fields @ ("keys" | "values")] = tokens else {
            return None;
        };
        Some(Self {
            prefix: prefix.strip_suffix('*')?.to_owned(),
            at: at.strip_prefix('@')?.parse().ok()?,
            target: parse_variant(&TARGETS, target)?,
            order: parse_variant(&ORDERS, order)?,
            limit: limit.parse().ok()?,
            is_keys_only: *fields == "keys",
        })
    }
}
