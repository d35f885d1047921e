//! Chooses which of a peer's URLs is used.

use parking_lot::Mutex;

/// The URL of a peer.
pub use cluster::Url as PeerUrl;

/// The URLs of one peer. One is used until it fails, then the next.
#[derive(Debug)]
pub(crate) struct UrlPicker(Mutex<UrlPickerState>);

#[derive(Debug)]
struct UrlPickerState {
    urls: Vec<PeerUrl>,
    index: usize,
}

impl UrlPicker {
    /// `urls` must not be empty.
    pub(crate) fn new(urls: Vec<PeerUrl>) -> Self {
        assert!(!urls.is_empty(), "a peer without URLs");
        Self(Mutex::new(UrlPickerState { urls, index: 0 }))
    }

    pub(crate) fn pick(&self) -> PeerUrl {
        let state = self.0.lock();
        state.urls[state.index].clone()
    }

    /// Switches to the next URL, if `url` is still the one in use.
    pub(crate) fn unreachable(&self, url: &PeerUrl) {
        let mut state = self.0.lock();
        if state.urls[state.index] == *url {
            state.index = (state.index + 1) % state.urls.len();
        }
    }

    pub(crate) fn update(&self, urls: Vec<PeerUrl>) {
        assert!(!urls.is_empty(), "a peer without URLs");
        *self.0.lock() = UrlPickerState { urls, index: 0 };
    }

    pub(crate) fn all(&self) -> Vec<PeerUrl> {
        self.0.lock().urls.clone()
    }
}
