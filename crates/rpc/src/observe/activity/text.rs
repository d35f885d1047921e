//! Writes what clients have sent as text that is safe in a log and on a terminal.

use api::service::Rpc;

/// The text of a key or a name in the hot spots.
pub(crate) fn name_text(bytes: &[u8]) -> String {
    escape(bytes, hotspots::NAME_BYTES_MAX)
}

/// Escapes bytes as Go does between quotes. After `bytes_max` bytes, `…` stands for the rest.
pub(super) fn escape(bytes: &[u8], bytes_max: usize) -> String {
    let (prefix, rest) = bytes.split_at(bytes.len().min(bytes_max));
    let quoted = gotext::quote(prefix);
    format!("{}{}", &quoted[1..quoted.len() - 1], if rest.is_empty() { "" } else { "…" })
}

/// A method with its service, such as `KV/Put`.
pub(super) fn method(rpc: Rpc) -> &'static str {
    let path = rpc.method().path;
    path.rsplit_once('.').map_or(path, |(_, method)| method)
}
