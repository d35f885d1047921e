//! The command `scale`.

use cobra::Command;

use crate::session::Action;

pub(crate) const COMMAND: Command<Action> = Command::<Action>::new("scale", "", |_| Ok(())).extra();
