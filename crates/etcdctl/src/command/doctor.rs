//! The command `doctor`.

use cobra::Command;

use crate::session::Action;

pub(crate) const COMMAND: Command<Action> =
    Command::<Action>::new("doctor", "", |_| Ok(())).extra();
