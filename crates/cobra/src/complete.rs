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

struct Candidate {
    word: String,
    /// Empty if there is no description.
    description: String,
}

impl Candidate {
    fn new(word: impl Into<String>, description: impl Into<String>) -> Self {
        Self { word: word.into(), description: description.into() }
    }
}

struct Completions {
    candidates: Vec<Candidate>,
    directive: Directive,
}

/// Completes the last of these words.
pub(crate) fn complete<A: Copy>(
    program: &Program<A>,
    root: &Node<A>,
    args: &[Vec<u8>],
    no_descriptions: bool,
) -> Text {
    let (to_complete, preceding_args) = args.split_last().expect("checked: there is an argument");
    let result = find_completions(program, root, preceding_args, to_complete);
    let mut text = Text::default();
    let result = result.unwrap_or_else(|reason| {
        text.stderr = format!("[Debug] [Error] {reason}\n");
        Completions { candidates: Vec::new(), directive: Directive::Default }
    });
    for Candidate { word, description } in &result.candidates {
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

fn find_completions<A: Copy>(
    program: &Program<A>,
    root: &Node<A>,
    preceding_args: &[Vec<u8>],
    to_complete: &[u8],
) -> Result<Completions, String> {
    let resolved = find::find(root, preceding_args).map_err(|_| {
        format!("unable to find a command for arguments: [{}]", join_args(preceding_args))
    })?;
    let node = resolved.last();
    let mut input = program.input(&resolved.path);
    let word_context = word_context(&input, &resolved.args, to_complete);
    // After `--`, no word is a flag. If there was a `--` already, the one added here counts as an
    // argument.
    let count_positionals = |input: &mut Input, args: &[Vec<u8>]| {
        let result = input.parse(args);
        result.map(|()| input.args.len())
    };
    let args = &resolved.args[..resolved.args.len() - usize::from(word_context.consumes_previous)];
    let mut probe = program.input(&resolved.path);
    let with_dashes: Vec<Vec<u8>> = args.iter().cloned().chain([b"--".to_vec()]).collect();
    let args_with_dashes = count_positionals(&mut probe, &with_dashes).unwrap_or_default();
    let args_without_dashes = count_positionals(&mut input, args).map_err(|reason| {
        format!("Error while parsing flags from args [{}]: {reason}", join_args(args))
    })?;
    let flags_allowed = args_with_dashes <= args_without_dashes;
    if let Some(name) = &word_context.unknown_flag
        && flags_allowed
    {
        let command = node.command.name();
        return Err(format!("Subcommand '{command}' does not support flag '{name}'"));
    }
    if input.changed("help") {
        return Ok(Completions { candidates: Vec::new(), directive: Directive::NoFiles });
    }
    let prefix = String::from_utf8_lossy(to_complete);
    let flag = if flags_allowed { word_context.flag } else { None };
    if flag.is_none() && flags_allowed && prefix.starts_with('-') && !prefix.contains('=') {
        let mut candidates = missing_flag_names(&input, &prefix);
        if candidates.is_empty() {
            candidates = flag_names(&input, &prefix, node.command.name());
        }
        return Ok(Completions { candidates, directive: Directive::NoFiles });
    }
    if let Some(flag) = flag {
        let candidates = flag.choices.iter().map(|word| Candidate::new(*word, ""));
        let directive = if flag.is_directory { Directive::Directories } else { Directive::Default };
        return Ok(Completions { candidates: candidates.collect(), directive });
    }
    if node.is_help() {
        return Ok(help_topics(root, &input.args, &prefix));
    }
    Ok(argument_candidates(node, &input, &prefix))
}

/// The subcommands of the named command, as topics for `help`.
fn help_topics<A: Copy>(root: &Node<A>, command_path: &[Vec<u8>], prefix: &str) -> Completions {
    let mut candidates = Vec::new();
    if let Ok(resolved) = find::find(root, command_path) {
        list_children(resolved.last(), prefix, &mut candidates);
    }
    Completions { candidates, directive: Directive::NoFiles }
}

/// Adds the subcommands whose names begin with `prefix`. Returns whether there are any subcommands.
fn list_children<A: Copy>(node: &Node<A>, prefix: &str, candidates: &mut Vec<Candidate>) -> bool {
    let mut has_any = false;
    for child in node.sorted() {
        if child.is_available() || child.is_help() {
            has_any = true;
            if child.command.name().starts_with(prefix) {
                candidates.push(Candidate::new(child.command.name(), child.command.short));
            }
        }
    }
    has_any
}

/// The subcommands, and the words that the command accepts as arguments.
fn argument_candidates<A: Copy>(node: &Node<A>, input: &Input, prefix: &str) -> Completions {
    let mut candidates = Vec::new();
    let mut directive = Directive::Default;
    let has_local_flag = input.flag_states.iter().any(|flag_state| {
        flag_state.origin == Origin::Local
            && flag_state.changed
            && !node.command.persistent.iter().any(|flag| flag.name == flag_state.flag.name)
    });
    if input.args.is_empty() && !has_local_flag && list_children(node, prefix, &mut candidates) {
        directive = Directive::NoFiles;
    }
    candidates.extend(missing_flag_names(input, prefix));
    let valid_args = usage::valid_args_of(node.command.arguments);
    if !valid_args.is_empty() && input.args.is_empty() {
        directive = Directive::NoFiles;
        let matching = valid_args.iter().filter(|word| word.starts_with(prefix));
        candidates.extend(matching.map(|word| Candidate::new(*word, "")));
    }
    Completions { candidates, directive }
}

/// The names of required flags that are not given yet. They are offered before all others.
fn missing_flag_names(input: &Input, prefix: &str) -> Vec<Candidate> {
    let candidates = input
        .missing_required()
        .into_iter()
        .map(|flag| Candidate::new(format!("--{}", flag.name), flag.usage));
    candidates.filter(|candidate| candidate.word.starts_with(prefix)).collect()
}

/// The names of flags that can still be given, inherited ones first.
fn flag_names(input: &Input, prefix: &str, command: &str) -> Vec<Candidate> {
    let mut candidates = Vec::new();
    for origin in [Origin::Inherited, Origin::Local] {
        let mut flag_states: Vec<_> =
            input.flag_states.iter().filter(|flag_state| flag_state.origin == origin).collect();
        flag_states.sort_unstable_by_key(|flag_state| flag_state.flag.name);
        for flag_state in flag_states {
            let is_repeatable = flag_state.flag.kind == Kind::List;
            if flag_state.flag.hidden || (flag_state.changed && !is_repeatable) {
                continue;
            }
            let long = format!("--{}", flag_state.flag.name);
            let short = flag_state.flag.shorthand.map(|letter| format!("-{letter}"));
            for name in [Some(long), short].into_iter().flatten() {
                if name.starts_with(prefix) {
                    candidates
                        .push(Candidate::new(name, usage::flag_text(&flag_state.flag, command)));
                }
            }
        }
    }
    candidates
}

/// The role of the unfinished word.
struct WordContext {
    /// The flag of which it is the value.
    flag: Option<Flag>,
    /// An unknown flag before it.
    unknown_flag: Option<String>,
    /// The last finished word is the name of this flag, not an argument.
    consumes_previous: bool,
}

fn word_context(input: &Input, preceding_args: &[Vec<u8>], to_complete: &[u8]) -> WordContext {
    let no_flag = WordContext { flag: None, unknown_flag: None, consumes_previous: false };
    let to_complete = String::from_utf8_lossy(to_complete);
    let (name, with_equals) = if to_complete.starts_with('-') {
        let Some((head, _)) = to_complete.split_once('=') else { return no_flag };
        (flag_name(head), true)
    } else {
        let Some(previous) = preceding_args.last() else { return no_flag };
        let previous = String::from_utf8_lossy(previous);
        let is_flag = previous.len() >= 2 && previous.starts_with('-') && previous != "--";
        if !is_flag || previous.contains('=') {
            return no_flag;
        }
        (flag_name(&previous), false)
    };
    let has_name = |flag: &Flag| {
        let letter = flag.shorthand.map(|letter| letter.to_string());
        flag.name == name || letter.as_deref() == Some(name.as_str())
    };
    match input.flag_states.iter().map(|flag_state| flag_state.flag).find(has_name) {
        None => WordContext { unknown_flag: Some(name), ..no_flag },
        Some(flag) if !with_equals && flag.kind == Kind::Bool => no_flag,
        Some(flag) => WordContext { flag: Some(flag), consumes_previous: !with_equals, ..no_flag },
    }
}

fn flag_name(word: &str) -> String {
    match word.strip_prefix("--") {
        Some(name) => name.to_owned(),
        None => word.chars().next_back().map(String::from).unwrap_or_default(),
    }
}
