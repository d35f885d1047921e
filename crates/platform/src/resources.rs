//! How many processors and how much memory this process may use.

mod cgroup;

use std::num::NonZero;
use std::path::Path;

/// The processors and the memory that this process should plan with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Resources {
    /// The processors that the process may run on, or fewer if the CPU quota of its cgroup is less. At least 1.
    pub available_processors: usize,
    /// `GOMAXPROCS` if it is set, otherwise the available processors.
    pub processors: usize,
    /// The lowest of `GOMEMLIMIT` and the memory limits of the process's cgroups, in bytes; `None` if there is no limit.
    pub memory_bytes: Option<u64>,
}

impl Resources {
    /// Reads the limits as they are now. It honours the two variables of Go's runtime, because deployments of etcd set them.
    #[must_use]
    pub fn read() -> Self {
        // The standard library follows the affinity mask and the CPU quotas of both versions of cgroups.
        let available = std::thread::available_parallelism().map_or(1, NonZero::get);
        let memory = crate::is_linux().then(|| cgroup::memory_limit(Path::new("/"))).flatten();
        Self::combine(available, memory, |name| std::env::var(name).ok())
    }

    fn combine(
        available_processors: usize,
        cgroup_bytes: Option<u64>,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Self {
        let wanted = variable("GOMAXPROCS").and_then(|text| text.parse::<NonZero<usize>>().ok());
        let wanted_bytes = variable("GOMEMLIMIT").and_then(|text| parse_memory_limit(&text));
        Self {
            available_processors,
            processors: wanted.map_or(available_processors, NonZero::get),
            memory_bytes: cgroup_bytes.into_iter().chain(wanted_bytes).min(),
        }
    }
}

/// Parses the value of `GOMEMLIMIT`: a whole number with an optional unit from `B` to `TiB`. Anything else, such as `off`,
/// sets no limit. Neither does 0, which Kubernetes can pass for a container without a limit.
fn parse_memory_limit(text: &str) -> Option<u64> {
    let number = text.trim_end_matches(char::is_alphabetic);
    let shift = match text.strip_prefix(number)? {
        "" | "B" => 0,
        "KiB" => 10,
        "MiB" => 20,
        "GiB" => 30,
        "TiB" => 40,
        _ => return None,
    };
    number.parse::<NonZero<u64>>().ok()?.get().checked_mul(1 << shift)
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
    fn the_lower_of_gomemlimit_and_the_cgroup_counts() {
        let memory = |cgroup, text: &str| {
            let variable = |name: &str| (name == "GOMEMLIMIT").then(|| text.to_owned());
            Resources::combine(1, cgroup, variable).memory_bytes
        };
        for text in ["1073741824", "1073741824B", "1048576KiB", "1024MiB", "1GiB"] {
            assert_eq!(memory(None, text), Some(1 << 30), "{text}");
            assert_eq!(memory(Some(1 << 31), text), Some(1 << 30), "{text}");
            assert_eq!(memory(Some(1 << 29), text), Some(1 << 29), "{text}");
        }
        for text in ["off", "", "0", "-1", "1GB", "1.5GiB", "MiB", "99999999999TiB", "1ü"] {
            assert_eq!((memory(None, text), memory(Some(7), text)), (None, Some(7)), "{text}");
        }
    }
}
