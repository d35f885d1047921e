//! The file of recorded counts, and the comparison with it.

use std::fmt;
use std::str::FromStr;

use harness::Outcome;

/// By how much a count may exceed the recorded one, as a fraction.
const TOLERANCE: f64 = 0.03;
/// The same for the counts of real members, which depend a little on how their threads are
/// scheduled.
const REPLICATED_TOLERANCE: f64 = 0.1;
/// Allocations are recorded with two decimals.
const ROUNDING: f64 = 0.005;
const NO_LIMIT: &str = "no limit; run cargo xtask cost --record";

/// What one request needs in one stage.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Cost {
    pub(crate) name: String,
    pub(crate) instructions: f64,
    pub(crate) allocations: f64,
}

/// How often something happens for one request in a cluster.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Count {
    pub(crate) name: String,
    pub(crate) count: f64,
}

/// The counts of all loads and stages.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Limits {
    pub(crate) compiler: String,
    pub(crate) costs: Vec<Cost>,
    pub(crate) counts: Vec<Count>,
}

impl Limits {
    /// Adds a case for each count. Instructions are compared only if the same compiler has made
    /// them.
    pub(crate) fn check(&self, measured: &Self, outcome: &mut Outcome) {
        let has_same_compiler = self.compiler == measured.compiler;
        if !has_same_compiler {
            let recorded = &self.compiler;
            let used = &measured.compiler;
            outcome.skipped.push(format!("instructions: recorded with {recorded}, not {used}"));
        }
        for cost in &measured.costs {
            let Some(limit) = self.costs.iter().find(|limit| limit.name == cost.name) else {
                outcome.case(&cost.name, Err(NO_LIMIT.to_owned()));
                continue;
            };
            let result = compare(cost.allocations, limit.allocations, TOLERANCE);
            outcome.case(&format!("{}: allocations", cost.name), result);
            if has_same_compiler {
                let result = compare(cost.instructions, limit.instructions, TOLERANCE);
                outcome.case(&format!("{}: instructions", cost.name), result);
            }
        }
        for Count { name, count } in &measured.counts {
            let limit =
                self.counts.iter().find(|limit| limit.name == *name).ok_or(NO_LIMIT.to_owned());
            outcome.case(
                name,
                limit.and_then(|limit| compare(*count, limit.count, REPLICATED_TOLERANCE)),
            );
        }
    }
}

fn compare(count: f64, recorded: f64, tolerance: f64) -> Result<(), String> {
    if count <= (recorded + ROUNDING) * (1.0 + tolerance) {
        return Ok(());
    }
    Err(format!(
        "{count:.2} instead of {recorded}; if that is intended, run cargo xtask cost --record and give the reason in the commit"
    ))
}

impl fmt::Display for Cost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:<34} {:>8.0} {:>6.2}", self.name, self.instructions, self.allocations)
    }
}

impl fmt::Display for Count {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:<34} {:>8.1}", self.name, self.count)
    }
}

impl fmt::Display for Limits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "# Instructions and allocations per request, by load and stage. `cargo xtask cost --record` writes this file."
        )?;
        writeln!(f, "compiler {}", self.compiler)?;
        self.costs.iter().try_for_each(|cost| writeln!(f, "{cost}"))?;
        writeln!(
            f,
            "# Counts per request through a follower, of all three members together; and per second of one and of three idle members."
        )?;
        self.counts.iter().try_for_each(|count| writeln!(f, "{count}"))
    }
}

impl FromStr for Limits {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut limits = Self { compiler: String::new(), costs: Vec::new(), counts: Vec::new() };
        for (number, line) in (1..).zip(text.lines()) {
            let parse_error =
                || format!("limits.txt:{number}: expected a name and one or two numbers");
            match line.split_whitespace().collect::<Vec<_>>()[..] {
                [] => {}
                [first, ..] if first.starts_with('#') => {}
                ["compiler", release, machine] => limits.compiler = format!("{release} {machine}"),
                [name, count] => limits.counts.push(Count {
                    name: name.to_owned(),
                    count: count.parse().map_err(|_| parse_error())?,
                }),
                [name, instructions, allocations] => limits.costs.push(Cost {
                    name: name.to_owned(),
                    instructions: instructions.parse().map_err(|_| parse_error())?,
                    allocations: allocations.parse().map_err(|_| parse_error())?,
                }),
                _ => return Err(parse_error()),
            }
        }
        Ok(limits)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn passes(measured: &str) -> bool {
        let limits: Limits =
            "compiler 1 x\nput/log 1000 2.00\nput/calls 20".parse().expect("limits");
        assert_eq!(limits.to_string().parse().as_ref(), Ok(&limits));
        let mut outcome = Outcome::default();
        limits.check(&measured.parse().expect("counts"), &mut outcome);
        assert_eq!(outcome.skipped.is_empty(), measured.starts_with("compiler 1 x"));
        outcome.failed == 0
    }

    #[test]
    fn more_than_three_percent_fail() {
        assert!(passes("compiler 1 x\nput/log 1030 2.06"));
        assert!(!passes("compiler 1 x\nput/log 1031 2.00"));
        assert!(!passes("compiler 1 x\nput/log 1000 2.07"));
        assert!(!passes("compiler 1 x\nput/apply 1 1"), "a count without a limit");
    }

    #[test]
    fn the_counts_of_real_members_may_be_a_tenth_higher() {
        assert!(passes("compiler 1 x\nput/calls 22"));
        assert!(!passes("compiler 1 x\nput/calls 22.1"));
        assert!(!passes("compiler 1 x\nput/other 1"), "a count without a limit");
    }

    #[test]
    fn with_another_compiler_only_allocations_are_compared() {
        assert!(passes("compiler 2 x\nput/log 2000 2.00"));
        assert!(!passes("compiler 2 x\nput/log 1000 3.00"));
    }
}
