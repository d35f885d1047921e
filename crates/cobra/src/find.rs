//! Finds the command that a command line names. Flags may come before and between the names of
//! commands, so the search must know which flags take the next word as their value.

use crate::command::{COMPLETE, COMPLETE_BARE, Found, Node};
use crate::flag::{Flag, Kind};
use crate::go;
use crate::spelling::distance;
use crate::usage;

/// Descends from the root as long as a word names a subcommand.
///
/// # Errors
/// If the first word is not a command: the error message, with suggestions.
pub(crate) fn find<'p, A: Copy>(
    root: &'p Node<A>,
    words: &[Vec<u8>],
) -> Result<Found<'p, A>, String> {
    let mut path = vec![root];
    let mut words = words.to_vec();
    loop {
        let node = *path.last().expect("a path has its root");
        let known = known_flags(&path);
        let Some(at) = first_name(&words, &known) else { break };
        let Some(child) = child(node, &words[at]) else { break };
        words = without(&words, at, &known);
        path.push(child);
    }
    if let [root] = path.as_slice()
        && let Some(at) = first_name(&words, &known_flags(&path))
    {
        let quoted = go::quote(&words[at]);
        let name = root.command.name();
        return Err(format!(
            "unknown command {quoted} for \"{name}\"{}",
            suggestions(root, &String::from_utf8_lossy(&words[at]))
        ));
    }
    Ok(Found { path, words })
}

/// Whether the line calls the variant of the completion command that omits descriptions.
pub(crate) fn called_as_bare(words: &[Vec<u8>]) -> bool {
    let is_call = |word: &&Vec<u8>| word.starts_with(b"__complete");
    words.iter().find(is_call).is_some_and(|word| word == COMPLETE_BARE.as_bytes())
}

/// The flags that the search knows. `--help` is known only at the root, since cobra adds it to a
/// command after finding it.
fn known_flags<A>(path: &[&Node<A>]) -> Vec<Flag> {
    let mut known: Vec<Flag> = Vec::new();
    let (last, above) = path.split_last().expect("a path has its root");
    known.extend(last.command.flags);
    known.extend(last.command.persistent);
    for node in above {
        known.extend(node.command.persistent);
    }
    if above.is_empty() {
        known.push(usage::HELP);
    }
    known
}

/// Whether the word is a flag that takes the next word as its value. Unknown flags are assumed to
/// do so.
fn takes_next(word: &[u8], known: &[Flag]) -> bool {
    if !word.starts_with(b"-") || word.contains(&b'=') {
        return false;
    }
    let is_switch = |found: Option<&Flag>| found.is_some_and(|flag| flag.kind == Kind::Bool);
    match word {
        [b'-', b'-', name @ ..] => {
            !is_switch(known.iter().find(|flag| flag.name.as_bytes() == name))
        }
        [b'-', letter] => {
            let letter = char::from(*letter);
            !is_switch(known.iter().find(|flag| flag.shorthand == Some(letter)))
        }
        _ => false,
    }
}

/// The position of the first word that is neither a flag nor the value of one.
fn first_name(words: &[Vec<u8>], known: &[Flag]) -> Option<usize> {
    let mut at = 0;
    while at < words.len() {
        let word = words[at].as_slice();
        if word == b"--" {
            return None;
        }
        if takes_next(word, known) {
            // If no word follows the value, the search ends.
            if at + 2 >= words.len() {
                return None;
            }
            at += 2;
            continue;
        }
        if !word.is_empty() && !word.starts_with(b"-") {
            return Some(at);
        }
        at += 1;
    }
    None
}

/// Removes the first word that equals the command name at `at`, unless it is the value of a flag.
fn without(words: &[Vec<u8>], at: usize, known: &[Flag]) -> Vec<Vec<u8>> {
    let name = &words[at];
    let mut position = 0;
    while position < words.len() {
        let word = words[position].as_slice();
        if word == b"--" {
            break;
        }
        if takes_next(word, known) {
            position += 2;
            continue;
        }
        if word == name.as_slice() {
            let mut rest = words.to_vec();
            rest.remove(position);
            return rest;
        }
        position += 1;
    }
    words.to_vec()
}

/// Finds the subcommand with this name, or the only one whose name begins with it.
fn child<'p, A: Copy>(node: &'p Node<A>, word: &[u8]) -> Option<&'p Node<A>> {
    let names = |child: &Node<A>| {
        let name = child.command.name();
        [name, if name == COMPLETE { COMPLETE_BARE } else { name }]
    };
    let exact = |child: &&Node<A>| names(child).iter().any(|name| name.as_bytes() == word);
    if let Some(child) = node.children.iter().find(exact) {
        return Some(child);
    }
    let begins = |child: &&Node<A>| {
        !child.command.extra && names(child).iter().any(|name| name.as_bytes().starts_with(word))
    };
    let mut matches = node.children.iter().filter(begins);
    match (matches.next(), matches.next()) {
        (Some(child), None) => Some(child),
        _ => None,
    }
}

/// The word in the subcommand position, if it matches no subcommand.
pub(crate) fn unknown_subcommand<'f, A: Copy>(found: &'f Found<'_, A>) -> Option<&'f [u8]> {
    if found.last().command.action.is_some() {
        return None;
    }
    first_name(&found.words, &known_flags(&found.path)).map(|at| found.words[at].as_slice())
}

/// Says what to type instead of an unknown subcommand of the last command in the path.
pub(crate) fn advice<A: Copy>(path: &[&Node<A>], word: &[u8]) -> String {
    let parent = *path.last().expect("a path has its root");
    let typed = String::from_utf8_lossy(word);
    let line = usage::path_text(path);
    if let Some((_, command)) = parent.command.moved.iter().find(|(name, _)| *name == typed) {
        return format!("use `{command}`");
    }
    let names: Vec<String> =
        similar(parent, &typed).map(|name| format!("`{line} {name}`")).collect();
    match names.is_empty() {
        true => format!("`{line} --help` lists the commands"),
        false => format!("did you mean {}?", names.join(" or ")),
    }
}

/// cobra's paragraph of suggestions; empty if there are none.
fn suggestions<A: Copy>(root: &Node<A>, typed: &str) -> String {
    let lines: String = similar(root, typed).map(|name| format!("\t{name}\n")).collect();
    if lines.is_empty() { lines } else { format!("\n\nDid you mean this?\n{lines}") }
}

/// The names of the subcommands that cobra considers similar to `typed`.
fn similar<A: Copy>(parent: &Node<A>, typed: &str) -> impl Iterator<Item = &'static str> {
    let typed = typed.to_lowercase();
    let available = parent.children.iter().filter(|child| child.is_available());
    available.map(|child| child.command.name()).filter(move |name| {
        let name = name.to_lowercase();
        distance(&typed, &name) <= 2 || name.starts_with(&typed)
    })
}
