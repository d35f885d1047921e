//! Finds the unknown names that would drop or change the condition of a transaction if they were
//! ignored like all others.
// DIFF(etcd): etcd ignores them, and then performs the writes that the condition was to guard.

use crate::schema::{Field, Message};

const TXN: &str = "etcdserverpb.TxnRequest";
const COMPARE: &str = "etcdserverpb.Compare";
/// So many letters tell the fields of a comparison apart.
const STEM_LEN: usize = 3;

/// Whether ignoring this name for a value of an enum changes a comparison. Its first value,
/// `default`, applies then.
pub(super) fn changes_enum(message: &Message, name: &str, default: &str) -> bool {
    let means_default = name.is_empty()
        || name.eq_ignore_ascii_case(default)
        || (default == "EQUAL"
            && matches!(&*name.to_ascii_lowercase(), "=" | "==" | "eq" | "equals"));
    message.name == COMPARE && !means_default
}

/// Whether an unknown field of this message can be a part of a condition.
pub(super) fn has_conditions(message: &Message) -> bool {
    [TXN, COMPARE].contains(&message.name)
}

/// Whether an unknown field stands for one that its message lacks. `value` is its JSON, and `lacks`
/// tells whether neither a field nor another of its oneof is given.
pub(super) fn replaces_field(
    message: &Message,
    name: &str,
    value: &[u8],
    lacks: impl Fn(&Field) -> bool,
) -> bool {
    let name = name.to_ascii_lowercase();
    let contains = |text: &[u8]| value.windows(text.len()).any(|window| window == text);
    if message.name == TXN {
        // An operation has a key too, but only inside a request.
        return contains(br#""target""#) || (contains(br#""key""#) && !contains(b"equest"));
    }
    let is_default = [&b"null"[..], b"0", br#""0""#, br#""""#, b"false"].contains(&value);
    let stands_for = |field: &Field| {
        name.starts_with(&field.name[..STEM_LEN])
            || match field.name {
                "result" => name.starts_with("op"),
                "range_end" => name.ends_with("end") || name.contains("prefix"),
                "mod_revision" => name.starts_with("rev") || name.contains("revision"),
                _ => false,
            }
    };
    !is_default && message.fields.iter().any(|field| stands_for(field) && lacks(field))
}

#[cfg(test)]
mod tests {
    use crate::json::decode;
    use crate::schema::ROUTES;

    fn is_accepted(fields: &str) -> bool {
        let txn = ROUTES.iter().find(|route| route.path == "/v3/kv/txn").expect("a route").input;
        let text = format!(r#"{{{fields}, "success": [{{"request_put": {{"key": "YQ=="}}}}]}}"#);
        decode(txn, text.as_bytes()).is_ok()
    }

    fn is_comparison_accepted(fields: &str) -> bool {
        is_accepted(&format!(r#""compare": [{{"key": "YQ==", {fields}}}]"#))
    }

    #[test]
    fn a_misspelt_condition_is_rejected() {
        for name in ["compares", "Compare", "if"] {
            assert!(!is_accepted(&format!(r#""{name}": [{{"key": "YQ==", "version": 1}}]"#)));
        }
        for fields in [
            r#""result": "NOTEQUAL""#,
            r#""result": "less""#,
            r#""Result": "LESS""#,
            r#""op": "LESS""#,
            r#""target": "CREATE_REVISION", "create_revision": 2"#,
            r#""Target": "MOD", "mod_revision": 2"#,
            r#""target": "MOD", "modrevision": 2"#,
            r#""target": "MOD", "revision": 2"#,
            r#""target": "VALUE", "val": "YQ==""#,
            r#""rangeend": "Yg==", "version": 0"#,
        ] {
            assert!(!is_comparison_accepted(fields), "{fields}");
        }
    }

    #[test]
    fn unknown_names_that_change_no_condition_are_ignored() {
        for fields in [r#""timeout": 5"#, r#""compares": []"#, r#""trace": {"id": "7"}"#] {
            assert!(is_accepted(fields), "{fields}");
        }
        for fields in [
            r#""result": "equal", "target": "version", "version": 1"#,
            r#""result": "=""#,
            r#""target": "CREATE", "comment": "a lock""#,
            r#""target": "CREATE", "createrevision": 0"#,
            r#""target": "MOD", "created_by": "me", "mod_revision": 2"#,
        ] {
            assert!(is_comparison_accepted(fields), "{fields}");
        }
    }
}
