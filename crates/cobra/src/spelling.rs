//! Finds the name that a user has misspelt.

/// The maximum edit distance at which a name is still suggested.
const EDITS_MAX: usize = 3;
/// One edit is allowed per this many bytes of a name. With more edits, short names would match each
/// other.
const BYTES_PER_EDIT: usize = 4;

/// The candidate whose name is closest to `typed`, if it is close enough to be a likely typo. Ties
/// go to the first.
pub fn closest<N: AsRef<str>, T>(
    typed: &str,
    candidates: impl IntoIterator<Item = (N, T)>,
) -> Option<T> {
    closest_within(EDITS_MAX, typed, candidates)
}

/// Like [`closest`], with at most this many edits.
pub fn closest_within<N: AsRef<str>, T>(
    max_edits: usize,
    typed: &str,
    candidates: impl IntoIterator<Item = (N, T)>,
) -> Option<T> {
    let max_edits = (typed.len() / BYTES_PER_EDIT).min(max_edits);
    let score = |(name, candidate): (N, T)| {
        let name = name.as_ref();
        // This avoids computing the edit distance for a long string.
        if name.len().abs_diff(typed.len()) > max_edits {
            return None;
        }
        let edits = if is_transposition(typed, name) { 1 } else { edit_distance(typed, name) };
        if edits <= max_edits { Some((edits, candidate)) } else { None }
    };
    let best = candidates.into_iter().filter_map(score).min_by_key(|(edits, _)| *edits);
    best.map(|(_, candidate)| candidate)
}

/// Whether the strings differ only by a transposition of adjacent bytes.
fn is_transposition(left: &str, right: &str) -> bool {
    let common_prefix_len = left.bytes().zip(right.bytes()).take_while(|(a, b)| a == b).count();
    match (&left.as_bytes()[common_prefix_len..], &right.as_bytes()[common_prefix_len..]) {
        ([a, b, left @ ..], [c, d, right @ ..]) => a == d && b == c && left == right,
        _ => false,
    }
}

/// The Levenshtein distance in bytes.
pub(crate) fn edit_distance(left: &str, right: &str) -> usize {
    let mut row: Vec<usize> = (0..=right.len()).collect();
    for (i, a) in left.bytes().enumerate() {
        let mut diagonal = row[0];
        row[0] = i + 1;
        for (j, b) in right.bytes().enumerate() {
            let above = row[j + 1];
            row[j + 1] = if a == b { diagonal } else { diagonal.min(above).min(row[j]) + 1 };
            diagonal = above;
        }
    }
    row[right.len()]
}

#[cfg(test)]
mod tests {
    use super::closest;

    #[test]
    fn longer_names_allow_a_larger_edit_distance() {
        let names = ["name", "cors", "data-dir", "wal-dir", "listen-client-urls"];
        for (typed, expected) in [
            ("nmae", Some("name")),
            ("nope", None),
            ("port", None),
            ("datadir", Some("data-dir")),
            ("data-dri", Some("data-dir")),
            ("listen-clients-url", Some("listen-client-urls")),
            ("listen-urls", None),
            ("näme", None),
            ("", None),
        ] {
            assert_eq!(closest(typed, names.map(|name| (name, name))), expected, "{typed}");
        }
    }
}
