//! The signals that end a shadow early.

use std::io;

use stdio::stop::Stop;

/// Catches Ctrl-C, SIGTERM, and the loss of the terminal.
pub(super) struct Interrupts {
    stop: Stop,
    /// `None` without a terminal, so that a shadow under `nohup` goes on.
    #[cfg(unix)]
    hangup: Option<tokio::signal::unix::Signal>,
}

impl Interrupts {
    pub(super) fn catch() -> io::Result<Self> {
        #[cfg(unix)]
        let hangup = {
            use std::io::IsTerminal as _;

            use tokio::signal::unix::{SignalKind, signal};
            let has_terminal = io::stdin().is_terminal() || io::stderr().is_terminal();
            if has_terminal { Some(signal(SignalKind::hangup())?) } else { None }
        };
        Ok(Self {
            stop: Stop::new()?,
            #[cfg(unix)]
            hangup,
        })
    }

    /// Waits for a signal. One that came before the call counts too.
    pub(super) async fn wait(&mut self) {
        #[cfg(unix)]
        if let Some(hangup) = &mut self.hangup {
            return tokio::select! {
                () = self.stop.wait() => {}
                _ = hangup.recv() => {}
            };
        }
        self.stop.wait().await;
    }
}
