//! Collects the help of the binaries. Man pages and completions are generated from it, so they list
//! every command and flag.

use crate::Result;
use crate::binaries::{BINARY_NAMES, Binaries};
use crate::command::TIMEOUT;

/// What one command prints for `--help`.
#[derive(Debug)]
pub(crate) struct Help {
    /// The whole command, like `etcdctl lease grant`.
    pub(crate) command: String,
    pub(crate) text: String,
}

impl Help {
    /// The names in cobra's lists of commands, and in usage lines like `etcd gateway`.
    pub(crate) fn subcommands(&self) -> Vec<&str> {
        let mut names = Vec::new();
        let mut heading = String::new();
        for line in self.text.lines().filter(|line| !line.is_empty()) {
            let Some(entry) = line.strip_prefix("  ") else {
                heading = line.trim_end_matches(':').to_lowercase();
                continue;
            };
            if heading.ends_with(" commands") {
                names.extend(entry.split(' ').next());
            } else if heading == "usage" && self.command == "etcd" {
                names.extend(entry.strip_prefix("etcd ").and_then(|rest| rest.split(' ').next()));
            }
        }
        names.retain(|name| name.starts_with(|c: char| c.is_ascii_lowercase()) && *name != "help");
        names.sort_unstable();
        names.dedup();
        names
    }

    /// The long flags, with their dashes.
    pub(crate) fn flags(&self) -> Vec<&str> {
        let is_name = |c: char| c.is_ascii_alphanumeric() || c == '-';
        let lines = self.text.lines().filter(|line| is_flag(line));
        lines
            .filter_map(|line| line.split(|c| !is_name(c)).find(|word| word.starts_with("--")))
            .collect()
    }
}

/// Whether a line of help introduces a flag.
pub(crate) fn is_flag(line: &str) -> bool {
    (line.starts_with("  -") && !line.starts_with("  - ")) || line.starts_with("      --")
}

/// The help of a binary, followed by that of all its commands.
#[derive(Debug)]
pub(crate) struct Manual {
    pub(crate) program: &'static str,
    pub(crate) commands: Vec<Help>,
    /// The completion scripts, by their paths below `/usr/share`.
    pub(crate) completions: Vec<(String, String)>,
}

impl Manual {
    pub(crate) fn read_all(binaries: &Binaries) -> Result<Vec<Self>> {
        let read = |program| {
            let commands = read_tree(binaries, program, &[], "")?;
            let completions = crate::completion::scripts(binaries, program, &commands)?;
            Ok(Self { program, commands, completions })
        };
        BINARY_NAMES.into_iter().map(read).collect()
    }

    pub(crate) fn markdown(&self) -> String {
        let section =
            |help: &Help| format!("\n## {}\n\n```text\n{}\n```\n", help.command, help.text);
        format!("# {}\n{}", self.program, self.commands.iter().map(section).collect::<String>())
    }
}

fn read_tree(binaries: &Binaries, program: &str, path: &[&str], parent: &str) -> Result<Vec<Help>> {
    let mut process = binaries.command(program)?;
    process.env_clear().args(path);
    // The output of `etcdctl options` is the help of the global flags.
    if path != ["options"] {
        process.arg("--help");
    }
    let command = [&[program], path].concat().join(" ");
    let output = harness::process::run(&mut process, b"", TIMEOUT)?;
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    let text = (output.success(&command)? + &stderr).trim_end().to_owned();
    if text == parent {
        return Err(format!("the help lists `{command}`, which has no help of its own"));
    }
    let help = Help { command, text };
    let mut tree = Vec::new();
    for name in help.subcommands() {
        tree.extend(read_tree(binaries, program, &[path, &[name]].concat(), &help.text)?);
    }
    tree.insert(0, help);
    Ok(tree)
}

#[cfg(test)]
mod tests {
    use super::Help;

    #[test]
    fn the_help_of_the_server_is_read() {
        let text = "Usage:\n\n  etcd [flags]\n    Start.\n\n  etcd --version\n\n  etcd gateway\n    Run it.\n\n\
                    Member:\n  --name 'default'\n    --data-dir depends on it.";
        let help = Help { command: "etcd".to_owned(), text: text.to_owned() };
        assert_eq!(help.subcommands(), ["gateway"]);
        assert_eq!(help.flags(), ["--name"]);
    }

    #[test]
    fn the_help_of_cobra_is_read() {
        let text = "Lease related commands\n\nUsage:\n  etcdctl lease [command]\n\nAvailable Commands:\n  \
                    keep-alive Renews\n  help       Helps\n\nFlags:\n  -h, --help   help\n      --ttl int   see --help";
        let help = Help { command: "etcdctl lease".to_owned(), text: text.to_owned() };
        assert_eq!(help.subcommands(), ["keep-alive"]);
        assert_eq!(help.flags(), ["--help", "--ttl"]);
    }
}
