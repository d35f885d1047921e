//! Validates and converts the state machine's settings, at startup and on each change.

use std::time::Duration;

use crate::{Config, LaunchError};

/// The settings of the state machine that can change while it runs.
///
/// # Errors
/// If the prefix quotas are malformed, or the retention is too short.
pub(crate) fn apply_settings(config: &Config) -> Result<apply::Settings, LaunchError> {
    let auto_free_retention = match config.extra.auto_free_retention() {
        Duration::ZERO => None,
        time => Some(time),
    };
    // In a configuration file, a number without a unit means nanoseconds.
    if let Some(time) = auto_free_retention
        && time.as_secs() == 0
    {
        return Err(LaunchError::Unsupported(format!(
            "--auto-free-retention is {time:?}, which would keep no history; give at least 1s with its unit, like 5m, or 0 to turn it off"
        )));
    }
    let prefix_quotas = mvcc::quota::Rules::parse(&config.extra.prefix_quotas())
        .map_err(|reason| LaunchError::Unsupported(format!("--prefix-quotas: {reason}")))?;
    Ok(apply::Settings {
        quota: config.quota(),
        compaction_batch_limit: config.compaction_batch_limit,
        compaction_sleep_interval: config.compaction_sleep_interval,
        auto_compaction: config.auto_compaction,
        auto_defrag_ratio: config.auto_defrag_ratio,
        auto_free_retention,
        prefix_quotas,
        warning_duration: config.warning_apply_duration,
    })
}
