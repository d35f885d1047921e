//! Lists the candidates for completing a command line, in the protocol of cobra's scripts. Each
//! candidate has a line, with a tab and a description. The last line tells the shell how to use
//! them.

use crate::command::{Node, Program, Text};
use crate::flag::{Flag, Input, Kind, Origin};
use crate::{find, usage};

/// What the shell should do besides offering the candidates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Directive {
    Default = 0,
    NoFiles = 4,
    Directories = 16,
}

struct Candidates {
    lines: Vec<(String, String)>,
    directive: Directive,
}

/// Completes the last of these words.
pub(crate) fn complete<A: Copy>(
    program: &Program<A>,
    root: &Node<A>,
    args: &[Vec<u8>],
    no_descriptions: bool,
) -> Text {
    let (last, before) = args.split_last().expect("checked: there is an argument");
    let result = candidates(program, root, before, last);
    let mut text = Text::default();
    let result = result.unwrap_or_else(|reason| {
        text.stderr = format!("[Debug] [Error] {reason}\n");
        Candidates { lines: Vec::new(), directive: Directive::Default }
    });
    for (word, description) in &result.lines {
        let line = match description.as_str() {
            "" => word.clone(),
            _ if no_descriptions => word.clone(),
            description => format!("{word}\t{description}"),
        };
        text.stdout += line.lines().next().unwrap_or_default().trim();
        text.stdout.push('\n');
    }
    text.stdout += &format!(":{}\n", result.directive as u8);
    let name = match result.directive {
        Directive::Default => "ShellCompDirectiveDefault",
        Directive::NoFiles => "ShellCompDirectiveNoFileComp",
        Directive::Directories => "ShellCompDirectiveFilterDirs",
    };
    text.stderr += &format!("Completion ended with directive: {name}\n");
    text
}

fn join_args(args: &[Vec<u8>]) -> String {
    let args: Vec<_> = args.iter().map(|word| String::from_utf8_lossy(word)).collect();
    args.join(" ")
}

fn candidates<A: Copy>(
    program: &Program<A>,
    root: &Node<A>,
    before: &[Vec<u8>],
    last: &[u8],
) -> Result<Candidates, String> {
    let resolved = find::find(root, before)
        .map_err(|_| format!("unable to find a command for arguments: [{}]", join_args(before)))?;
    let node = resolved.last();
    let mut input = program.input(&resolved.path);
    let word_context = word_context(&input, &resolved.args, last);
    // After `--`, no word is a flag. If there was a `--` already, the one added here counts as an
    // argument.
    let count = |input: &mut Input, args: &[Vec<u8>]| {
        let result = input.parse(args);
        result.map(|()| input.args.len())
    };
    let args = &resolved.args[..resolved.args.len() - usize::from(word_context.consumes_previous)];
    let mut probe = program.input(&resolved.path);
    let with_dashes: Vec<Vec<u8>> = args.iter().cloned().chain([b"--".to_vec()]).collect();
    let args_after_dashes = count(&mut probe, &with_dashes).unwrap_or_default();
    let args_without_dashes = count(&mut input, args).map_err(|reason| {
        format!("Error while parsing flags from args [{}]: {reason}", join_args(args))
    })?;
    let flags_allowed = args_after_dashes <= args_without_dashes;
    if let Some(name) = &word_context.unknown
        && flags_allowed
    {
        let command = node.command.name();
        return Err(format!("Subcommand '{command}' does not support flag '{name}'"));
    }
    if input.changed("help") {
        return Ok(Candidates { lines: Vec::new(), directive: Directive::NoFiles });
    }
    let text = String::from_utf8_lossy(last);
    let flag = if flags_allowed { word_context.flag } else { None };
    if flag.is_none() && flags_allowed && text.starts_with('-') && !text.contains('=') {
        let mut lines = missing_flag_names(&input, &text);
        if lines.is_empty() {
            lines = flag_names(&input, &text, node.command.name());
        }
        return Ok(Candidates { lines, directive: Directive::NoFiles });
    }
    if let Some(flag) = flag {
        let lines = flag.choices.iter().map(|word| ((*word).to_owned(), String::new()));
        let directive = if flag.is_directory { Directive::Directories } else { Directive::Default };
        return Ok(Candidates { lines: lines.collect(), directive });
    }
    if node.is_help() {
        return Ok(topics(root, &input.args, &text));
    }
    Ok(argument_candidates(node, &input, &text))
}

/// The subcommands of the named command, as topics for `help`.
fn topics<A: Copy>(root: &Node<A>, command_path: &[Vec<u8>], text: &str) -> Candidates {
    let mut lines = Vec::new();
    if let Ok(resolved) = find::find(root, command_path) {
        list_children(resolved.last(), text, &mut lines);
    }
    Candidates { lines, directive: Directive::NoFiles }
}

/// Adds the subcommands whose names begin with `text`. Returns whether there are any subcommands.
fn list_children<A: Copy>(node: &Node<A>, text: &str, lines: &mut Vec<(String, String)>) -> bool {
    let mut has_any = false;
    for child in node.sorted() {
        if child.is_available() || child.is_help() {
            has_any = true;
            if child.command.name().starts_with(text) {
                lines.push((child.command.name().to_owned(), child.command.short.to_owned()));
            }
        }
    }
    has_any
}

/// The subcommands, and the words that the command accepts as arguments.
fn argument_candidates<A: Copy>(node: &Node<A>, input: &Input, text: &str) -> Candidates {
    let mut lines = Vec::new();
    let mut directive = Directive::Default;
    let has_local_flag = input.slots.iter().any(|slot| {
        slot.origin == Origin::Local
            && slot.changed
            && !node.command.persistent.iter().any(|flag| flag.name == slot.flag.name)
    });
    if input.args.is_empty() && !has_local_flag && list_children(node, text, &mut lines) {
        directive = Directive::NoFiles;
    }
    lines.extend(missing_flag_names(input, text));
    let valid_args = usage::valid_args_of(node.command.arguments);
    if !valid_args.is_empty() && input.args.is_empty() {
        directive = Directive::NoFiles;
        let matching = valid_args.iter().filter(|word| word.starts_with(text));
        lines.extend(matching.map(|word| ((*word).to_owned(), String::new())));
    }
    Candidates { lines, directive }
}

/// The names of required flags that are not given yet. They are offered before all others.
fn missing_flag_names(input: &Input, text: &str) -> Vec<(String, String)> {
    let lines =
        input.missing().into_iter().map(|flag| (format!("--{}", flag.name), flag.usage.to_owned()));
    lines.filter(|(name, _)| name.starts_with(text)).collect()
}

/// The names of flags that can still be given, inherited ones first.
fn flag_names(input: &Input, text: &str, command: &str) -> Vec<(String, String)> {
    let mut lines = Vec::new();
    for origin in [Origin::Inherited, Origin::Local] {
        let mut slots: Vec<_> = input.slots.iter().filter(|slot| slot.origin == origin).collect();
        slots.sort_unstable_by_key(|slot| slot.flag.name);
        for slot in slots {
            let is_repeatable = slot.flag.kind == Kind::List;
            if slot.flag.hidden || (slot.changed && !is_repeatable) {
                continue;
            }
            let long = format!("--{}", slot.flag.name);
            let short = slot.flag.shorthand.map(|letter| format!("-{letter}"));
            for name in [Some(long), short].into_iter().flatten() {
                if name.starts_with(text) {
                    lines.push((name, usage::flag_text(&slot.flag, command)));
                }
            }
        }
    }
    lines
}

/// The role of the unfinished word.
struct WordContext {
    /// The flag of which it is the value.
    flag: Option<Flag>,
    /// An unknown flag before it.
    unknown: Option<String>,
    /// The last finished word is the name of this flag, not an argument.
    consumes_previous: bool,
}

fn word_context(input: &Input, before: &[Vec<u8>], last: &[u8]) -> WordContext {
    let none = WordContext { flag: None, unknown: None, consumes_previous: false };
    let last = String::from_utf8_lossy(last);
    let (name, with_equals) = if last.starts_with('-') {
        let Some((head, _)) = last.split_once('=') else { return none };
        (flag_name(head), true)
    } else {
        let Some(previous) = before.last() else { return none };
        let previous = String::from_utf8_lossy(previous);
        let is_flag = previous.len() >= 2 && previous.starts_with('-') && previous != "--";
        if !is_flag || previous.contains('=') {
            return none;
        }
        (flag_name(&previous), false)
    };
    let has_name = |flag: &Flag| {
        let letter = flag.shorthand.map(|letter| letter.to_string());
        flag.name == name || letter.as_deref() == Some(name.as_str())
    };
    match input.slots.iter().map(|slot| slot.flag).find(has_name) {
        None => WordContext { unknown: Some(name), ..none },
        Some(flag) if !with_equals && flag.kind == Kind::Bool => none,
        Some(flag) => WordContext { flag: Some(flag), consumes_previous: !with_equals, ..none },
    }
}

fn flag_name(word: &str) -> String {
    match word.strip_prefix("--") {
        Some(name) => name.to_owned(),
        None => word.chars().next_back().map(String::from).unwrap_or_default(),
    }
}
