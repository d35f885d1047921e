//! The five output formats. A printer converts a response to bytes, and does not write them itself.

mod fields;
mod json;
mod protobuf;
mod simple;
mod table;

#[cfg(test)]
mod tests;

pub(crate) use simple::range_text;

use crate::command_output::CommandOutput;
use crate::exit::{BAD_FEATURE, Exit};

/// An output format, named as in `--write-out`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    Simple,
    Fields,
    Json,
    Protobuf,
    Table,
}

/// The output settings.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Printer {
    pub(crate) format: Format,
    /// Print keys and values as hexadecimal escapes in the simple format, and IDs as hexadecimal
    /// numbers in other formats.
    pub(crate) hex: bool,
    /// Omit the keys in the simple format.
    pub(crate) values_only: bool,
}

impl Printer {
    /// Makes a printer for the format with this name.
    ///
    /// # Errors
    /// If there is no such format.
    pub(crate) fn new(format: &str, hex: bool) -> Result<Self, Exit> {
        let format = match format {
            "simple" => Format::Simple,
            "fields" => Format::Fields,
            "json" => Format::Json,
            "protobuf" => Format::Protobuf,
            "table" => Format::Table,
            _ => return Err(Exit::new(BAD_FEATURE, "unsupported output format")),
        };
        Ok(Self { format, hex, values_only: false })
    }

    /// Formats the response.
    ///
    /// # Errors
    /// If the format does not support this response.
    pub(crate) fn print(&self, output: &CommandOutput<'_>) -> Result<Vec<u8>, Exit> {
        let unsupported = |format: &str| {
            Exit::new(BAD_FEATURE, format!("{format} not supported as output format"))
        };
        match self.format {
            Format::Simple => Ok(simple::print(*self, output)),
            Format::Fields => fields::print(self.hex, output).ok_or_else(|| unsupported("fields")),
            Format::Json => Ok(json::print(self.hex, output)),
            Format::Protobuf => match protobuf::print(output) {
                Ok(bytes) => Ok(bytes),
                Err(protobuf::Unsupported::Format) => Err(unsupported("protobuf")),
                Err(protobuf::Unsupported::Message(reason)) => Err(Exit::new(BAD_FEATURE, reason)),
            },
            Format::Table => table::print(output).ok_or_else(|| unsupported("table")),
        }
    }
}
