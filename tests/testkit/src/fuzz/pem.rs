//! Reads a PEM file, and checks that its blocks are found again after they were written.

use gotext::pem::{Block, blocks};

pub fn run(data: &[u8]) {
    let parsed: Vec<Block> = blocks(data).collect();
    assert!(parsed.iter().map(|block| block.bytes.len()).sum::<usize>() <= data.len());
    for Block { label, bytes, .. } in parsed {
        // Other labels can be taken for a header, or for the start of another block.
        if !label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b' ') {
            continue;
        }
        let mut text = format!("-----BEGIN {label}-----\n");
        gotext::base64::encode(&bytes, &mut text);
        text.push_str(&format!("\n-----END {label}-----\n"));
        let reparsed: Vec<Block> = blocks(text.as_bytes()).collect();
        assert_eq!(reparsed, [Block { label, has_headers: false, bytes }]);
    }
}
