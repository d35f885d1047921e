//! Reports the use of the replica's memory budgets, for metrics.

use super::Replica;

/// How many bytes of a budget are used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BudgetUse {
    /// The name of the budget in metrics.
    pub name: &'static str,
    /// The bytes in use.
    pub used: usize,
    /// The limit. One more entry or message may exceed it.
    pub limit: usize,
}

impl Replica {
    /// The use of each budget that has a limit.
    pub fn memory_budgets(&self) -> impl Iterator<Item = BudgetUse> {
        let cache = BudgetUse {
            name: "log_cache",
            used: self.node.storage().committed_bytes(),
            limit: self.options.cache_bytes,
        };
        // Each follower has this budget, so the fullest one counts.
        let windows = self.node.progress().iter().map(|(_, progress)| progress.inflights.bytes());
        let inflight = self.options.inflight_bytes_max().map(|limit| BudgetUse {
            name: "inflight_entries",
            used: windows.max().unwrap_or(0) as usize,
            limit: limit as usize,
        });
        let backlog = self.backlog.iter().flat_map(|backlog| backlog.budgets());
        backlog.chain([cache]).chain(inflight)
    }
}
