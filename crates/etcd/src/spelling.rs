//! Compares values of settings by their meaning, and not by how they were written.

use settings::{Declaration, Kind, Values, table};

/// Writes a valid number or boolean in its plain form, which shows how it was read: `010` is 8.
pub(crate) fn normalize(setting: &Declaration, text: &str) -> String {
    let normalized = match setting.kind {
        Kind::Bool => gotext::parse_bool(text).ok().map(|value| value.to_string()),
        Kind::Int | Kind::Uint | Kind::Uint32 => {
            cobra::goflag::number::<i128>(text).ok().map(|number| number.to_string())
        }
        _ => None,
    };
    normalized.unwrap_or_else(|| text.to_owned())
}

/// Like [`normalize`], and also for durations and lists. The result is only for comparisons.
pub(crate) fn comparable(setting: &Declaration, values: &Values) -> String {
    let text = values.text(setting);
    match setting.kind {
        Kind::Duration => gotext::parse_duration(text).map_or(text.to_owned(), gotext::duration),
        // Feature gates have one entry each.
        _ if setting.is(&table::FEATURE_GATES) => Vec::from_iter(values.all(setting)).join(","),
        Kind::List => {
            let mut items: Vec<&str> = text.split(',').collect();
            items.sort_unstable();
            items.join(",")
        }
        _ => normalize(setting, text),
    }
}

/// Whether a setting has different values. A default that is written out is no difference.
pub(crate) fn differs(setting: &Declaration, left: &Values, right: &Values) -> bool {
    comparable(setting, left) != comparable(setting, right)
}
