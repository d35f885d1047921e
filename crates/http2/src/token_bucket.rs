/// A token bucket for flood protection: each unwanted frame takes a token; time and useful frames
/// refill it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TokenBucket {
    /// In thousandths of a token, so that refills at a slow rate add up.
    millitokens: u64,
    burst_millitokens: u64,
    millitokens_per_ms: u64,
}

/// The bucket has too few tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Exhausted;

impl TokenBucket {
    pub(crate) fn new(burst: u32, per_second: u32) -> Self {
        let burst = u64::from(burst) * 1000;
        Self {
            millitokens: burst,
            burst_millitokens: burst,
            millitokens_per_ms: u64::from(per_second),
        }
    }

    pub(crate) fn take(&mut self, count: u32) -> Result<(), Exhausted> {
        self.millitokens =
            self.millitokens.checked_sub(u64::from(count) * 1000).ok_or(Exhausted)?;
        Ok(())
    }

    pub(crate) fn refund(&mut self, count: u32) {
        self.millitokens = (self.millitokens + u64::from(count) * 1000).min(self.burst_millitokens);
    }

    pub(crate) fn refill(&mut self, elapsed_ms: u64) {
        self.millitokens = self
            .millitokens
            .saturating_add(elapsed_ms.saturating_mul(self.millitokens_per_ms))
            .min(self.burst_millitokens);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_and_then_the_rate() {
        let mut token_bucket = TokenBucket::new(2, 10);
        assert_eq!(
            [token_bucket.take(1), token_bucket.take(1), token_bucket.take(1)],
            [Ok(()), Ok(()), Err(Exhausted)]
        );
        token_bucket.refill(99);
        assert_eq!(token_bucket.take(1), Err(Exhausted));
        token_bucket.refill(1);
        assert_eq!([token_bucket.take(1), token_bucket.take(1)], [Ok(()), Err(Exhausted)]);
        token_bucket.refill(u64::MAX);
        assert_eq!(token_bucket.take(2), Ok(()));
        token_bucket.refund(9);
        assert_eq!(token_bucket.take(3), Err(Exhausted), "never more than the burst");
    }
}
