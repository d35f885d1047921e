//! The position in a trace, and its form in metadata (W3C Trace Context).

use std::hash::{BuildHasher as _, RandomState};

/// The longest `tracestate` that is kept. The standard asks for at least this much.
const STATE_BYTES_MAX: usize = 512;

/// What a span inherits from its parent.
#[derive(Clone, Debug)]
pub(crate) struct Context {
    pub(super) trace_id: u128,
    /// `None` before the first span of a trace.
    pub(super) span_id: Option<u64>,
    pub(super) is_sampled: bool,
    pub(super) state: String,
}

impl Context {
    /// Starts a new trace. As in OpenTelemetry's libraries, the lower half of its ID decides
    /// whether it is sampled.
    pub(super) fn root(samples_per_million: u32) -> Self {
        let [high, low] = [random_id(), random_id()].map(u128::from);
        let is_sampled = (low * 1_000_000) >> 64 < u128::from(samples_per_million);
        Self { trace_id: high << 64 | low, span_id: None, is_sampled, state: String::new() }
    }

    /// Reads the metadata of a call; `None` if it has no valid `traceparent`.
    pub(crate) fn from_metadata<'a>(field: impl Fn(&str) -> Option<&'a [u8]>) -> Option<Self> {
        let text = |name| str::from_utf8(field(name)?).ok();
        let mut parts = text("traceparent")?.split('-');
        let mut next = |digits| parse_hex(parts.next()?, digits);
        let version = next(2)?;
        let trace_id = next(32)?;
        let span_id = next(16)?;
        let flags = next(2)?;
        // Later versions may add parts.
        let is_supported_version = version != 0xff && (version > 0 || parts.next().is_none());
        let state = text("tracestate").filter(|state| state.len() <= STATE_BYTES_MAX);
        if !is_supported_version || trace_id == 0 || span_id == 0 {
            return None;
        }
        Some(Self {
            trace_id,
            span_id: u64::try_from(span_id).ok(),
            is_sampled: flags & 1 == 1,
            state: state.unwrap_or_default().to_owned(),
        })
    }
}

fn parse_hex(text: &str, digits: usize) -> Option<u128> {
    let is_lower_hex = text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    if !is_lower_hex || text.len() != digits {
        return None;
    }
    u128::from_str_radix(text, 16).ok()
}

/// A random number that is not 0. Each `RandomState` has other keys, and needs no system call.
pub(super) fn random_id() -> u64 {
    RandomState::new().hash_one(()).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_valid_traceparent_is_a_parent() {
        let ids = format!("{:032x}-{:016x}", 0xa, 0xb);
        for (text, is_sampled) in [
            (format!("00-{ids}-01"), Some(true)),
            (format!("00-{ids}-02"), Some(false)),
            (format!("01-{ids}-01-more"), Some(true)),
            (format!("00-{ids}-01-more"), None),
            (format!("ff-{ids}-01"), None),
            (format!("00-{ids}-+1"), None),
            (format!("00-{ids}"), None),
            (format!("00-{}-01", ids.to_uppercase()), None),
            (format!("00-{}-01", ids.replace('a', "0")), None),
            (format!("00-{}-01", ids.replace('b', "0")), None),
        ] {
            let parent = Context::from_metadata(|_| Some(text.as_bytes()));
            assert_eq!(parent.map(|parent| parent.is_sampled), is_sampled, "{text}");
        }
    }

    #[test]
    fn new_traces_are_sampled_at_the_rate() {
        let sampled = |rate| (0..10_000).filter(|_| Context::root(rate).is_sampled).count();
        assert_eq!([0, 1_000_000].map(sampled), [0, 10_000]);
        // More than eleven standard deviations on either side.
        assert!((2000..3000).contains(&sampled(250_000)));
    }
}
