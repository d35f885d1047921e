//! Values that compress about 2.5 times, as the objects of Kubernetes do, and that a reader can
//! check.

/// Values are cut from a text of this length, so making one costs only a copy.
const TEXT_BYTES: usize = 4 << 20;
/// The text alternates between random bytes and a repetition of bytes that lie at most
/// `WINDOW_BYTES` back.
const RANDOM_BYTES: usize = 24;
const REPEATED_BYTES: usize = 43;
const WINDOW_BYTES: usize = 300;

/// A source of values. Each begins with its stamp, a number from which the rest follows.
#[derive(Debug)]
pub struct Values {
    text: Vec<u8>,
}

impl Values {
    pub fn new(seed: u64) -> Self {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut text = vec![0; WINDOW_BYTES];
        random.fill(&mut text);
        while text.len() < TEXT_BYTES {
            let mut fresh = [0; RANDOM_BYTES];
            random.fill(&mut fresh);
            text.extend_from_slice(&fresh);
            let from = text.len() - random.usize(REPEATED_BYTES..WINDOW_BYTES);
            text.extend_from_within(from..from + REPEATED_BYTES);
        }
        Self { text }
    }

    /// A value of at least 8 bytes and at most 2 MB.
    pub fn make(&self, stamp: u64, bytes: usize) -> Vec<u8> {
        [&stamp.to_le_bytes(), self.rest(stamp, bytes)].concat()
    }

    /// The stamp of a value, if the value is whole and has the expected length.
    pub fn stamp_of(&self, value: &[u8], bytes: usize) -> Option<u64> {
        let (stamp, rest) = value.split_first_chunk()?;
        let stamp = u64::from_le_bytes(*stamp);
        (rest == self.rest(stamp, bytes)).then_some(stamp)
    }

    fn rest(&self, stamp: u64, bytes: usize) -> &[u8] {
        // Multiplying by a large odd number keeps the values of neighbouring stamps from
        // overlapping.
        let from = stamp.wrapping_mul(0x9e37_79b9_7f4a_7c15) % (TEXT_BYTES - bytes) as u64;
        &self.text[from as usize..][..bytes - size_of::<u64>()]
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;
    use std::time::Duration;

    use super::Values;

    #[test]
    fn a_pod_compresses_like_a_real_one() {
        let pod = Values::new(1).make(7, 10_000);
        let packed =
            harness::process::run(&mut Command::new("gzip"), &pod, Duration::from_secs(60));
        let ratio = pod.len() as f64 / packed.expect("gzip runs").stdout.len() as f64;
        assert!((2.4..2.8).contains(&ratio), "{ratio}");
    }

    #[test]
    fn a_changed_or_shortened_value_has_no_stamp() {
        let values = Values::new(1);
        let mut value = values.make(7, 500);
        assert_eq!(values.stamp_of(&value, 500), Some(7));
        assert_eq!(values.stamp_of(&value[..499], 500), None);
        value[250] ^= 1;
        assert_eq!(values.stamp_of(&value, 500), None);
    }
}
