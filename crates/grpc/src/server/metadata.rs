//! Checks the metadata of calls: header fields whose names end in `-bin` must be base64.

use api::Status;
use api::error::transport;
use gotext::base64::{self, Alphabet};
use http2::{HeaderList, Name};

/// Rejects headers with invalid base64, as grpc-go does before it looks up the method.
#[inline]
pub(super) fn check(head: &HeaderList) -> Result<(), Status> {
    for (name, text, value) in head.fields() {
        if name == Name::Other
            && text.ends_with("-bin")
            // Padding may be left out.
            && let is_padded = value.len().is_multiple_of(4)
            && let Err(offset) =
                base64::decode(value, Alphabet::Standard, is_padded, &mut Vec::new())
        {
            let reason = format!("illegal base64 data at input byte {offset}");
            return Err(transport::malformed_binary_metadata(value, text.as_bytes(), &reason));
        }
    }
    Ok(())
}
