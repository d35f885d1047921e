//! What the command-line tools share on every system: arguments, output, exit codes, Ctrl-C, and a
//! prompt for passwords.
//!
//! [`output`] writes, [`prompt`] and [`words`] read, [`encoding`] decodes text files, [`events`]
//! receives what libraries log, and [`exit_code`] has the codes of etcd's tools. All calls block
//! their thread, except for those of [`stop`] and of the progress [`bar`].

pub mod bar;
pub mod encoding;
pub mod events;
pub mod exit_code;
pub mod output;
pub mod prompt;
pub mod stop;
pub mod version;
pub mod words;
