//! The command `usage`.

use cobra::Command;

use crate::session::Action;

pub(crate) const COMMAND: Command<Action> = Command::<Action>::new("usage", "", |_| Ok(())).extra();
