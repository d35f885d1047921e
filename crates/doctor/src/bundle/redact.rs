//! Removes secrets from what goes into a support bundle. What cannot be told from a secret is
//! removed too.

use serde_json::Value;
use settings::Kind;

const REDACTED: &str = "(secret)";
/// A text setting is secret if its name has one of these. `--discovery-user` may hold a password.
const SECRET_WORDS: [&str; 3] = ["password", "token", "user"];

/// Removes the logins and queries of URLs. Errors also name an address without its scheme, so a
/// login is whatever precedes an `@`. JSON and metrics stay valid.
pub(super) fn text(text: &str) -> String {
    let is_boundary = |character: char| character.is_whitespace() || character == '"';
    let mut result = String::with_capacity(text.len());
    for part in text.split_inclusive(is_boundary) {
        let word = part.trim_end_matches(is_boundary).trim_end_matches('\\');
        result.push_str(&without_query(&without_logins(word)));
        result.push_str(&part[word.len()..]);
    }
    result
}

fn without_logins(word: &str) -> String {
    let parts = word.split("://").map(|part| match part.rsplit_once('@') {
        Some((_, host)) => format!("{REDACTED}@{host}"),
        None => part.to_owned(),
    });
    parts.collect::<Vec<_>>().join("://")
}

fn without_query(word: &str) -> String {
    match word.split_once(['?', '#']) {
        Some((url, _)) if url.contains("://") => format!("{url}?{REDACTED}"),
        _ => word.to_owned(),
    }
}

/// The value of a setting, if the setting is known and not secret.
fn value<'a>(name: &str, value: &'a str) -> &'a str {
    let name = name.strip_prefix("experimental-").unwrap_or(name);
    let is_public = settings::find(name).is_some_and(|setting| {
        setting.kind != Kind::Text || !SECRET_WORDS.iter().any(|word| name.contains(word))
    });
    if is_public || value.is_empty() { value } else { REDACTED }
}

/// A command line, which begins with the binary. A value follows its flag after `=`, or as the
/// next word, even if it begins with a dash.
pub(super) fn command_line(arguments: &[String]) -> Vec<String> {
    let mut arguments = arguments.iter();
    let mut result: Vec<String> = arguments.next().into_iter().cloned().collect();
    while let Some(argument) = arguments.next() {
        let (flag, attached) = match argument.split_once('=') {
            Some((flag, text)) => (flag, Some(text)),
            None => (argument.as_str(), None),
        };
        let name = flag.trim_start_matches('-');
        let is_switch = settings::find_flag(name).is_some_and(|flag| flag.kind == Kind::Bool);
        result.push(match attached {
            _ if name == flag => REDACTED.to_owned(),
            Some(text) => format!("{flag}={}", value(name, text)),
            None if is_switch => flag.to_owned(),
            // An unknown switch takes the next flag for its value, whose own is then a stray word.
            None => format!("{flag}={}", value(name, arguments.next().map_or("", String::as_str))),
        });
    }
    result
}

/// The settings in a response of `/debug/settings`, by their names.
pub(super) fn settings(page: &Value) -> Value {
    let lists = page.as_object().into_iter().flat_map(|page| page.values());
    let entries = lists.filter_map(Value::as_array).flatten().filter_map(|entry| {
        let name = entry["name"].as_str()?;
        Some((name, value(name, entry["value"].as_str()?)))
    });
    entries.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_lose_their_logins_and_queries() {
        for (input, expected) in [
            ("at http://a:1/b is m?", "at http://a:1/b is m?"),
            ("https://u:p@a:1", "https://(secret)@a:1"),
            ("a=http://u:p@/,?@a,b=http://t@b", "a=http://(secret)@a,b=http://(secret)@b"),
            ("u:p@a:1: refused", "(secret)@a:1: refused"),
            ("s3://b/c?key=k more", "s3://b/c?(secret) more"),
            (r#"m{to="http://u:p@a"} 1"#, r#"m{to="http://(secret)@a"} 1"#),
            (r#""\"http://a?k\"""#, r#""\"http://a?(secret)\"""#),
        ] {
            assert_eq!(text(input), expected);
        }
    }

    #[test]
    fn a_command_line_keeps_only_the_values_of_known_public_settings() {
        for (line, expected) in [
            ("--name a -pre-vote --auth-token-ttl=5", "--name=a -pre-vote --auth-token-ttl=5"),
            ("--experimental-max-learners 2", "--experimental-max-learners=2"),
            ("--discovery-password --x=y", "--discovery-password=(secret)"),
            ("-discovery-user=a:b", "-discovery-user=(secret)"),
            ("--initial-cluster-token t", "--initial-cluster-token=(secret)"),
            ("--discovery https://a/token", "--discovery=(secret)"),
            ("--unknown --discovery-token t", "--unknown=(secret) (secret)"),
        ] {
            let arguments: Vec<_> = ["etcd"].into_iter().chain(line.split(' ')).collect();
            let arguments: Vec<_> = arguments.into_iter().map(str::to_owned).collect();
            assert_eq!(command_line(&arguments)[1..].join(" "), expected);
        }
    }
}
