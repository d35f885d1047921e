//! Reads the page `/version` of another member.

/// The value of `name` in a flat JSON object whose strings have no escapes, like a version.
pub(crate) fn field<'a>(json: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = json.split_once(&format!("\"{name}\""))?;
    let rest = rest.trim_start().strip_prefix(':')?.trim_start().strip_prefix('"')?;
    rest.split('"').next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_found() {
        let json = r#"{"etcdserver":"3.7.5","etcdcluster": "3.6.0","storage":"3.6.0"}"#;
        assert_eq!(field(json, "etcdcluster"), Some("3.6.0"));
        assert_eq!(field(json, "etcd"), None);
        assert_eq!(field("", "etcdcluster"), None);
    }
}
