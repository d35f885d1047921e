//! The part `doctor`.

use harness::Outcome;

use crate::Setup;

pub(crate) fn run(_: &Setup<'_>, _: &mut Outcome) -> Result<(), String> {
    Ok(())
}
