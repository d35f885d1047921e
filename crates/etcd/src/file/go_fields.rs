//! Keys that are the names of fields in etcd's Go struct, such as `ClientTLSInfo`.
//!
//! etcd documents none of them, but its JSON decoder fills them. Some restrict access, and
//! `CRLFile` is the only way to name a revocation list in etcd's file. Each key that takes effect
//! in etcd does so here. Each other one gets a warning, or is rejected if it is critical.

use server::tls::CipherSuite;
use settings::types::Urls;
use settings::{Declaration, Given, Setting, Source, table};

use super::value::{join_names, parse_integer, scalar, to_text};
use super::yaml::{Node, Value};
use super::{Contents, ERRORS_MAX, fold_case, in_precedence_order};

/// Lists of Go's `url.URL`, and their flags. The key with the flag's name takes precedence.
static URL_FIELDS: [(&str, &Setting<Urls>); 6] = [
    ("listenpeerurls", &table::LISTEN_PEER_URLS),
    ("listenclienturls", &table::LISTEN_CLIENT_URLS),
    ("listenclienthttpurls", &table::LISTEN_CLIENT_HTTP_URLS),
    ("listenmetricsurls", &table::LISTEN_METRICS_URLS),
    ("advertisepeerurls", &table::INITIAL_ADVERTISE_PEER_URLS),
    ("advertiseclienturls", &table::ADVERTISE_CLIENT_URLS),
];

/// Fields that etcd overwrites, or adds to a list that allows everything, and the keys to use
/// instead.
const OVERRIDDEN_FIELDS: [(&str, &str); 4] = [
    ("clientautotls", "client-transport-security.auto-tls"),
    ("peerautotls", "peer-transport-security.auto-tls"),
    ("hostwhitelist", "host-whitelist"),
    ("cors", "cors"),
];

/// The same for the fields of `ClientTLSInfo` and `PeerTLSInfo`, with the keys of their sections.
const OVERRIDDEN_TLS_FIELDS: [(&str, &str); 9] = [
    ("certfile", "cert-file"),
    ("keyfile", "key-file"),
    ("clientcertfile", "client-cert-file"),
    ("clientkeyfile", "client-key-file"),
    ("trustedcafile", "trusted-ca-file"),
    ("clientcertauth", "client-cert-auth"),
    ("allowedcns", "allowed-cn"),
    ("allowedhostnames", "allowed-hostname"),
    ("skipclientsanverify", "skip-client-san-verification"),
];

/// Whether this module reads a key of the top level. `name` is folded.
pub(super) fn is_go_field(name: &str, node: &Node) -> bool {
    match name {
        "clienttlsinfo" | "peertlsinfo" => true,
        "cors" => matches!(node.value, Value::Section(_)),
        _ => {
            URL_FIELDS.iter().any(|(field, _)| *field == name)
                || OVERRIDDEN_FIELDS.iter().any(|(field, _)| *field == name)
        }
    }
}

impl Contents {
    /// Reads a key for which [`is_go_field`] holds. All other keys must have been read.
    pub(super) fn read_go_field(&mut self, key: &str, node: &Node) {
        let name = fold_case(key);
        if node.is_null() {
            return;
        }
        if let Some((_, replacement)) = OVERRIDDEN_FIELDS.iter().find(|(field, _)| *field == name) {
            self.read_overridden(key, node, replacement);
        } else if let Some(&(_, flag)) = URL_FIELDS.iter().find(|(field, _)| *field == name) {
            match self.non_empty_value(flag) {
                Some(_) => self.warn_without_effect(key, node, &format!("only {}", flag.name)),
                None => self.set(flag, key, node, urls(flag, node)),
            }
        } else if let Value::Section(entries) = &node.value {
            let side = if name == "peertlsinfo" { "peer" } else { "client" };
            for (field, node) in
                in_precedence_order(entries).into_iter().filter(|(_, node)| !node.is_null())
            {
                self.read_tls_field(side, &fold_case(field), &format!("{key}.{field}"), node);
            }
        } else {
            self.add_error(&format!("line {}: {key} must be a section with keys", node.line));
        }
    }

    fn read_tls_field(&mut self, side: &str, name: &str, key: &str, node: &Node) {
        let flag: &'static Declaration = match (name, side) {
            ("crlfile", "client") => &table::CLIENT_CRL_FILE,
            ("crlfile", "peer") => &table::PEER_CRL_FILE,
            ("allowedcn", "client") => &table::CLIENT_CERT_ALLOWED_CN,
            ("allowedcn", "peer") => &table::PEER_CERT_ALLOWED_CN,
            ("allowedhostname", "client") => &table::CLIENT_CERT_ALLOWED_HOSTNAME,
            ("allowedhostname", "peer") => &table::PEER_CERT_ALLOWED_HOSTNAME,
            ("ciphersuites", "client") => &table::CLIENT_CIPHER_SUITES,
            ("ciphersuites", "peer") => &table::PEER_CIPHER_SUITES,
            ("servername", "peer") => &table::PEER_SERVER_NAME,
            ("insecureskipverify", "peer") => &table::PEER_INSECURE_SKIP_TLS_VERIFY,
            ("minversion", _) => return self.read_overridden(key, node, "tls-min-version"),
            ("maxversion", _) => return self.read_overridden(key, node, "tls-max-version"),
            _ => {
                let Some((_, replacement)) =
                    OVERRIDDEN_TLS_FIELDS.iter().find(|(field, _)| *field == name)
                else {
                    return self.add_unknown_key(key, node);
                };
                let replacement = format!("{side}-transport-security.{replacement}");
                return self.read_overridden(key, node, &replacement);
            }
        };
        let text = match (name, scalar(node)) {
            ("ciphersuites", _) => self.cipher_suite_names(key, node),
            // One name, even if it has a comma.
            ("allowedcn" | "allowedhostname", Some(allowed_name)) if !allowed_name.is_empty() => {
                Ok(Some(join_names(&[allowed_name])))
            }
            _ => to_text(flag, node),
        };
        self.set(flag, key, node, text);
    }

    /// Converts cipher suite IDs to names. Go skips unknown IDs.
    fn cipher_suite_names(&mut self, key: &str, node: &Node) -> Result<Option<String>, String> {
        let type_error = "expected a list of numbers of cipher suites, like [0xc02f]";
        let Value::List(items) = &node.value else { return Err(type_error.to_owned()) };
        let mut names = Vec::new();
        for item in items {
            let number = scalar(item).and_then(parse_integer).and_then(|id| u16::try_from(id).ok());
            let number = number.ok_or(type_error)?;
            match CipherSuite::name_of(number) {
                Some(name) => names.push(name),
                None => self.add_warning(format!(
                    "{key} (line {}): skipping the unknown cipher suite {number:#06x}",
                    node.line
                )),
            }
        }
        // An empty list would allow all suites.
        if names.is_empty() && !items.is_empty() {
            return Err("none of these cipher suites is known".to_owned());
        }
        Ok(Some(names.join(",")))
    }

    /// Adds a setting. If another key has given it another value, one of two restrictions would be
    /// lost, which is an error.
    fn set(
        &mut self,
        flag: &'static Declaration,
        key: &str,
        node: &Node,
        text: Result<Option<String>, String>,
    ) {
        let line = node.line;
        let text = match text {
            Ok(Some(text)) if !text.is_empty() => text,
            Ok(_) => return,
            Err(reason) => return self.add_error(&format!("line {line}: {key}: {reason}")),
        };
        if let Some(other) = self.non_empty_value(flag).filter(|other| other.text != text) {
            // Any number of keys may contradict one huge value, which each error would copy.
            if self.errors.len() < ERRORS_MAX {
                self.add_error(&format!(
                    "line {line}: {key} contradicts {other}; remove one of them"
                ));
            }
            return;
        }
        let source = Source::File { key: key.to_owned(), line };
        self.assign(Given { setting: flag, text, source });
    }

    /// The value of a flag, unless it is missing or empty.
    fn non_empty_value(&self, flag: &Declaration) -> Option<&Given> {
        let last = &self.values.0[*self.last_assignments.get(flag.name)?];
        Some(last).filter(|assignment| !assignment.text.is_empty())
    }

    /// Reads a field that etcd overwrites with the setting whose key is `replacement`.
    fn read_overridden(&mut self, key: &str, node: &Node, replacement: &str) {
        self.warn_without_effect(key, node, replacement);
        let has_key = |setting: &&Declaration| setting.file_key().as_deref() == Some(replacement);
        let meaning = settings::all().find(has_key).and_then(|setting| {
            let text = match (&node.value, scalar(node).and_then(parse_integer)) {
                // Go has maps for sets of names, and numbers for the versions of TLS.
                (Value::Section(names), _) => {
                    names.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>().join(",")
                }
                (_, Some(0x0303)) => "TLS1.2".to_owned(),
                (_, Some(0x0304)) => "TLS1.3".to_owned(),
                (_, Some(0)) => return None,
                _ => to_text(setting, node).ok()??,
            };
            Some((setting, text))
        });
        self.add_unread(meaning, key, node.line, "etcd does not read that field");
    }

    fn warn_without_effect(&mut self, key: &str, node: &Node, replacement: &str) {
        let text =
            format!("{key} (line {}) has no effect, as in etcd; use {replacement}", node.line);
        self.add_warning(text);
    }
}

/// Converts a list such as `[{Scheme: https, Host: "10.0.0.1:2379"}]`.
fn urls(flag: &Declaration, node: &Node) -> Result<Option<String>, String> {
    let url = |item: &Node| {
        let Value::Section(entries) = &item.value else { return None };
        let part = |name| {
            let entry =
                in_precedence_order(entries).into_iter().rfind(|(key, _)| fold_case(key) == name);
            entry
                .and_then(|(_, node)| if node.is_null() { None } else { scalar(node) })
                .unwrap_or_default()
        };
        Some(format!("{}://{}{}", part("scheme"), part("host"), part("path")))
    };
    let texts: Option<Vec<String>> = match &node.value {
        Value::List(items) => items.iter().map(|item| url(item)).collect(),
        _ => None,
    };
    let type_error =
        || format!("expected a list of sections with Scheme and Host; or use {}", flag.name);
    let text = texts.ok_or_else(type_error)?.join(",");
    to_text(flag, &Node::new(node.line, Value::Scalar { text, is_plain: false }))
}
