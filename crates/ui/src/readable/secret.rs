//! Decides whether a value may be a secret of a known kind, which the web UI shows only on request.
//!
//! The text is searched word by word, whatever its syntax, so that one format inside another hides
//! nothing. When in doubt, a value is treated as a secret. This guards against onlookers and shared
//! screens. It is not access control: the token allows reading every value.

use super::{Kind, Readable};

/// Substrings of names that indicate a secret. Names are compared in lower case, with only their
/// letters.
const SECRET_SUBSTRINGS: [&str; 8] = [
    "password",
    "passwd",
    "passphrase",
    "secret",
    "credential",
    "apikey",
    "privatekey",
    "accesskey",
];
/// Name suffixes that indicate a secret, with or without a plural s.
const SECRET_SUFFIXES: [&str; 8] = [
    "token",
    "pwd",
    "keydata",
    "authorization",
    "auths",
    "encryptionkey",
    "signingkey",
    "masterkey",
];
/// Words that indicate a secret wherever they are in a name. They are too short to be searched as
/// substrings.
const SECRET_WORDS: [&str; 5] = ["token", "tokens", "pass", "pwd", "pw"];
/// Name suffixes that indicate only a reference to a secret.
const REFERENCE_SUFFIXES: [&str; 6] = ["name", "ref", "file", "path", "dir", "type"];
/// The fields in which Kubernetes' own kinds refer to secrets.
const KUBERNETES_REFERENCES: [&str; 4] =
    ["secret", "secrets", "imagepullsecrets", "serviceaccounttoken"];
/// What may follow a name without being a secret.
const HARMLESS_LITERALS: [&str; 7] = ["\"\"", "''", "{}", "[]", "true", "false", "null"];
/// What only private keys contain: those of PEM, PGP and age.
const PRIVATE_KEY_MARKERS: [&str; 2] = ["PRIVATE KEY", "AGE-SECRET-KEY-"];
/// What follows the credentials in a data source name of Go's MySQL driver.
const DSN_MARKERS: [&str; 2] = ["@tcp(", "@unix("];

const KUBERNETES_SECRET: &str = "It is a Kubernetes Secret.";

/// Returns a message that says why the value of this key may be a secret.
pub(super) fn reason(key: &[u8], value: &[u8], readable: &Readable) -> Option<&'static str> {
    match &readable.kubernetes {
        Some(object) if object.kind == "Secret" => return Some(KUBERNETES_SECRET),
        // The name of another object, such as the pod `external-secrets`, says nothing about its
        // content.
        Some(_) => {}
        None if String::from_utf8_lossy(key).split(['/', '.', ':']).any(is_secret_name) => {
            return Some("Its key is named like a secret.");
        }
        None => {}
    }
    // These kinds have a fixed schema. Those of other groups, and these two, can hold anything.
    let is_built_in = readable.kubernetes.as_ref().is_some_and(|object| {
        !object.api_version.contains('.')
            && object.kind != "ConfigMap"
            && !object.kind.ends_with("List")
    });
    match readable.kind {
        // The names of protobuf's fields are only in the rendered text.
        Kind::Kubernetes => search(&readable.content, is_built_in),
        _ => search(&String::from_utf8_lossy(value), is_built_in),
    }
}

fn letters(name: &str) -> String {
    name.chars().filter(char::is_ascii_alphabetic).map(|c| c.to_ascii_lowercase()).collect()
}

fn is_secret_name(name: &str) -> bool {
    let has_secret_word = name
        .split(|c: char| !c.is_ascii_alphabetic())
        .any(|word| SECRET_WORDS.iter().any(|secret| word.eq_ignore_ascii_case(secret)));
    let name = letters(name);
    let has_suffix =
        |suffix: &&str| name.ends_with(suffix) || name.trim_end_matches('s').ends_with(suffix);
    (has_secret_word
        || SECRET_SUBSTRINGS.iter().any(|part| name.contains(part))
        || SECRET_SUFFIXES.iter().any(has_suffix))
        && !REFERENCE_SUFFIXES.iter().any(has_suffix)
}

fn is_word_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || "_-.".contains(c)
}

/// The words of a string, each with the remainder after it.
fn words(mut rest: &str) -> impl Iterator<Item = (&str, &str)> {
    std::iter::from_fn(move || {
        let start = &rest[rest.find(is_word_char)?..];
        let word;
        (word, rest) = start.split_at(start.find(|c| !is_word_char(c)).unwrap_or(start.len()));
        Some((word, rest))
    })
}

fn search(text: &str, is_built_in: bool) -> Option<&'static str> {
    if PRIVATE_KEY_MARKERS.iter().any(|marker| text.contains(marker)) {
        return Some("It contains a private key.");
    }
    if DSN_MARKERS.iter().any(|marker| text.contains(marker)) {
        return Some("It contains the login for a database.");
    }
    // JSON within a string has its line breaks and quotation marks escaped.
    let text = text.replace("\\n", "\n").replace('\\', "");
    let mut preceding_words = [""; 3];
    for (word, rest) in words(&text) {
        let [third_last, _, previous] = preceding_words;
        if word == "Secret" && previous == "kind" && !is_built_in {
            return Some(KUBERNETES_SECRET);
        }
        if has_password(rest) || (word.starts_with("eyJ") && word.contains(".eyJ")) {
            return Some("It contains a password in a URL, or a token.");
        }
        let is_set = || {
            let next = || words(rest).next().map(|(next, _)| next);
            // A container's environment variable has its name in one field, and its value in
            // another.
            let is_value = |word: &str| word.eq_ignore_ascii_case("value");
            let is_variable = ["name", "key"].iter().any(|it| previous.eq_ignore_ascii_case(it))
                && (is_value(third_last) || next().is_some_and(is_value));
            let is_reference = is_built_in && KUBERNETES_REFERENCES.contains(&&*letters(word));
            is_variable
                || assigned_value(word, rest).is_some_and(|value| {
                    let is_collection = value.starts_with(['{', '[', '-']) || is_field(value);
                    let refers_to_secret =
                        is_collection && (is_reference || next() == Some("secretName"));
                    !refers_to_secret
                        && !HARMLESS_LITERALS
                            .iter()
                            .any(|literal| starts_with_value(value, literal))
                })
        };
        if is_secret_name(word) && is_set() {
            return Some("It has a field that is named like a secret.");
        }
        preceding_words = [preceding_words[1], previous, word];
    }
    None
}

/// The text from the value on, if `word` is a field, a variable, an element of XML or a flag.
fn assigned_value<'a>(word: &str, rest: &'a str) -> Option<&'a str> {
    let after_sign = rest.trim_start_matches(['"', '\'', ' ', '\t']).strip_prefix([':', '=', '>']);
    let value = match after_sign {
        Some(value) => value.trim_start(),
        None if word.starts_with('-') => rest.trim_start(),
        None => return None,
    };
    if value.is_empty() { None } else { Some(value) }
}

/// Whether a string begins with this value, and not with a longer one.
fn starts_with_value(text: &str, value: &str) -> bool {
    text.strip_prefix(value)
        .is_some_and(|rest| rest.is_empty() || rest.starts_with([',', '}', ']', '\r', '\n']))
}

/// Whether a string begins with a YAML field.
fn is_field(text: &str) -> bool {
    text.trim_start_matches(is_word_char).starts_with(':')
}

/// Whether the text after a URL's scheme has a user with a password.
fn has_password(rest: &str) -> bool {
    let authority =
        rest.strip_prefix("://").and_then(|rest| rest.split(['/', '"', ' ', '\n']).next());
    authority
        .and_then(|authority| authority.rsplit_once('@'))
        .is_some_and(|(user, _)| user.contains(':'))
}

#[cfg(test)]
mod tests {
    use super::reason;
    use crate::readable::render;

    fn is_secret(key: &str, value: &str) -> bool {
        reason(key.as_bytes(), value.as_bytes(), &render(value.as_bytes(), 1 << 20)).is_some()
    }

    #[test]
    fn secrets_are_found_by_kind_name_and_content() {
        let late = format!(r#"{{"a":[{}1],"password":"b"}}"#, "1,".repeat(200_000));
        for (key, value) in [
            ("/a", r#"{"apiVersion":"v1","kind":"Secret","data":{"a":"Yg=="}}"#),
            ("/a", "apiVersion: v1\ndata:\n  a: Yg==\nkind: Secret\n"),
            ("/registry/secrets/shop/db", "k8s:enc:aescbc:v1:key:\u{1}"),
            ("/app/DB_PASSWORD", "x"),
            ("/app/api-key.txt", "x"),
            ("/tls", "-----BEGIN EC PRIVATE KEY-----\nAA==\n"),
            ("/tls", "\0-----BEGIN EC PRIVATE KEY-----\nAA==\n"),
            ("/config", r#"{"db":{"user":"a","password":"b"}}"#),
            ("/config", "db:\n  clientSecret: b\n"),
            ("/config", "db: {user: a, password: b}\n"),
            ("/config", "password:\n  b\n"),
            ("/config", "password: true story\n"),
            ("/config", "tokens:\n- a\n"),
            ("/config", r#"{"credentials":{"name":"a","key":"b"}}"#),
            ("/config", "<db><password>b</password></db>"),
            ("/config", "url = postgres://a:b@host/db"),
            ("/config", "run --token b"),
            ("/config", "Bearer eyJhbGciOiJub25lIn0.eyJhIjoxfQ."),
            ("/config", &late),
            (
                "/map",
                r#"{"apiVersion":"v1","kind":"ConfigMap","data":{"a":"{\"user\":\"a\",\"password\":\"b\"}"}}"#,
            ),
            (
                "/map",
                r#"{"apiVersion":"v1","kind":"ConfigMap","data":{"a":"secrets:\n- name: b"}}"#,
            ),
            ("/pod", "env:\n- name: DB_PASSWORD\n  value: b\n"),
            (
                "/pod",
                r#"{"apiVersion":"v1","kind":"Pod","env":[{"value":"b","name":"DB_PASSWORD"}]}"#,
            ),
            ("/env", "HOST=a\nexport ACCESS_TOKEN=b\n"),
            ("/env", "GITHUB_TOKEN_PROD=x"),
            ("/env", "DB_PASS=x"),
            ("/run", "app -password x"),
            ("/pair", r#"{"key":"DB_PASSWORD","value":"x"}"#),
            ("/pair", r#"{"Name":"DB_PASSWORD","Value":"x"}"#),
            ("/dsn", "app:x@tcp(db:3306)/shop"),
            ("/s/token-prod", "x"),
            ("/env", "AWS_SECRET_ACCESS_KEY=b\n"),
        ] {
            assert!(is_secret(key, value), "{key}: {value:.200}");
        }
    }

    #[test]
    fn references_to_secrets_are_shown() {
        for (key, value) in [
            ("/registry/pods/external-secrets/a", r#"{"apiVersion":"v1","kind":"Pod"}"#),
            (
                "/pod",
                r#"{"apiVersion":"v1","kind":"Pod","imagePullSecrets":[{"name":"a"}],"serviceAccountToken":{"path":"token"}}"#,
            ),
            ("/pod", "env:\n- name: DB_PASSWORD\n  valueFrom:\n    secretKeyRef: {}\n"),
            ("/tokenizer/size", "3"),
            ("/bypass/passenger", "compass=north"),
            ("/ca", "-----BEGIN CERTIFICATE-----\nAA==\n"),
            ("/config", r#"{"secret":{"secretName":"a"},"mountToken":true,"password":""}"#),
            ("/config", "passwordFile: /a\nurl: https://a@host:1/b:c@d\n"),
        ] {
            assert!(!is_secret(key, value), "{key}: {value}");
        }
    }
}
