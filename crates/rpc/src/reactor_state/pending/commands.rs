//! Commands to the apply thread, which owns the state, questions to the leader, and the calls that wait for an answer.

use std::collections::VecDeque;
use std::sync::mpsc::TrySendError;

use api::Error;
use rustc_hash::FxHashMap;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::Failure;
use super::proposals::Attachment;
use crate::call::CallInfo;
use crate::{AskLeader, LeaderRequest, Link, Token};

/// Commands that may wait for room in the apply thread's queue before further ones are refused.
const COMMAND_BACKLOG_MAX: usize = 10_000;

/// A call that waits for an [`apply::Answer`] or a [`crate::LeaderAnswer`].
#[derive(Debug)]
pub(crate) struct PendingCommand {
    pub(crate) call: CallInfo,
    /// The lease to look up; 0 if the call is about something else.
    pub(crate) lease: i64,
    /// The position of a renewal in its stream; `None` if the call is about something else.
    pub(crate) renewal: Option<u64>,
    /// The revision of users and roles at which the user's permissions were checked, if the response shows keys.
    pub(crate) checked_at: Option<u64>,
    /// What the call needs with its proposal, if that is being prepared.
    pub(crate) attachment: Attachment,
}

impl PendingCommand {
    /// A call that needs nothing but the answer.
    pub(crate) fn of(call: &CallInfo) -> Self {
        let attachment = Attachment::None;
        Self { call: *call, lease: 0, renewal: None, checked_at: None, attachment }
    }
}

/// The commands and questions of a reactor, from their handlers until their answers.
#[derive(Debug)]
pub(crate) struct Commands {
    last_token: Token,
    /// The commands that the apply thread has not got yet, with their tokens.
    unsent: VecDeque<(u64, apply::Command)>,
    /// The waiting calls, by their tokens.
    waiting: FxHashMap<u64, PendingCommand>,
}

impl Commands {
    pub(super) fn new(reactor: u8) -> Self {
        Self {
            last_token: Token::start(reactor),
            unsent: VecDeque::new(),
            waiting: FxHashMap::default(),
        }
    }

    /// Sends a command to the apply thread at the end of the turn.
    pub(crate) fn add(
        &mut self,
        waiter: PendingCommand,
        command: apply::Command,
    ) -> Result<(), Error> {
        if self.unsent.len() >= COMMAND_BACKLOG_MAX {
            return Err(Error::TooManyRequests);
        }
        let token = self.last_token.advance();
        self.waiting.insert(token, waiter);
        self.unsent.push_back((token, command));
        Ok(())
    }

    /// Sends a question to the leader at once. `auth_token` is that of the user, if the leader checks that.
    pub(crate) fn ask_leader(
        &mut self,
        waiter: PendingCommand,
        request: LeaderRequest,
        auth_token: Option<auth::Token>,
        link: &Link,
        now: Instant,
    ) -> Result<(), Error> {
        let token = self.last_token.advance();
        let deadline = waiter.call.wait_deadline(&link.limits, now);
        let question = AskLeader { token, deadline, request, auth_token };
        link.leader.try_send(question).map_err(|err| match err {
            mpsc::error::TrySendError::Full(_) => Error::TooManyRequests,
            mpsc::error::TrySendError::Closed(_) => Error::Stopped,
        })?;
        self.waiting.insert(token, waiter);
        Ok(())
    }

    /// Has consensus sort leases by their expiry.
    pub(crate) fn sort_leases(
        &mut self,
        call: &CallInfo,
        ids: Vec<i64>,
        link: &Link,
    ) -> Result<(), Error> {
        let token = self.last_token.advance();
        let question = replica::LeaseQuestion::Sort(ids);
        link.tell_consensus(replica::Event::Lease { token, question })?;
        self.waiting.insert(token, PendingCommand::of(call));
        Ok(())
    }

    /// Removes and returns the call that waits for this answer.
    pub(crate) fn take(&mut self, token: u64) -> Option<PendingCommand> {
        self.waiting.remove(&token)
    }

    pub(super) fn has_unsent(&self) -> bool {
        !self.unsent.is_empty()
    }

    pub(super) fn is_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Sends commands to the apply thread. If its queue is full, the rest waits for the next turn.
    pub(super) fn hand_over(&mut self, link: &Link, failures: &mut Vec<Failure>) {
        while let Some((token, command)) = self.unsent.pop_front() {
            match link.apply.try_send(apply::Input::Command { token, command }) {
                Ok(()) => {}
                Err(TrySendError::Full(apply::Input::Command { token, command })) => {
                    self.unsent.push_front((token, command));
                    return;
                }
                Err(_) => {
                    if let Some(waiter) = self.waiting.remove(&token) {
                        failures.push(Failure::new(waiter.call.key, Error::Stopped, None));
                    }
                }
            }
        }
    }
}
