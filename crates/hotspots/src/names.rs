//! The names under which requests are counted.

/// Names are distinguished only by this many leading bytes, and by whether they are longer.
pub const NAME_BYTES_MAX: usize = 256;

/// Truncates a name after one byte more than [`NAME_BYTES_MAX`], so that a reader can tell that it
/// was longer.
pub(crate) fn truncate_name(name: &[u8]) -> &[u8] {
    name.get(..=NAME_BYTES_MAX).unwrap_or(name)
}

/// The first two path segments of a key, such as `/registry/pods/`. It is empty if the key has no
/// slash.
#[must_use]
pub fn prefix(key: &[u8]) -> &[u8] {
    let key = truncate_name(key);
    let slashes = (1..).zip(key).filter(|(_, byte)| **byte == b'/');
    let slash_count = if key.starts_with(b"/") { 3 } else { 2 };
    match slashes.take(slash_count).last() {
        Some((end, _)) => &key[..end],
        None => &[],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_has_at_most_two_segments() {
        for (key, expected) in [
            ("/registry/pods/default/web", "/registry/pods/"),
            ("/registry/pods/", "/registry/pods/"),
            ("service/db/leader/x", "service/db/"),
            ("/service/leader", "/service/"),
            ("/key", "/"),
            ("key", ""),
            ("", ""),
        ] {
            assert_eq!(prefix(key.as_bytes()), expected.as_bytes(), "{key}");
        }
        assert_eq!(prefix(format!("a/{}/", "b".repeat(1000)).as_bytes()), b"a/");
    }
}
