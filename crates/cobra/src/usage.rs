//! The texts for usage and help.

use crate::command::{Arguments, COMPLETE, COMPLETE_NO_DESC, Node, Program};
use crate::flag::{Flag, HELP, Kind, Origin};

/// The description of a flag.
pub(crate) fn flag_text(flag: &Flag, command: &str) -> String {
    if flag.name == HELP.name { format!("help for {command}") } else { flag.usage.to_owned() }
}

/// The names of the commands from the root to this one.
pub(crate) fn path_text<A: Copy>(path: &[&Node<A>]) -> String {
    let names: Vec<_> = path.iter().map(|node| node.command.name()).collect();
    names.join(" ")
}

/// The text of `--help`.
pub(crate) fn help<A: Copy>(program: &Program<A>, path: &[&Node<A>]) -> String {
    if program.hides_descriptions {
        return usage(program, path);
    }
    let command = &path.last().expect("a path has its root").command;
    let long = if command.long.is_empty() { command.short } else { command.long };
    format!("{}\n\n{}{}", long.trim_end(), usage(program, path), program.footer)
}

/// The usage, which is part of the help and is also printed after an error.
pub(crate) fn usage<A: Copy>(program: &Program<A>, path: &[&Node<A>]) -> String {
    let node = *path.last().expect("a path has its root");
    let command = &node.command;
    let command_path = path_text(path);
    let mut out = "Usage:".to_owned();
    if command.action.is_some() {
        let parent_path = command_path.strip_suffix(command.name()).unwrap_or_default();
        let flags = if command.bare_usage { "" } else { " [flags]" };
        out += &format!("\n  {parent_path}{}{flags}", command.usage);
    }
    let has_commands = node.children.iter().any(Node::is_available);
    if has_commands {
        out += &format!("\n  {command_path} [command]");
    }
    if command.name() == COMPLETE {
        out += &format!("\n\nAliases:\n  {COMPLETE}, {COMPLETE_NO_DESC}");
    }
    if !command.example.is_empty() {
        out += &format!("\n\nExamples:\n{}", command.example);
    }
    if has_commands {
        let groups = if path.len() == 1 { program.groups } else { &[] };
        let (extensions, upstream): (Vec<_>, Vec<_>) =
            node.sorted().into_iter().partition(|child| child.command.extra);
        out += &list_commands("Available Commands:", &upstream, groups);
        if extensions.iter().any(|child| child.is_available()) {
            out += &list_commands("Additional Commands:", &extensions, &[]);
        }
    }
    let flags = program.flags(path);
    for (title, origin) in [("Flags", Origin::Local), ("Global Flags", Origin::Inherited)] {
        let visible = flags.iter().filter(|(_, from)| *from == origin).map(|(flag, _)| flag);
        let text = flag_lines(visible, command.name());
        if !text.is_empty() {
            out += &format!("\n\n{title}:\n{}", text.trim_end());
        }
    }
    if has_commands {
        out += &format!(
            "\n\nUse \"{command_path} [command] --help\" for more information about a command."
        );
    }
    out + "\n"
}

/// Lists commands under their groups, or under `title` if there are none.
fn list_commands<A: Copy>(title: &str, children: &[&Node<A>], groups: &[&str]) -> String {
    let width = children.iter().map(|child| child.command.name().len()).max();
    let width = width.unwrap_or_default().max(11);
    let list = |title: &str, group: Option<&str>| {
        let mut out = format!("\n\n{title}");
        for child in children {
            let command = &child.command;
            let listed = child.is_available() || child.is_help();
            if listed && group.is_none_or(|group| command.group == group) {
                out += &format!("\n  {:width$} {}", command.name(), command.short);
            }
        }
        out
    };
    if groups.is_empty() {
        return list(title, None);
    }
    groups.iter().map(|group| list(group, Some(group))).collect()
}

/// The usage lines of flags, sorted by name, including hidden ones.
#[must_use]
pub fn flag_usages(flags: &[Flag]) -> String {
    let visible: Vec<Flag> = flags.iter().map(|flag| Flag { hidden: false, ..*flag }).collect();
    flag_lines(visible.iter(), "")
}

fn flag_lines<'f>(flags: impl Iterator<Item = &'f Flag>, command: &str) -> String {
    let mut flags: Vec<&Flag> = flags.filter(|flag| !flag.hidden).collect();
    flags.sort_unstable_by_key(|flag| flag.name);
    let synopses: Vec<String> = flags.iter().map(|flag| flag_synopsis(flag)).collect();
    let width = synopses.iter().map(String::len).max().unwrap_or_default();
    let mut out = String::new();
    for (flag, flag_synopsis) in flags.iter().zip(&synopses) {
        out += &format!("{flag_synopsis:width$}   {}", flag_text(flag, command));
        if !flag.default_is_zero() {
            out += &match flag.kind {
                Kind::Text => format!(" (default \"{}\")", flag.default),
                _ => format!(" (default {})", flag.default),
            };
        }
        out.push('\n');
    }
    out
}

fn flag_synopsis(flag: &Flag) -> String {
    let name = match flag.shorthand {
        Some(letter) => format!("  -{letter}, --{}", flag.name),
        None => format!("      --{}", flag.name),
    };
    format!("{name} {}", flag.kind.placeholder()).trim_end().to_owned()
}

/// The words that the command accepts as its argument.
pub(crate) fn valid_args_of(arguments: Arguments) -> &'static [&'static str] {
    match arguments {
        Arguments::OneOf(choices) => choices,
        _ => &[],
    }
}
