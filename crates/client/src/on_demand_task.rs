//! Background tasks that are started when they are needed.

use std::sync::{Mutex, PoisonError};

use tokio::sync::mpsc;

/// The command channel of a background task. Behind a lock, since handles are used on any thread.
#[derive(Debug)]
pub(crate) struct OnDemandTask<Command>(Mutex<Option<mpsc::UnboundedSender<Command>>>);

impl<Command> Default for OnDemandTask<Command> {
    fn default() -> Self {
        Self(Mutex::new(None))
    }
}

impl<Command: Send + 'static> OnDemandTask<Command> {
    /// Returns the channel to the task. Starts the task with `run` if it has not been started yet,
    /// or has ended.
    pub(crate) fn commands<Task>(
        &self,
        run: impl FnOnce(mpsc::UnboundedReceiver<Command>) -> Task,
    ) -> mpsc::UnboundedSender<Command>
    where
        Task: Future<Output = ()> + Send + 'static,
    {
        let mut commands = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match &*commands {
            Some(commands) if !commands.is_closed() => commands.clone(),
            _ => {
                let (sender, receiver) = mpsc::unbounded_channel();
                tokio::spawn(run(receiver));
                *commands = Some(sender.clone());
                sender
            }
        }
    }
}
