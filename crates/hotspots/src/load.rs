//! What requests cost.

use std::ops::AddAssign;

/// The total cost of a set of requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Load {
    /// The number of requests.
    pub requests: u64,
    /// The size of the requests and their responses.
    pub bytes: u64,
    /// Their total latency, in nanoseconds.
    pub nanos: u64,
}

/// The part of a [`Load`] by which names are ranked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Measure {
    /// [`Load::requests`].
    Requests,
    /// [`Load::bytes`].
    Bytes,
    /// [`Load::nanos`].
    Time,
}

impl Load {
    /// The load that a sampled request stands for.
    #[must_use]
    pub fn of_sample(bytes: u64, nanos: u64, weight: u64) -> Self {
        let bytes = bytes.saturating_mul(weight);
        let nanos = nanos.saturating_mul(weight);
        Self { requests: weight, bytes, nanos }
    }

    pub(crate) fn by(&self, measure: Measure) -> u64 {
        match measure {
            Measure::Requests => self.requests,
            Measure::Bytes => self.bytes,
            Measure::Time => self.nanos,
        }
    }
}

impl AddAssign for Load {
    fn add_assign(&mut self, other: Self) {
        self.requests = self.requests.saturating_add(other.requests);
        self.bytes = self.bytes.saturating_add(other.bytes);
        self.nanos = self.nanos.saturating_add(other.nanos);
    }
}
