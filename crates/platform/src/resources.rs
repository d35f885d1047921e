//! How many CPUs and how much memory this process may use.

mod cgroup;

use std::num::NonZero;
use std::path::Path;

/// Replaces the memory limit of the cgroup. `GOMEMLIMIT` does not: etcd rejects no request because
/// of that variable.
const MEMORY_VARIABLE: &str = "QUORATE_MEMORY_LIMIT";
/// A smaller limit most likely means that the unit was omitted.
const MEMORY_MIB_MIN: u64 = 32;

/// The CPUs and the memory that this process should plan with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Resources {
    /// The CPUs that the process may run on, or fewer if the CPU quota of its cgroup is less. At
    /// least 1.
    pub available_processors: usize,
    /// `GOMAXPROCS` if it is set, otherwise the available CPUs.
    pub processors: usize,
    /// `QUORATE_MEMORY_LIMIT`, or else the lowest limit of the process's cgroups, in bytes; `None`
    /// if there is no limit.
    pub memory_bytes: Option<u64>,
}

impl Resources {
    /// The resources of a process that may use all of these CPUs.
    #[must_use]
    pub const fn new(processors: usize, memory_bytes: Option<u64>) -> Self {
        Self { available_processors: processors, processors, memory_bytes }
    }

    /// Reads the limits as they are now. It honours `GOMAXPROCS`, because deployments of etcd set
    /// it.
    #[must_use]
    pub fn read() -> Self {
        // The standard library follows the affinity mask and the CPU quotas of both versions of
        // cgroups.
        let available = std::thread::available_parallelism().map_or(1, NonZero::get);
        let memory = if crate::is_linux() { cgroup::memory_limit(Path::new("/")) } else { None };
        Self::combine(available, memory, |name| std::env::var(name).ok())
    }

    /// Checks `QUORATE_MEMORY_LIMIT`, which [`Resources::read`] ignores if it is wrong.
    ///
    /// # Errors
    /// A message for the operator.
    pub fn check_variable() -> Result<(), String> {
        match std::env::var_os(MEMORY_VARIABLE) {
            Some(text) if !text.is_empty() => parse_memory_limit(&text.to_string_lossy()).map(drop),
            _ => Ok(()),
        }
    }

    fn combine(
        available_processors: usize,
        cgroup_bytes: Option<u64>,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Self {
        let processors_override =
            variable("GOMAXPROCS").and_then(|text| text.parse::<NonZero<usize>>().ok());
        let memory_override =
            variable(MEMORY_VARIABLE).and_then(|text| parse_memory_limit(&text).ok());
        Self {
            available_processors,
            processors: processors_override.map_or(available_processors, NonZero::get),
            memory_bytes: memory_override.unwrap_or(cgroup_bytes),
        }
    }
}

/// Parses a number of bytes, a size with a unit, or `off`.
fn parse_memory_limit(text: &str) -> Result<Option<u64>, String> {
    let text = text.trim();
    if text == "off" {
        return Ok(None);
    }
    let with_unit = || crate::parse_size(text.strip_prefix('+').unwrap_or(text));
    let bytes = text.parse::<u64>().ok().or_else(with_unit);
    match bytes.filter(|bytes| *bytes >= MEMORY_MIB_MIN << 20) {
        Some(bytes) => Ok(Some(bytes)),
        None => Err(format!(
            "{MEMORY_VARIABLE} must be off, or at least {MEMORY_MIB_MIN}MiB as a whole number of bytes, MiB or GiB \
             (set to {text:?})"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gomaxprocs_counts_if_it_is_a_positive_number() {
        for (text, expected) in [("1", 1), ("192", 192), ("0", 8), ("-2", 8), ("", 8), ("1.5", 8)] {
            let variable = |name: &str| (name == "GOMAXPROCS").then(|| text.to_owned());
            let resources = Resources::combine(8, None, variable);
            assert_eq!((resources.available_processors, resources.processors), (8, expected));
        }
    }

    #[test]
    fn our_variable_replaces_the_limit_of_the_cgroup_and_that_of_go_does_not() {
        let memory = |cgroup, (set, text): (&str, &str)| {
            let variable = |name: &str| (name == set).then(|| text.to_owned());
            Resources::combine(1, cgroup, variable).memory_bytes
        };
        for cgroup in [None, Some(1 << 29), Some(1 << 31)] {
            for text in
                ["1073741824", "1024MiB", "1024Mi", "1GiB", "+1GiB", "1Gi\r", "1.073741824GB"]
            {
                assert_eq!(memory(cgroup, (MEMORY_VARIABLE, text)), Some(1 << 30), "{text}");
            }
            assert_eq!(memory(cgroup, (MEMORY_VARIABLE, "off")), None);
            assert_eq!(memory(cgroup, (MEMORY_VARIABLE, "")), cgroup);
            assert_eq!(memory(cgroup, ("GOMEMLIMIT", "64MiB")), cgroup);
        }
    }

    #[test]
    fn a_limit_that_is_malformed_or_has_lost_its_unit_is_rejected() {
        for text in ["512", "0", "-1", "31MiB", "32MB", "1,5GiB", "MiB", "99999999999GiB", "1ü"] {
            let error = parse_memory_limit(text).expect_err(text);
            assert!(error.contains(MEMORY_VARIABLE) && error.contains(text), "{error}");
        }
    }
}
