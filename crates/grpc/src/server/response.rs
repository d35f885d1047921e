//! The header fields of responses, and the whole response to a rejected request.

use api::{Code, Status};
use http2::{Field, Server, StreamId};

use super::HeadRejection;

const GRPC: Field<'static> = Field::indexed("content-type", b"application/grpc");
const GRPC_PROTO: Field<'static> = Field::indexed("content-type", b"application/grpc+proto");
const PLAIN_TEXT: Field<'static> = Field::indexed("content-type", b"text/plain; charset=utf-8");
const GZIP: Field<'static> = Field::indexed("grpc-encoding", b"gzip");

/// The trailers of a call that succeeded.
pub const TRAILERS_OK: [Field<'static>; 1] = [Field::indexed("grpc-status", b"0")];

/// The `content-type` of a response, for a request with this
/// [`Head::proto_subtype`](super::Head::proto_subtype).
#[inline]
#[must_use]
pub const fn content_type(proto_subtype: bool) -> Field<'static> {
    if proto_subtype { GRPC_PROTO } else { GRPC }
}

/// The headers of a response that has messages. `compresses` announces that they may be compressed.
#[inline]
#[must_use]
pub const fn head_fields(proto_subtype: bool, compresses: bool) -> &'static [Field<'static>] {
    match (proto_subtype, compresses) {
        (false, false) => &[GRPC],
        (false, true) => &[GRPC, GZIP],
        (true, false) => &[GRPC_PROTO],
        (true, true) => &[GRPC_PROTO, GZIP],
    }
}

impl HeadRejection {
    /// Queues the whole response.
    pub fn send(&self, http2: &mut Server, stream: StreamId) {
        let content_type = if self.has_body { PLAIN_TEXT } else { GRPC };
        let status = StatusFields::new(&self.status);
        let fields: Vec<Field<'_>> = std::iter::once(content_type).chain(status.fields()).collect();
        http2.send_headers(stream, self.http_status, &fields, !self.has_body);
        // DIFF(etcd): grpc-go's response has no body.
        if self.has_body {
            let text = format!("{}\n", self.status.message);
            http2.send_data(stream, text.as_bytes(), true);
        }
    }
}

/// The header fields of a status. This owns the encoded message.
#[derive(Debug)]
pub struct StatusFields {
    code: Code,
    message: String,
}

impl StatusFields {
    /// Encodes the message of `status`.
    #[inline]
    #[must_use]
    pub fn new(status: &Status) -> Self {
        Self { code: status.code, message: percent_encode(&status.message) }
    }

    /// `grpc-status` and `grpc-message`. An empty message is left out, as in grpc-go.
    #[inline]
    pub fn fields(&self) -> impl Iterator<Item = Field<'_>> {
        let code = Field::indexed("grpc-status", self.code.digits().as_bytes());
        let text = Field::literal("grpc-message", self.message.as_bytes());
        let message = if self.message.is_empty() { None } else { Some(text) };
        [Some(code), message].into_iter().flatten()
    }
}

/// Encodes a string for `grpc-message`: printable ASCII except `%` is kept, and any other byte
/// becomes `%` and two hex digits.
fn percent_encode(text: &str) -> String {
    const HEX: &[u8; 16] = b"0123456789ABCDEF";
    let mut out = String::with_capacity(text.len());
    for byte in text.bytes() {
        if matches!(byte, b' '..=b'~') && byte != b'%' {
            out.push(char::from(byte));
        } else {
            out.push('%');
            out.push(char::from(HEX[usize::from(byte >> 4)]));
            out.push(char::from(HEX[usize::from(byte & 0xf)]));
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_percent_encoded() {
        assert_eq!(percent_encode("a b~"), "a b~");
        assert_eq!(percent_encode("100%\n"), "100%25%0A");
        assert_eq!(percent_encode("é"), "%C3%A9");
    }
}
