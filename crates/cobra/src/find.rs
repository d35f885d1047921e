//! Finds the command that a command line names. Flags may come before and between the names of
//! commands, so the search must know which flags take the next word as their value.

use crate::command::{COMPLETE, COMPLETE_NO_DESC, Node};
use crate::flag::{Flag, HELP, Kind};
use crate::go;
use crate::spelling::edit_distance;
use crate::usage;

/// The command that was found for a command line.
pub(crate) struct ResolvedCommand<'p, A: 'static> {
    /// The commands from the root to this one.
    pub(crate) path: Vec<&'p Node<A>>,
    /// The words of the command line, without the names of commands.
    pub(crate) args: Vec<Vec<u8>>,
}

impl<'p, A> ResolvedCommand<'p, A> {
    pub(crate) fn last(&self) -> &'p Node<A> {
        self.path.last().expect("a path has its root")
    }
}

/// Descends from the root as long as a word names a subcommand.
///
/// # Errors
/// If the first word is not a command: the error message, with suggestions.
pub(crate) fn find<'p, A: Copy>(
    root: &'p Node<A>,
    args: &[Vec<u8>],
) -> Result<ResolvedCommand<'p, A>, String> {
    let mut path = vec![root];
    let mut args = args.to_vec();
    loop {
        let node = *path.last().expect("a path has its root");
        let flags = known_flags(&path);
        let Some(at) = first_positional(&args, &flags) else { break };
        let Some(child) = child(node, &args[at]) else { break };
        args = remove_command_name(&args, at, &flags);
        path.push(child);
    }
    if let [root] = path.as_slice()
        && let Some(at) = first_positional(&args, &known_flags(&path))
    {
        let quoted = go::quote(&args[at]);
        let name = root.command.name();
        return Err(format!(
            "unknown command {quoted} for \"{name}\"{}",
            suggestions(root, &String::from_utf8_lossy(&args[at]))
        ));
    }
    Ok(ResolvedCommand { path, args })
}

/// Whether the line calls the variant of the completion command that omits descriptions.
pub(crate) fn omits_descriptions(args: &[Vec<u8>]) -> bool {
    let is_call = |arg: &&Vec<u8>| arg.starts_with(b"__complete");
    args.iter().find(is_call).is_some_and(|arg| arg == COMPLETE_NO_DESC.as_bytes())
}

/// The flags that the search knows. `--help` is known only at the root, since cobra adds it to a
/// command after finding it.
fn known_flags<A>(path: &[&Node<A>]) -> Vec<Flag> {
    let mut flags: Vec<Flag> = Vec::new();
    let (last, ancestors) = path.split_last().expect("a path has its root");
    flags.extend(last.command.flags);
    flags.extend(last.command.persistent);
    for node in ancestors {
        flags.extend(node.command.persistent);
    }
    if ancestors.is_empty() {
        flags.push(HELP);
    }
    flags
}

/// Whether the word is a flag that takes the next word as its value. Unknown flags are assumed to
/// do so.
fn takes_next(arg: &[u8], flags: &[Flag]) -> bool {
    if !arg.starts_with(b"-") || arg.contains(&b'=') {
        return false;
    }
    let is_switch = |declared: Option<&Flag>| declared.is_some_and(|flag| flag.kind == Kind::Bool);
    match arg {
        [b'-', b'-', name @ ..] => {
            !is_switch(flags.iter().find(|flag| flag.name.as_bytes() == name))
        }
        [b'-', letter] => {
            let letter = char::from(*letter);
            !is_switch(flags.iter().find(|flag| flag.shorthand == Some(letter)))
        }
        _ => false,
    }
}

/// The position of the first word that is neither a flag nor the value of one.
fn first_positional(args: &[Vec<u8>], flags: &[Flag]) -> Option<usize> {
    let mut at = 0;
    while at < args.len() {
        let arg = args[at].as_slice();
        if arg == b"--" {
            return None;
        }
        if takes_next(arg, flags) {
            // If no word follows the value, the search ends.
            if at + 2 >= args.len() {
                return None;
            }
            at += 2;
            continue;
        }
        if !arg.is_empty() && !arg.starts_with(b"-") {
            return Some(at);
        }
        at += 1;
    }
    None
}

/// Removes the first word that equals the command name at `at`, unless it is the value of a flag.
fn remove_command_name(args: &[Vec<u8>], at: usize, flags: &[Flag]) -> Vec<Vec<u8>> {
    let name = &args[at];
    let mut position = 0;
    while position < args.len() {
        let arg = args[position].as_slice();
        if arg == b"--" {
            break;
        }
        if takes_next(arg, flags) {
            position += 2;
            continue;
        }
        if arg == name.as_slice() {
            let mut rest = args.to_vec();
            rest.remove(position);
            return rest;
        }
        position += 1;
    }
    args.to_vec()
}

/// Finds the subcommand with this name, or the only one whose name begins with it.
pub(crate) fn child<'p, A: Copy>(node: &'p Node<A>, arg: &[u8]) -> Option<&'p Node<A>> {
    let names = |child: &Node<A>| {
        let name = child.command.name();
        [name, if name == COMPLETE { COMPLETE_NO_DESC } else { name }]
    };
    let exact = |child: &&Node<A>| names(child).iter().any(|name| name.as_bytes() == arg);
    if let Some(child) = node.children.iter().find(exact) {
        return Some(child);
    }
    let has_prefix = |child: &&Node<A>| {
        !child.command.extra && names(child).iter().any(|name| name.as_bytes().starts_with(arg))
    };
    let mut matches = node.children.iter().filter(has_prefix);
    match (matches.next(), matches.next()) {
        (Some(child), None) => Some(child),
        _ => None,
    }
}

/// The word in the subcommand position, if it matches no subcommand.
pub(crate) fn unknown_subcommand<'f, A: Copy>(
    resolved: &'f ResolvedCommand<'_, A>,
) -> Option<&'f [u8]> {
    if resolved.last().command.action.is_some() {
        return None;
    }
    first_positional(&resolved.args, &known_flags(&resolved.path))
        .map(|at| resolved.args[at].as_slice())
}

/// Says what to type instead of an unknown subcommand of the last command in the path.
pub(crate) fn suggestion<A: Copy>(path: &[&Node<A>], arg: &[u8]) -> String {
    let parent = *path.last().expect("a path has its root");
    let typed = String::from_utf8_lossy(arg);
    let command_path = usage::path_text(path);
    if let Some((_, command)) = parent.command.moved.iter().find(|(name, _)| *name == typed) {
        return format!("use `{command}`");
    }
    let names: Vec<String> =
        similar_names(parent, &typed).map(|name| format!("`{command_path} {name}`")).collect();
    match names.is_empty() {
        true => format!("`{command_path} --help` lists the commands"),
        false => format!("did you mean {}?", names.join(" or ")),
    }
}

/// cobra's paragraph of suggestions; empty if there are none.
fn suggestions<A: Copy>(root: &Node<A>, typed: &str) -> String {
    let lines: String = similar_names(root, typed).map(|name| format!("\t{name}\n")).collect();
    if lines.is_empty() { lines } else { format!("\n\nDid you mean this?\n{lines}") }
}

/// The names of the subcommands that cobra considers similar to `typed`.
fn similar_names<A: Copy>(parent: &Node<A>, typed: &str) -> impl Iterator<Item = &'static str> {
    let typed = typed.to_lowercase();
    let available = parent.children.iter().filter(|child| child.is_available());
    available.map(|child| child.command.name()).filter(move |name| {
        let name = name.to_lowercase();
        edit_distance(&typed, &name) <= 2 || name.starts_with(&typed)
    })
}
