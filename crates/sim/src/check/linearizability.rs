//! Checks whether the history of one key is linearizable: could it have happened to a single
//! register?
//!
//! This is the search of Wing and Gong with Lowe's memoization: take any operation that started
//! before all other remaining operations had ended, see whether its response fits, go on with the
//! rest, and never visit the same set of operations with the same value twice. An operation without
//! a response may take effect at any time after its start, or never.

use std::collections::BTreeSet;

/// What a register holds; `None`: the key does not exist.
pub type Value = Option<u64>;

/// The [`Call::end`] of an operation without a response.
pub const NO_RESPONSE: u64 = u64::MAX;

/// An operation's kind and result, as far as its caller knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RegisterOp {
    /// Set the value.
    Write(Value),
    /// Found this value.
    Read(Value),
    /// Compared with the first value and set the second. The result is `Ok` if they were equal, the
    /// value found if they were not, and `None` if the outcome is not known.
    Swap(Value, Value, Option<Result<(), Value>>),
    /// Found some value other than this one.
    ReadOtherThan(Value),
}

/// One operation of a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Call {
    /// When it started.
    pub start: u64,
    /// When it ended; [`NO_RESPONSE`] if its outcome is not known.
    pub end: u64,
    /// What it did.
    pub register_op: RegisterOp,
}

impl Call {
    fn is_pending(&self) -> bool {
        self.end == NO_RESPONSE
    }

    /// The value after the operation, if its response fits the value before.
    fn apply(&self, value: Value) -> Option<Value> {
        match self.register_op {
            RegisterOp::Write(new) => Some(new),
            RegisterOp::Read(actual) if actual == value => Some(value),
            RegisterOp::Swap(expected, new, None) => {
                Some(if value == expected { new } else { value })
            }
            RegisterOp::Swap(expected, new, Some(Ok(()))) if value == expected => Some(new),
            RegisterOp::Swap(expected, _, Some(Err(actual)))
                if actual == value && actual != expected =>
            {
                Some(value)
            }
            RegisterOp::ReadOtherThan(other) if value != other => Some(value),
            _ => None,
        }
    }

    fn observed_value(&self) -> Option<Value> {
        match self.register_op {
            RegisterOp::Read(actual) | RegisterOp::Swap(_, _, Some(Err(actual))) => Some(actual),
            // A swap without a response may have found `expected`, so the write of that value
            // matters.
            RegisterOp::Swap(expected, _, Some(Ok(())) | None) => Some(expected),
            _ => None,
        }
    }
}

/// The search exceeded its step limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StepLimitExceeded;

/// The number of steps after which the search gives up.
const STEPS_MAX: usize = 2_000_000;

/// Whether some order of the operations, each taking effect between its start and its end, explains
/// all responses, beginning with a key that does not exist. Written values must be unique, except
/// for `None` (deleted).
///
/// # Errors
/// [`StepLimitExceeded`] if the search would take too long.
pub fn is_linearizable(calls: &[Call]) -> Result<bool, StepLimitExceeded> {
    let observed: BTreeSet<Value> = calls.iter().filter_map(Call::observed_value).collect();
    let has_inexact_reads =
        calls.iter().any(|call| matches!(call.register_op, RegisterOp::ReadOtherThan(_)));
    let mut calls: Vec<Call> = calls
        .iter()
        .filter(|call| {
            // A write without a response need not have taken effect, and is left out if no
            // operation has found its value. It stays if there are `ReadOtherThan` responses,
            // because they do not tell what they found.
            let (RegisterOp::Write(written) | RegisterOp::Swap(_, written, None)) =
                call.register_op
            else {
                return true;
            };
            !call.is_pending()
                || has_inexact_reads
                || written.is_none()
                || observed.contains(&written)
        })
        .copied()
        .collect();
    calls.sort_by_key(|call| (call.start, call.end));
    Search { calls: &calls, visited: BTreeSet::new(), steps: 0 }.run()
}

/// The shortest prefix of a history that is not linearizable: the operations that had ended by
/// then, and those that were still in flight.
#[must_use]
pub fn shortest_failing_prefix(calls: &[Call]) -> Vec<Call> {
    let mut ends: Vec<u64> = calls.iter().map(|call| call.end).collect();
    ends.sort_unstable();
    for end in ends {
        let prefix = calls.iter().filter(|call| call.start <= end);
        let prefix = prefix.map(|call| Call {
            end: if call.end <= end { call.end } else { NO_RESPONSE },
            register_op: match call.register_op {
                RegisterOp::Swap(old, new, _) if call.end > end => RegisterOp::Swap(old, new, None),
                register_op => register_op,
            },
            ..*call
        });
        // A read that has not ended says nothing.
        let prefix = prefix
            .filter(|call| !(call.is_pending() && matches!(call.register_op, RegisterOp::Read(_))));
        let mut prefix: Vec<Call> = prefix.collect();
        prefix.sort_by_key(|call| (call.end, call.start));
        if is_linearizable(&prefix) == Ok(false) {
            return prefix;
        }
    }
    calls.to_vec()
}

/// The linearized operations, as `Linearized::key` gives them, and the register's value after them.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct SearchState {
    first_pending: usize,
    words: Vec<u64>,
    value: Value,
}

struct Search<'a> {
    calls: &'a [Call],
    visited: BTreeSet<SearchState>,
    steps: usize,
}

/// The set of operations that have taken effect, as bits.
struct Linearized {
    bitset: Vec<u64>,
    /// All operations before this one are done.
    first_pending: usize,
    /// The highest operation that was ever in the set.
    max_index: usize,
    /// Operations with a response that are not done.
    remaining: usize,
}

impl Linearized {
    fn new(calls: &[Call]) -> Self {
        let remaining = calls.iter().filter(|call| !call.is_pending()).count();
        Self { bitset: vec![0; calls.len() / 64 + 1], first_pending: 0, max_index: 0, remaining }
    }

    fn contains(&self, index: usize) -> bool {
        self.bitset[index / 64] >> (index % 64) & 1 == 1
    }

    fn add(&mut self, index: usize, call: &Call) {
        self.bitset[index / 64] |= 1 << (index % 64);
        self.remaining -= usize::from(!call.is_pending());
        self.max_index = self.max_index.max(index);
        while self.contains(self.first_pending) {
            self.first_pending += 1;
        }
    }

    fn remove(&mut self, index: usize, call: &Call) {
        self.bitset[index / 64] &= !(1 << (index % 64));
        self.remaining += usize::from(!call.is_pending());
        self.first_pending = self.first_pending.min(index);
    }

    /// A canonical form of the set: the first operation that is not done, and the bits from its
    /// word on.
    fn key(&self) -> (usize, Vec<u64>) {
        let first = self.first_pending / 64;
        let mut words = self.bitset.get(first..=self.max_index / 64).unwrap_or_default().to_vec();
        while words.last() == Some(&0) {
            words.pop();
        }
        (self.first_pending, words)
    }
}

impl Search<'_> {
    fn run(&mut self) -> Result<bool, StepLimitExceeded> {
        let mut linearized = Linearized::new(self.calls);
        let mut value: Value = None;
        // The operation taken at each level of the search, and the value before it.
        let mut stack: Vec<(usize, Value)> = Vec::new();
        let mut from = 0;
        loop {
            if linearized.remaining == 0 {
                return Ok(true);
            }
            self.steps += 1;
            if self.steps > STEPS_MAX {
                return Err(StepLimitExceeded);
            }
            match self.next(&mut linearized, value, from) {
                Some((call, after)) => {
                    stack.push((call, value));
                    value = after;
                    from = 0;
                }
                None => {
                    let Some((call, before)) = stack.pop() else { return Ok(false) };
                    linearized.remove(call, &self.calls[call]);
                    value = before;
                    from = call + 1;
                }
            }
        }
    }

    /// Takes the next operation, from number `from` on, that fits and leads to a state not yet
    /// visited.
    fn next(
        &mut self,
        linearized: &mut Linearized,
        value: Value,
        from: usize,
    ) -> Option<(usize, Value)> {
        let mut first_end = u64::MAX;
        for (index, call) in self.calls.iter().enumerate().skip(linearized.first_pending) {
            if call.start > first_end {
                break;
            }
            if linearized.contains(index) {
                continue;
            }
            if index >= from
                && let Some(after) = call.apply(value)
            {
                linearized.add(index, call);
                let (first_pending, words) = linearized.key();
                if self.visited.insert(SearchState { first_pending, words, value: after }) {
                    return Some((index, after));
                }
                linearized.remove(index, call);
            }
            first_end = first_end.min(call.end);
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses one operation per line, as `start end op`: `w3` wrote 3, `r3` read 3, `c3>4`
    /// swapped 3 for 4, `c3!5` found 5 instead of 3, `c3?4` is a swap of unknown outcome, `d3`
    /// found a value other than 3. The value `-` means that the key does not exist, the end `-`
    /// that there is no response.
    fn history(text: &str) -> Vec<Call> {
        let value = |text: &str| text.parse().ok();
        let call = |line: &str| {
            let tokens: Vec<&str> = line.split_whitespace().collect();
            let (kind, rest) = tokens[2].split_at(1);
            let register_op = match kind {
                "w" => RegisterOp::Write(value(rest)),
                "r" => RegisterOp::Read(value(rest)),
                "d" => RegisterOp::ReadOtherThan(value(rest)),
                _ => {
                    let at = rest.find(['>', '!', '?']).expect("a swap says how it went");
                    let old = value(&rest[..at]);
                    let new = value(&rest[at + 1..]);
                    match &rest[at..=at] {
                        ">" => RegisterOp::Swap(old, new, Some(Ok(()))),
                        "!" => RegisterOp::Swap(old, None, Some(Err(new))),
                        _ => RegisterOp::Swap(old, new, None),
                    }
                }
            };
            let end = tokens[1].parse().unwrap_or(u64::MAX);
            Call { start: tokens[0].parse().expect("a time"), end, register_op }
        };
        text.lines().map(str::trim).filter(|line| !line.is_empty()).map(call).collect()
    }

    fn check(text: &str) -> bool {
        is_linearizable(&history(text)).expect("small")
    }

    #[test]
    fn linearizable_histories_are_accepted() {
        for good in [
            "",
            "0 1 r-",
            "0 1 w1\n2 3 r1",
            // A read may come before or after a concurrent write.
            "0 5 w1\n1 2 r-\n3 4 r1",
            "0 10 w1\n0 10 w2\n11 12 r1",
            "0 10 w1\n0 10 w2\n11 12 r2",
            // A write without a response takes effect late, or never.
            "0 - w1\n1 2 r-\n5 6 r1",
            "0 - w1\n1 2 r-\n5 6 r-",
            "0 1 w1\n2 3 c1>2\n4 5 c1!2\n6 7 r2",
            "0 1 w1\n2 - c1?2\n3 4 r1\n5 6 r2",
            "0 1 w1\n2 3 w-\n4 5 r-\n6 7 c->3\n8 9 r3",
            "0 1 w1\n2 9 w2\n3 4 r1\n5 6 r2\n7 8 r2",
            "0 1 w1\n2 5 w2\n3 4 d1\n6 7 d1",
            // Only the response "a value other than 1" shows that the write took effect.
            "0 1 w1\n2 - w2\n3 4 d1",
            // Only a swap without a response shows that the write took effect.
            "0 1 w1\n2 - w2\n3 - c2?3\n5 6 r3",
        ] {
            assert!(check(good), "{good}");
        }
    }

    #[test]
    fn non_linearizable_histories_are_rejected() {
        for bad in [
            "0 1 r1",
            // A stale read.
            "0 1 w1\n2 3 w2\n4 5 r1",
            // A lost write.
            "0 1 w1\n2 3 r-",
            // The value goes back to an earlier one.
            "0 9 w1\n1 2 r1\n3 4 r-",
            "0 1 w1\n2 9 w2\n3 4 r2\n5 6 r1",
            // Two swaps of the same value succeed.
            "0 1 w1\n2 5 c1>2\n2 5 c1>3\n6 7 r3",
            "0 1 w1\n2 3 c1!1",
            "0 1 w1\n2 3 d1",
            "0 1 w1\n2 9 w2\n3 4 d1\n5 6 r1",
            "0 1 w1\n2 3 c2>3",
            // A write can't take effect before it started.
            "0 1 r1\n2 - w1",
            // Nor can it take effect again after it was overwritten.
            "0 - w1\n1 2 r1\n3 4 w2\n5 6 r2\n7 8 r1",
            "0 1 w1\n2 3 w-\n4 5 r1",
        ] {
            assert!(!check(bad), "{bad}");
        }
    }

    #[test]
    fn many_operations_without_a_response_stay_tractable() {
        let mut text = String::new();
        for index in 0..200 {
            text.push_str(&format!("{index} - w{index}\n"));
        }
        assert!(check(&format!("{text}300 301 r7\n302 303 r9")));
        assert!(!check(&format!("{text}300 301 r7\n302 303 r9\n304 305 r7")));
    }
}
