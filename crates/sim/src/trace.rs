//! A checksum of everything that happens in a run, which must be the same whenever the seed is run.

// The event types that [`Trace::add`] gets as the first number.
pub(crate) const STAGE: u64 = 1;
pub(crate) const SEND: u64 = 2;
pub(crate) const DELIVER: u64 = 3;
pub(crate) const BOOT: u64 = 4;
pub(crate) const REQUEST: u64 = 5;
pub(crate) const FAULT: u64 = 6;

/// The checksum of a run and, if requested, a readable trace.
#[derive(Debug, Default)]
pub struct Trace {
    hash: u64,
    steps: u64,
    log_lines: Option<Vec<String>>,
}

impl Trace {
    /// A trace that keeps readable lines only with `keeps_log`.
    #[must_use]
    pub fn new(keeps_log: bool) -> Self {
        Self { log_lines: keeps_log.then(Vec::new), ..Self::default() }
    }

    /// Adds an event to the checksum.
    pub fn add(&mut self, at: u64, fields: &[u64]) {
        self.steps += 1;
        self.mix(at);
        fields.iter().for_each(|number| self.mix(*number));
    }

    fn mix(&mut self, number: u64) {
        // FNV-1a over words, with a rotation so that high bits count.
        self.hash = (self.hash ^ number).wrapping_mul(0x0100_0000_01b3).rotate_left(23);
    }

    /// Adds a line to the readable trace, if one is kept.
    pub fn log(&mut self, at: u64, format_line: impl FnOnce() -> String) {
        if let Some(lines) = &mut self.log_lines {
            let seconds = at / 1_000_000_000;
            let micros = at / 1000 % 1_000_000;
            lines.push(format!("{seconds:4}.{micros:06} {}", format_line()));
        }
    }

    /// The checksum.
    #[must_use]
    pub fn hash(&self) -> u64 {
        self.hash
    }

    /// The number of simulation steps.
    #[must_use]
    pub fn steps(&self) -> u64 {
        self.steps
    }

    /// The readable trace.
    #[must_use]
    pub fn log_lines(self) -> Vec<String> {
        self.log_lines.unwrap_or_default()
    }
}
