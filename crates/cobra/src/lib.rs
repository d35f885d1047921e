//! A command-line parser that behaves like two Go libraries: cobra, which etcd's tools use, and
//! flag, which its server uses.
//!
//! Commands and flags are constants: [`Program`], [`Command`] and [`Flag`]. [`Program::interpret`]
//! takes text and returns an [`Outcome`], which is text to print or an action. The crate itself
//! prints nothing, runs nothing and reads no environment variables. `cargo xtask conformance ctl`
//! compares the tools with etcd's.
//!
//! Commands and flags are data. The parser, the help, the exact error messages, the completion
//! candidates (`__complete`, the protocol of cobra's scripts) and the scripts for four shells are
//! all derived from them. A general command-line parser would need as much code to behave like
//! cobra: commands can be abbreviated as long as they are unique, flags can come before, between
//! and after the commands, and the usage goes to standard error after an error, but to standard
//! output on request.
//!
//! Values are read with the crate `gotext`, which is re-exported as [`go`]; [`goflag`] parses
//! command lines like Go's `flag`.
//!
//! Not included: features that etcd's tools do not use, such as hooks and aliases.

mod command;
mod complete;
mod find;
mod flag;
pub mod goflag;
mod interpret;
mod script;
mod spelling;
mod usage;

pub use command::{Arguments, Command, Outcome, Program, Text};
pub use gotext as go;

pub use flag::{Flag, FlagError, Input, Kind, Value};
pub use script::{Shell, script};
pub use spelling::{closest, closest_within};
pub use usage::flag_usages;

#[cfg(test)]
mod tests;
