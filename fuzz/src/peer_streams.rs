//! Decodes the streams between members. The first byte selects the format, the second is the size
//! of the chunks in which the rest arrives.

use transport::codec::{AppendDecoder, MessageDecoder};

pub fn run(data: &[u8]) {
    let [format, size, bytes @ ..] = data else { return };
    let mut append = AppendDecoder::new(1, 2);
    let mut message =
        if format & 2 == 0 { MessageDecoder::stream() } else { MessageDecoder::snapshot() };
    for part in bytes.chunks(usize::from(*size).max(1)) {
        if format & 1 == 0 {
            append.push(part);
            while let Ok(Some(_)) = append.next_message() {}
        } else {
            message.push(part);
            while let Ok(Some(_)) = message.next_message() {}
        }
    }
}
