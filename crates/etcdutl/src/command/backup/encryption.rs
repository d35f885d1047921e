//! Reads the flags for a store's encryption keys.

use backup::Encryption;
use cobra::Input;

use super::invalid;
use crate::failure::Result;

/// Only the backup process (`is_writer`) has flags for public keys.
pub(super) fn from_flags(input: &Input, is_writer: bool) -> Result<Encryption> {
    let mut encryption = Encryption::default();
    for_each(input, "identity", |path| encryption.add_identity_file(path.as_ref()))?;
    if is_writer {
        for_each(input, "recipient", |key| encryption.add_recipient(key))?;
        for_each(input, "recipients-file", |path| encryption.add_recipients_file(path.as_ref()))?;
    }
    Ok(encryption)
}

fn for_each(input: &Input, flag: &str, mut add: impl FnMut(&str) -> backup::Result) -> Result {
    let values = input.list(flag);
    // An unset shell variable must not silently disable encryption.
    if input.changed(flag) && values.is_empty() {
        return Err(invalid(flag, "it is empty"));
    }
    values.iter().try_for_each(|value| add(value).map_err(|error| invalid(flag, error)))
}
