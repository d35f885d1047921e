//! Extracts a member's command line and environment from a systemd unit, its drop-ins and its
//! environment files.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::str::Chars;

use platform::fs::{self, Stat as _};

use super::env_file::is_name;
use super::invocation::{EnvFileReader, Invocation, User, Variables, flags_of, read_text};
use crate::file::budget::Budget;

/// systemd's search path for units and drop-ins, in order of precedence.
const UNIT_DIRS: [&str; 5] = [
    "/etc/systemd/system",
    "/run/systemd/system",
    "/usr/local/lib/systemd/system",
    "/usr/lib/systemd/system",
    "/lib/systemd/system",
];

/// The keys for which systemd creates directories that belong to the unit's user, and where.
const PROVIDED_DIRS: [(&str, &str); 4] = [
    ("StateDirectory", "/var/lib"),
    ("LogsDirectory", "/var/log"),
    ("CacheDirectory", "/var/cache"),
    ("RuntimeDirectory", "/run"),
];

/// What separates words for systemd. A no-break space from a web page does not.
const BLANKS: [char; 4] = [' ', '\t', '\n', '\r'];

/// Reads a unit, given its name or its path.
pub(super) fn read(name_or_path: &str) -> Result<Invocation, String> {
    let path = Path::new(name_or_path);
    let mut name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let is_path = path.is_regular_file() || name_or_path.contains('/');
    if !is_path && !name.ends_with(".service") {
        name += ".service";
    }
    let mut dirs = UNIT_DIRS.map(PathBuf::from).to_vec();
    let parent = if is_path { path.parent() } else { None };
    // A unit in another directory is not installed, so the drop-ins of this machine are not its
    // own.
    if let Some(parent) = parent.filter(|parent| !dirs.iter().any(|dir| dir == parent)) {
        dirs = vec![parent.to_owned()];
    }
    let template = name.split_once('@').map(|(stem, _)| format!("{stem}@.service"));
    let names: Vec<&String> = [&name].into_iter().chain(&template).collect();
    let candidates = || names.iter().flat_map(|name| dirs.iter().map(move |dir| dir.join(name)));
    let unit = if is_path {
        Some(path.to_owned())
    } else {
        candidates().find(|candidate| candidate.is_regular_file())
    };
    let unit = unit.ok_or_else(|| format!("there is no unit {name}; give its name or its path"))?;
    let mut drop_ins = BTreeMap::new();
    for dir in candidates().map(|candidate| PathBuf::from(format!("{}.d", candidate.display()))) {
        for file in fs::read_dir(dir).into_iter().flatten().flatten() {
            if file.path().extension().is_some_and(|extension| extension == "conf") {
                drop_ins.entry(file.file_name()).or_insert_with(|| file.path());
            }
        }
    }
    let files = [unit].into_iter().chain(drop_ins.into_values());
    let mut budget = Budget::default();
    let mut texts = Vec::new();
    for file in files {
        let text = read_text(&file.to_string_lossy())?;
        budget.spend(text.len()).map_err(|exceeded| format!("{}: {exceeded}", file.display()))?;
        texts.push(text);
    }
    parse(&name, &platform::host_name(), &texts, budget)
        .map_err(|reason| format!("{name_or_path}: {reason}"))
}

/// `files` holds the contents of the unit and its drop-ins, in order.
pub(super) fn parse(
    name: &str,
    host: &str,
    files: &[String],
    budget: Budget,
) -> Result<Invocation, String> {
    let mut invocation = Invocation { budget, ..Invocation::default() };
    let mut assignments = Vec::new();
    for text in files {
        assignments.extend(service_section(text, &mut invocation)?);
    }
    // An empty assignment clears the list.
    let values_of = |key: &str, budget: &mut Budget| -> Result<Vec<String>, String> {
        let values: Vec<_> =
            assignments.iter().filter(|(name, _)| name == key).map(|(_, value)| value).collect();
        let effective = values.rsplit(|value| value.is_empty()).next().unwrap_or_default();
        effective.iter().map(|value| expand_specifiers(value, name, host, budget)).collect()
    };
    for line in values_of("Environment", &mut invocation.budget)? {
        for assignment in split(&line, Place::Environment, &mut invocation.budget)? {
            let (name, value) =
                assignment.split_once('=').ok_or("Environment= needs NAME=value")?;
            if is_name(name) {
                invocation.variables.insert(name.to_owned(), value.to_owned());
            } else {
                invocation.warn(format!("systemd ignores {name:?}, which is no variable name"))?;
            }
        }
    }
    for file in values_of("EnvironmentFile", &mut invocation.budget)? {
        match file.strip_prefix('-') {
            _ if file.contains(['*', '?', '[']) => {
                return Err(format!(
                    "only systemd expands {file}; name each file with --env-file, or the member's process with --pid"
                ));
            }
            Some(optional) if fs::exists(optional).is_ok_and(|exists| !exists) => {}
            optional => {
                invocation.add_env_file(optional.unwrap_or(&file), EnvFileReader::Systemd)?
            }
        }
    }
    let [command] = &values_of("ExecStart", &mut invocation.budget)?[..] else {
        return Err("expected one ExecStart= in the section [Service]; a drop-in must clear the old one with an empty ExecStart=".to_owned());
    };
    let words = command.trim_start_matches(['-', '+', '!', ':', '@']);
    let prefixes = &command[..command.len() - words.len()];
    // These prefixes keep root's rights.
    let is_privileged = prefixes.contains(['+', '!']);
    let mut command = split(words, Place::Command, &mut invocation.budget)?;
    // With this prefix, the second word is the name of the process.
    if prefixes.contains('@') && command.len() > 1 {
        command.remove(1);
    }
    if !prefixes.contains(':') {
        command = expand_variables(&command, &invocation.variables, &mut invocation.budget)?;
    }
    invocation.flags = flags_of(command)?;
    let directory = values_of("WorkingDirectory", &mut invocation.budget)?.pop();
    invocation.directory =
        Some(directory.as_deref().map_or("/", |dir| dir.trim_start_matches('-')).into());
    let mut words_of = |key| {
        split_args(&values_of(key, &mut invocation.budget)?.join(" "), &mut invocation.budget)
    };
    for (key, base) in PROVIDED_DIRS {
        let names = words_of(key)?;
        let dirs = names.iter().flat_map(|name| name.split(':').next());
        invocation.provided_dirs.extend(dirs.map(|name| Path::new(base).join(name)));
    }
    if let Some(name) = words_of("User")?.pop().filter(|_| !is_privileged) {
        let group = words_of("Group")?.pop();
        invocation.user = Some(User { name, group, more_groups: words_of("SupplementaryGroups")? });
    }
    Ok(invocation)
}

/// The keys and values of the section `[Service]`. A warning names only the start of a line, since
/// the rest may be a password.
fn service_section(
    text: &str,
    invocation: &mut Invocation,
) -> Result<Vec<(String, String)>, String> {
    let mut joined = String::new();
    for line in text.lines().filter(|line| !line.trim_start_matches(BLANKS).starts_with(['#', ';']))
    {
        // Only a backslash at the very end continues a line, and only if it is not escaped.
        let backslashes = line.len() - line.trim_end_matches('\\').len();
        let is_continued = backslashes % 2 == 1;
        joined += &line[..line.len() - usize::from(is_continued)];
        joined.push(if is_continued { ' ' } else { '\n' });
    }
    let mut section = None;
    let mut assignments = Vec::new();
    for line in joined.lines().map(|line| line.trim_matches(BLANKS)).filter(|line| !line.is_empty())
    {
        let (key, value) = line.split_once('=').unwrap_or((line, ""));
        if line.starts_with('[') {
            section = Some(line);
        } else if section.is_none() || line.trim_start().starts_with('-') {
            let start = key.split(' ').next().unwrap_or(key);
            invocation.warn(format!(
                "systemd ignores the line that begins with {start}; a heading such as [Service] is missing, or a backslash as the very last character of the line before it"
            ))?;
        } else if section == Some("[Service]") && line.contains('=') {
            invocation.budget.spend_on(key)?;
            assignments
                .push((key.trim_matches(BLANKS).to_owned(), value.trim_matches(BLANKS).to_owned()));
        }
    }
    Ok(assignments)
}

fn expand_specifiers(
    text: &str,
    name: &str,
    host: &str,
    budget: &mut Budget,
) -> Result<String, String> {
    let stem = name.trim_end_matches(".service");
    let (prefix, instance) = stem.split_once('@').unwrap_or((stem, ""));
    let mut expanded = String::new();
    let mut characters = text.chars();
    while let Some(c) = characters.next() {
        if c != '%' {
            expanded.push(c);
            continue;
        }
        let part = match characters.next() {
            Some('%') | None => "%",
            Some('H') => host,
            Some('l') => host.split('.').next().unwrap_or(host),
            Some('n') => name,
            Some('N') => stem,
            Some('p') => prefix,
            Some('i') => instance,
            Some(other) => {
                return Err(format!(
                    "only systemd knows %{other}; name the member's process with --pid"
                ));
            }
        };
        budget.spend(part.len())?;
        expanded += part;
    }
    Ok(expanded)
}

/// Where a text stands, which decides what a backslash means.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    /// In `ExecStart=`, C's escapes count, and any other backslash stays.
    Command,
    /// In `Environment=`, C's escapes count, and any other backslash makes the word invalid.
    Environment,
    /// A backslash only takes the next character literally.
    Other,
}

/// Appends what a backslash and the next of `characters` stand for.
fn unescape(characters: &mut Chars<'_>, place: Place, word: &mut String) -> Result<(), String> {
    let next = characters.next();
    if place == Place::Other {
        word.extend(next);
        return Ok(());
    }
    match next {
        Some(c @ ('\\' | '"' | '\'')) => word.push(c),
        Some('s') => word.push(' '),
        Some('t') => word.push('\t'),
        Some('n') => word.push('\n'),
        Some(c @ ('a' | 'b' | 'f' | 'r' | 'v' | 'x' | 'u' | 'U' | '0'..='7')) => {
            return Err(format!(
                "only systemd decodes \\{c}; double the backslash to keep it, or name the member's process with --pid"
            ));
        }
        _ if place == Place::Environment => {
            let reason = "systemd ignores a line Environment= from an unknown escape on; double the backslash to keep it";
            return Err(reason.to_owned());
        }
        _ => {
            word.push('\\');
            word.extend(next);
        }
    }
    Ok(())
}

/// Splits the value of a variable, or a list of names, into words.
pub(super) fn split_args(text: &str, budget: &mut Budget) -> Result<Vec<String>, String> {
    split(text, Place::Other, budget)
}

/// Splits a string at blanks outside quotes, as systemd does.
fn split(text: &str, place: Place, budget: &mut Budget) -> Result<Vec<String>, String> {
    let mut args = Vec::new();
    let mut finish = |arg: Option<String>| -> Result<(), String> {
        if let Some(arg) = arg {
            budget.spend_on(&arg)?;
            args.push(arg);
        }
        Ok(())
    };
    let mut arg: Option<String> = None;
    let mut quote = None;
    let mut characters = text.chars();
    while let Some(c) = characters.next() {
        match c {
            c if quote == Some(c) => quote = None,
            '\'' | '"' if quote.is_none() => {
                quote = Some(c);
                arg.get_or_insert_default();
            }
            '\\' => unescape(&mut characters, place, arg.get_or_insert_default())?,
            c if BLANKS.contains(&c) && quote.is_none() => finish(arg.take())?,
            c => arg.get_or_insert_default().push(c),
        }
    }
    finish(arg)?;
    if quote.is_none() { Ok(args) } else { Err("a quotation mark is not closed".to_owned()) }
}

/// A word `$NAME` becomes the words of that variable. `${NAME}` stays within its word.
fn expand_variables(
    command: &[String],
    variables: &Variables,
    budget: &mut Budget,
) -> Result<Vec<String>, String> {
    let value = |name: &str, budget: &mut Budget| {
        let value = variables.get(name).map_or("", String::as_str);
        budget.spend_on(value).map(|()| value)
    };
    let mut expanded = Vec::new();
    for arg in command {
        if let Some(name) =
            arg.strip_prefix('$').filter(|reference| !reference.starts_with(['{', '$']))
        {
            expanded.extend(split_args(value(name, budget)?, budget)?);
            continue;
        }
        let mut text = String::new();
        let mut rest = arg.as_str();
        while let Some((before, after)) = rest.split_once('$') {
            let (part, tail) = match after.strip_prefix('{') {
                Some(inner) => {
                    let (name, tail) = inner.split_once('}').ok_or("a ${ is not closed")?;
                    (value(name, budget)?, tail)
                }
                None => ("$", after.strip_prefix('$').unwrap_or(after)),
            };
            text.extend([before, part]);
            rest = tail;
        }
        expanded.push(text + rest);
    }
    Ok(expanded)
}
