//! The places to which log lines are written.

use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::path::Path;

use super::rotate::RotatedFile;
use super::{Journal, Output};

/// A formatted line, and those parts of it that the journal keeps as fields.
pub(super) struct Line<'a> {
    pub(super) text: &'a str,
    pub(super) level: &'a str,
    pub(super) caller: &'a str,
}

/// An open [`Output`], or the journal.
pub(super) enum Sink {
    Stderr,
    Stdout,
    File(File),
    RotatedFile(RotatedFile),
    Journal(Journal),
}

impl Sink {
    pub(super) fn open(output: &Output) -> io::Result<Self> {
        let cannot_open = |path: &Path, err: io::Error| {
            io::Error::new(err.kind(), format!("{}: {err}", path.display()))
        };
        match output {
            Output::Stderr => Ok(Self::Stderr),
            Output::Stdout => Ok(Self::Stdout),
            Output::File(path) => {
                let file = OpenOptions::new().create(true).append(true).open(path);
                file.map(Self::File).map_err(|err| cannot_open(path, err))
            }
            Output::RotatedFile(path, rotation) => {
                let file = RotatedFile::open(path, rotation);
                file.map(Self::RotatedFile).map_err(|err| cannot_open(path, err))
            }
        }
    }

    pub(super) fn write(&mut self, line: &Line<'_>) -> io::Result<()> {
        let text = line.text.as_bytes();
        match self {
            Self::Stderr => io::stderr().lock().write_all(text),
            Self::Stdout => io::stdout().lock().write_all(text),
            Self::File(file) => file.write_all(text),
            Self::RotatedFile(file) => file.write(text),
            Self::Journal(journal) => journal.write(line).or_else(|_| Self::Stderr.write(line)),
        }
    }
}
