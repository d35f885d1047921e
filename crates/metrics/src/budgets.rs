//! The memory budgets of a member, as the labels of `etcd_server_memory_budget_used` and
//! `etcd_server_memory_budget_limit`.

use prometheus::IntGauge;

use crate::Metrics;

/// The two gauges of a budget.
#[derive(Debug)]
pub struct BudgetGauges {
    used: IntGauge,
    limit: IntGauge,
}

impl BudgetGauges {
    /// Sets how much is used, and the limit.
    pub fn set(&self, used: usize, limit: usize) {
        let saturate = |value| i64::try_from(value).unwrap_or(i64::MAX);
        self.used.set(saturate(used));
        self.limit.set(saturate(limit));
    }
}

impl Metrics {
    /// The gauges of a budget that counts bytes.
    #[must_use]
    pub fn byte_budget(&self, name: &str) -> BudgetGauges {
        self.budget([name, "bytes"])
    }

    /// The gauges of a budget that counts requests.
    #[must_use]
    pub fn request_budget(&self, name: &str) -> BudgetGauges {
        self.budget([name, "requests"])
    }

    fn budget(&self, labels: [&str; 2]) -> BudgetGauges {
        BudgetGauges {
            used: self.server_memory_budget_used.with_label_values(&labels),
            limit: self.server_memory_budget_limit.with_label_values(&labels),
        }
    }
}
