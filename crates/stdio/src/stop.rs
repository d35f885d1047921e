//! Waits until the user or the system asks the program to end.

use std::io;

#[cfg(unix)]
use tokio::signal::unix::{Signal, SignalKind, signal};
#[cfg(windows)]
use tokio::signal::windows::{self, CtrlBreak, CtrlC, CtrlClose, CtrlShutdown};

/// Catches Ctrl-C and SIGTERM. On Windows it catches Ctrl-C, Ctrl-Break, the closing of the console and a shutdown.
#[derive(Debug)]
pub struct Stop(
    #[cfg(unix)] (Signal, Signal),
    #[cfg(windows)] (CtrlC, CtrlBreak, CtrlClose, CtrlShutdown),
);

impl Stop {
    /// Begins to catch the requests. Must be called inside a runtime.
    pub fn new() -> io::Result<Self> {
        #[cfg(unix)]
        let requests = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
        #[cfg(windows)]
        let requests = (
            windows::ctrl_c()?,
            windows::ctrl_break()?,
            windows::ctrl_close()?,
            windows::ctrl_shutdown()?,
        );
        Ok(Self(requests))
    }

    /// Waits for the next request.
    pub async fn wait(&mut self) {
        let Self(requests) = self;
        #[cfg(unix)]
        tokio::select! {
            _ = requests.0.recv() => {}
            _ = requests.1.recv() => {}
        }
        #[cfg(windows)]
        tokio::select! {
            _ = requests.0.recv() => {}
            _ = requests.1.recv() => {}
            _ = requests.2.recv() => {}
            _ = requests.3.recv() => {}
        }
    }
}
