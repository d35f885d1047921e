//! The command `migrate`.

use cobra::Command;

use crate::session::Action;

pub(crate) const COMMAND: Command<Action> = Command::<Action>::new("migrate", "", |_| Ok(())).extra();
