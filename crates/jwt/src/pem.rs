//! Finds the keys in a PEM file. The type of a block is determined by its contents, not by its
//! label.

/// Returns the contents of the blocks that can be keys or certificates; `None` if there is no such
/// block.
// DIFF(etcd): etcd reads only the first block. openssl writes the parameters of a curve before the
// key, and a certificate and its key often share a file.
pub(crate) fn blocks(text: &[u8]) -> Option<impl Iterator<Item = Vec<u8>>> {
    let blocks = gotext::pem::blocks(text).filter(|block| block.label != "EC PARAMETERS");
    let mut blocks = blocks.map(|block| block.bytes).peekable();
    if blocks.peek().is_some() { Some(blocks) } else { None }
}
