//! Guesses whether a value is a secret, which the page shows only on request.
//!
//! This guards against onlookers and shared screens. It is not a permission: the token allows reading every value.

use super::Readable;

/// The ends of names that announce a secret, in lower case and without separators.
const NAMES: [&str; 9] = [
    "password",
    "passwd",
    "passphrase",
    "secret",
    "token",
    "credential",
    "apikey",
    "privatekey",
    "secretkey",
];

/// What may follow such a name without being a secret.
const NOT_TEXTS: [&str; 9] = ["", "\"\"", "{", "{}", "[", "[]", "true", "false", "null"];

/// Returns a sentence that says why the value of this key looks like a secret.
pub(super) fn reason(key: &[u8], value: &Readable) -> Option<&'static str> {
    match &value.kubernetes {
        Some(object) if object.kind == "Secret" => return Some("It is a Kubernetes Secret."),
        // The name of another object, such as the pod `external-secrets`, says nothing about its content.
        Some(_) => {}
        None if String::from_utf8_lossy(key).split(['/', '.', ':']).any(is_secret_name) => {
            return Some("Its key is named like a secret.");
        }
        None => {}
    }
    if value.content.contains("PRIVATE KEY-----") {
        return Some("It contains a private key.");
    }
    has_secret_field(&value.content).then_some("It has a field that is named like a secret.")
}

fn is_secret_name(name: &str) -> bool {
    let letters = name.chars().filter(char::is_ascii_alphabetic);
    let name: String = letters.map(|letter| letter.to_ascii_lowercase()).collect();
    let singular = name.strip_suffix('s').unwrap_or(&name);
    NAMES.iter().any(|end| singular.ends_with(end))
}

/// Whether JSON, YAML or a list of variables gives a text to a field such as `db_password`.
fn has_secret_field(content: &str) -> bool {
    let mut previous = "";
    content.lines().filter_map(|line| line.split_once([':', '='])).any(|(name, text)| {
        let text = text.trim().trim_end_matches(',');
        // A variable of a container has its name in the field before its value.
        let name = if name.trim_matches([' ', '"']) == "value" { previous } else { name };
        previous = text;
        !NOT_TEXTS.contains(&text) && is_secret_name(name)
    })
}

#[cfg(test)]
mod tests {
    use super::reason;
    use crate::readable::render;

    fn is_secret(key: &str, value: &str) -> bool {
        reason(key.as_bytes(), &render(value.as_bytes())).is_some()
    }

    #[test]
    fn secrets_are_found_by_kind_name_and_content() {
        for (key, value) in [
            ("/a", r#"{"apiVersion":"v1","kind":"Secret","data":{"a":"Yg=="}}"#),
            ("/registry/secrets/shop/db", "k8s:enc:aescbc:v1:key:\u{1}"),
            ("/app/DB_PASSWORD", "x"),
            ("/app/api-key.txt", "x"),
            ("/tls", "-----BEGIN EC PRIVATE KEY-----\nAA==\n"),
            ("/config", r#"{"db":{"user":"a","password":"b"}}"#),
            ("/config", "db:\n  clientSecret: b\n"),
            ("/pod", "env:\n- name: DB_PASSWORD\n  value: b\n"),
            ("/env", "HOST=a\nexport ACCESS_TOKEN=b\n"),
        ] {
            assert!(is_secret(key, value), "{key}: {value}");
        }
    }

    #[test]
    fn references_to_secrets_are_shown() {
        for (key, value) in [
            ("/registry/pods/external-secrets/a", r#"{"apiVersion":"v1","kind":"Pod"}"#),
            ("/pod", "env:\n- name: DB_PASSWORD\n  valueFrom:\n    secretKeyRef: {}\n"),
            ("/tokenizer/size", "3"),
            ("/ca", "-----BEGIN CERTIFICATE-----\nAA==\n"),
            ("/config", r#"{"secret":{"secretName":"a"},"mountToken":true,"password":""}"#),
        ] {
            assert!(!is_secret(key, value), "{key}: {value}");
        }
    }
}
