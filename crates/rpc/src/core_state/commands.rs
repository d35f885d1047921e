//! Commands to the apply thread, which owns the state, and the calls that wait for an answer.

use std::sync::mpsc::TrySendError;

use api::{Error, Status};
use bytes::Bytes;

use super::CoreState;
use crate::call::{CallInfo, Next};
use crate::task::LeasedKeysSender;

/// Commands that may wait for room in the apply thread's queue before further ones are refused.
const COMMAND_BACKLOG_MAX: usize = 10_000;

/// A call that waits for an [`apply::Answer`] or a [`crate::LeaderAnswer`].
#[derive(Debug)]
pub(crate) struct PendingCommand {
    pub(crate) call: CallInfo,
    /// The lease to renew or to look up; 0 if the call is about something else.
    pub(crate) lease: i64,
    /// The revision of users and roles at which the user's permissions were checked, if the response shows keys.
    pub(crate) checked_at: Option<u64>,
}

impl CoreState {
    /// Sends a command to the apply thread, which owns the state.
    pub(crate) fn command(
        &mut self,
        call: &CallInfo,
        command: apply::Command,
        lease: i64,
    ) -> Result<Next, Status> {
        self.command_checked(call, command, lease, None)
    }

    /// As [`CoreState::command`]. `checked_at` is the revision of users and roles at which the user's permissions were
    /// checked.
    pub(crate) fn command_checked(
        &mut self,
        call: &CallInfo,
        command: apply::Command,
        lease: i64,
        checked_at: Option<u64>,
    ) -> Result<Next, Status> {
        if self.commands.len() >= COMMAND_BACKLOG_MAX {
            return Err(Error::TooManyRequests.into());
        }
        let token = self.next_token();
        self.pending_commands.insert(token, PendingCommand { call: *call, lease, checked_at });
        self.commands.push_back((token, command));
        Ok(Next::Wait)
    }

    /// Asks the apply thread for keys with a lease, on behalf of a page.
    pub(crate) fn ask_leased_keys(&mut self, after: Option<(i64, Bytes)>, page: LeasedKeysSender) {
        let token = self.next_token();
        self.pending_leased_keys.retain(|_, page| !page.is_closed());
        self.pending_leased_keys.insert(token, page);
        self.commands.push_back((token, apply::Command::LeasedKeys(after)));
    }

    /// Passes the answer on to the page, if that still waits.
    pub(crate) fn on_leased_keys(&mut self, token: u64, keys: Vec<(i64, Bytes)>) {
        if let Some(page) = self.pending_leased_keys.remove(&token) {
            let _ = page.send(keys);
        }
    }

    /// Removes and returns the call that waits for this answer.
    pub(crate) fn take_pending_command(&mut self, token: u64) -> Option<PendingCommand> {
        self.pending_commands.remove(&token)
    }

    /// Sends commands to the apply thread. If its queue is full, the rest waits for the next turn.
    pub(super) fn hand_over_commands(&mut self) {
        while let Some((token, command)) = self.commands.pop_front() {
            match self.link.apply.try_send(apply::Input::Command { token, command }) {
                Ok(()) => {}
                Err(TrySendError::Full(apply::Input::Command { token, command })) => {
                    self.commands.push_front((token, command));
                    return;
                }
                Err(_) => {
                    if let Some(command) = self.pending_commands.remove(&token) {
                        self.fail(command.call.key, Error::Stopped.into());
                    }
                }
            }
        }
    }
}
