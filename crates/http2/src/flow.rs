//! Flow-control windows (RFC 9113 5.2, 6.9), for either side.

/// The largest window that the protocol allows.
pub(crate) const WINDOW_MAX: u32 = (1 << 31) - 1;

/// The initial window of streams and connections, until SETTINGS change it.
pub(crate) const WINDOW_DEFAULT: u32 = 65_535;

/// A window grew above [`WINDOW_MAX`], or more was sent than it allowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FlowError;

/// The bytes that one side may still send. Negative if SETTINGS reduced the window after more was
/// sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Window(i64);

impl Window {
    pub(crate) fn new(size: u32) -> Self {
        Self(i64::from(size))
    }

    /// Bytes that may be sent now.
    pub(crate) fn available(self) -> usize {
        self.0.max(0) as usize
    }

    /// Uses up `bytes`. If the window has less, this is an error and changes nothing.
    pub(crate) fn consume(&mut self, bytes: usize) -> Result<(), FlowError> {
        if bytes > self.available() {
            return Err(FlowError);
        }
        self.0 -= bytes as i64;
        Ok(())
    }

    /// Applies a WINDOW_UPDATE, or a change of the initial window.
    pub(crate) fn adjust(&mut self, delta: i64) -> Result<(), FlowError> {
        let size = self.0.saturating_add(delta);
        if size > i64::from(WINDOW_MAX) {
            return Err(FlowError);
        }
        self.0 = size;
        Ok(())
    }
}

/// A receive window: what the peer may still send, and what is released but not announced yet.
/// Small amounts are coalesced into one WINDOW_UPDATE.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RecvWindow {
    window: Window,
    unannounced_bytes: u32,
    /// How much the window was widened beyond the configured size.
    extra_bytes: u32,
}

impl RecvWindow {
    pub(crate) fn new(size: u32) -> Self {
        Self { window: Window::new(size), unannounced_bytes: 0, extra_bytes: 0 }
    }

    /// Charges `bytes` that the peer sent.
    pub(crate) fn consume(&mut self, bytes: usize) -> Result<(), FlowError> {
        self.window.consume(bytes)
    }

    /// Applies a change of the initial window, once the peer has acknowledged the SETTINGS. This
    /// side's own sizes cannot overflow.
    pub(crate) fn adjust(&mut self, delta: i64) {
        let _ = self.window.adjust(delta);
    }

    /// Makes the window `extra_bytes` bytes larger than its configured size. Returns the
    /// WINDOW_UPDATE to send, unless it is as wide already.
    pub(crate) fn widen(&mut self, extra_bytes: u32) -> Option<u32> {
        if extra_bytes <= self.extra_bytes {
            return None;
        }
        let update = extra_bytes - self.extra_bytes;
        self.window.adjust(i64::from(update)).ok()?;
        self.extra_bytes = extra_bytes;
        Some(update)
    }

    /// Releases `bytes`. Returns the WINDOW_UPDATE to send, once half of `size` is released.
    pub(crate) fn release(&mut self, bytes: u32, size: u32) -> Option<u32> {
        self.unannounced_bytes = self.unannounced_bytes.saturating_add(bytes);
        if self.unannounced_bytes == 0 || self.unannounced_bytes < size / 2 {
            return None;
        }
        let update = std::mem::take(&mut self.unannounced_bytes);
        let adjusted = self.window.adjust(i64::from(update));
        // Until the peer acknowledges a smaller window, it may use the default one.
        let is_within_limit =
            self.window.available() <= (size.max(WINDOW_DEFAULT) + self.extra_bytes) as usize;
        assert!(
            adjusted.is_ok() && is_within_limit,
            "only what the peer has sent is returned to it"
        );
        Some(update)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_may_go_negative_but_not_be_overdrawn() {
        let mut window = Window::new(10);
        assert_eq!(window.consume(11), Err(FlowError));
        assert_eq!(window.consume(10), Ok(()));
        assert_eq!(window.adjust(-5), Ok(()));
        assert_eq!(window.available(), 0);
        assert_eq!(window.consume(0), Ok(()), "an empty frame needs no window");
        assert_eq!(window.adjust(6), Ok(()));
        assert_eq!(window.available(), 1);
    }

    #[test]
    fn a_window_may_not_exceed_two_to_the_31_minus_1() {
        let mut window = Window::new(WINDOW_MAX);
        assert_eq!(window.adjust(1), Err(FlowError));
        assert_eq!(window.available(), WINDOW_MAX as usize);
    }

    #[test]
    fn window_updates_are_sent_at_half_the_window() {
        let mut recv_window = RecvWindow::new(100);
        assert_eq!(recv_window.consume(60), Ok(()));
        assert_eq!(recv_window.release(40, 100), None);
        assert_eq!(recv_window.consume(41), Err(FlowError), "what is untold is not granted");
        assert_eq!(recv_window.release(10, 100), Some(50));
        assert_eq!(recv_window.consume(90), Ok(()));
    }
}
