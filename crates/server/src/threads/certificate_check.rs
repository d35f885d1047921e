//! The thread that warns daily about certificates that expire soon, and renews self-signed ones.

use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::JoinHandle;

use metrics::{ExpiryCollector, Metrics};
use tls::InUse;

use crate::LaunchError;
use crate::shared::spawn::{join, start_thread};

/// The running thread.
#[derive(Debug)]
pub(crate) struct CertificateCheck {
    stop: Sender<()>,
    thread: JoinHandle<()>,
}

impl CertificateCheck {
    /// Registers the expiry metric and starts the thread; `None` if the member has no certificates.
    pub(crate) fn start(
        certificates: InUse,
        metrics: &Metrics,
    ) -> Result<Option<Self>, LaunchError> {
        if certificates.expiries().is_empty() {
            return Ok(None);
        }
        metrics.show(vec![Box::new(ExpiryCollector::new(certificates.clone()))]);
        let (stop, stopped) = mpsc::channel();
        let thread = start_thread("certificates", move || {
            while stopped.recv_timeout(InUse::CHECK_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                certificates.check();
            }
        })?;
        Ok(Some(Self { stop, thread }))
    }

    pub(crate) fn stop(self) {
        drop(self.stop);
        join(self.thread);
    }
}
