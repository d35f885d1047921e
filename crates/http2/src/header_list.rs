//! A header list, decoded into one buffer and checked against RFC 9113 8.

use crate::{ErrorCode, Name, hpack::ENTRY_OVERHEAD, hpack::FieldRef};

/// The decoded and checked headers of a request or response, or its trailers. A connection has one
/// buffer for headers and one for trailers, which the next list overwrites, so that decoding
/// allocates nothing.
#[derive(Clone, Debug, Default)]
pub struct HeaderList {
    /// The values, and the names that [`Name`] does not know, one after another.
    bytes: Vec<u8>,
    fields: Vec<FieldSpan>,
    method: Option<Span>,
    scheme: Option<Span>,
    authority: Option<Span>,
    path: Option<Span>,
    status: Option<u16>,
    content_length: Option<u64>,
}

#[derive(Clone, Copy, Debug)]
struct Span {
    start: u32,
    len: u32,
}

#[derive(Clone, Copy, Debug)]
struct FieldSpan {
    name: Name,
    /// Empty if the name is known.
    text: Span,
    value: Span,
}

impl HeaderList {
    /// `:method`; never empty in [`crate::Event::Headers`].
    pub fn method(&self) -> &[u8] {
        self.span(self.method)
    }

    /// `:path`, as sent; never empty in [`crate::Event::Headers`] unless the method is CONNECT.
    pub fn path(&self) -> &[u8] {
        self.span(self.path)
    }

    /// `:scheme`.
    pub fn scheme(&self) -> &[u8] {
        self.span(self.scheme)
    }

    /// `:authority`, or else `host`; empty when neither was sent.
    pub fn authority(&self) -> &[u8] {
        match self.authority {
            Some(_) => self.span(self.authority),
            None => self.get(Name::Host).unwrap_or_default(),
        }
    }

    /// Whether `:authority` was sent.
    pub fn has_authority(&self) -> bool {
        self.authority.is_some()
    }

    /// `:status`, three digits; 0 if this is not a response.
    pub fn status(&self) -> u16 {
        self.status.unwrap_or(0)
    }

    /// `content-length`; the body is checked against it.
    pub fn content_length(&self) -> Option<u64> {
        self.content_length
    }

    /// The first value of a known field (not of a pseudo-header).
    #[inline]
    pub fn get(&self, name: Name) -> Option<&[u8]> {
        let field = self.fields.iter().find(|field| field.name == name)?;
        Some(self.span(Some(field.value)))
    }

    /// The first value of the field with this (lowercase) name, known or not.
    pub fn find(&self, name: &str) -> Option<&[u8]> {
        self.fields().find(|(_, text, _)| *text == name).map(|(_, _, value)| value)
    }

    /// All fields except the pseudo-headers, in the order sent: name, its text, value.
    pub fn fields(&self) -> impl Iterator<Item = (Name, &str, &[u8])> {
        self.fields.iter().map(|field| {
            let text = match field.name {
                // Only lowercase tokens, which are ASCII, are stored.
                Name::Other => std::str::from_utf8(self.span(Some(field.text))).unwrap_or_default(),
                name => name.text(),
            };
            (field.name, text, self.span(Some(field.value)))
        })
    }

    #[inline]
    pub(crate) fn memory(&self) -> usize {
        self.bytes.capacity() + self.fields.capacity() * size_of::<FieldSpan>()
    }

    fn span(&self, span: Option<Span>) -> &[u8] {
        let Some(Span { start, len }) = span else { return &[] };
        self.bytes.get(start as usize..start as usize + len as usize).unwrap_or_default()
    }

    fn clear(&mut self) {
        self.bytes.clear();
        self.fields.clear();
        self.method = None;
        self.scheme = None;
        self.authority = None;
        self.path = None;
        self.status = None;
        self.content_length = None;
    }

    fn push(&mut self, bytes: &[u8]) -> Span {
        let start = self.bytes.len() as u32;
        self.bytes.extend_from_slice(bytes);
        Span { start, len: bytes.len() as u32 }
    }
}

/// The kind of header list that a block contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ListKind {
    Request,
    Response,
    Trailers,
}

/// Why a list that was decoded cannot be used. This is a stream error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ListError {
    Malformed,
    TooLarge,
}

/// Returns the stream error, if any, of a message with these headers. With `end` there is no body,
/// so `content_length` must not be above 0.
pub(crate) fn header_error(
    validity: Result<(), ListError>,
    end: bool,
    content_length: Option<u64>,
) -> Option<ErrorCode> {
    match validity {
        // grpc-go rejects an oversized header list with this code.
        Err(ListError::TooLarge) => Some(ErrorCode::FRAME_SIZE_ERROR),
        Err(ListError::Malformed) => Some(ErrorCode::PROTOCOL_ERROR),
        Ok(()) if end && content_length.is_some_and(|length| length > 0) => {
            Some(ErrorCode::PROTOCOL_ERROR)
        }
        Ok(()) => None,
    }
}

/// Collects a block's fields into a [`HeaderList`] and checks each.
pub(crate) struct ListBuilder<'a> {
    head: &'a mut HeaderList,
    kind: ListKind,
    /// What is left of the limit on the list's size, in bytes.
    bytes_remaining: usize,
    saw_regular_field: bool,
    error: Option<ListError>,
}

impl<'a> ListBuilder<'a> {
    pub(crate) fn new(head: &'a mut HeaderList, kind: ListKind, list_max: usize) -> Self {
        head.clear();
        Self { head, kind, bytes_remaining: list_max, saw_regular_field: false, error: None }
    }

    pub(crate) fn add(&mut self, field: FieldRef<'_>) {
        let size = field.text.len() + field.value.len() + ENTRY_OVERHEAD;
        match self.bytes_remaining.checked_sub(size) {
            Some(bytes_remaining) => self.bytes_remaining = bytes_remaining,
            None => {
                self.bytes_remaining = 0;
                self.error = Some(ListError::TooLarge);
            }
        }
        if self.error.is_some() {
            return;
        }
        if self.accept(field).is_none() {
            self.error = Some(ListError::Malformed);
        }
    }

    /// Returns the result of the checks, after the last field.
    pub(crate) fn finish(self) -> Result<(), ListError> {
        let is_complete = match self.kind {
            ListKind::Request => self.is_request_complete(),
            ListKind::Response => self.head.status.is_some(),
            ListKind::Trailers => true,
        };
        match self.error {
            Some(error) => Err(error),
            None if !is_complete => Err(ListError::Malformed),
            None => Ok(()),
        }
    }

    /// Checks and stores a field; `None` if it makes the list malformed.
    fn accept(&mut self, field: FieldRef<'_>) -> Option<()> {
        if !field.value_allowed {
            return None;
        }
        if field.text.first() == Some(&b':') {
            return self.accept_pseudo(field);
        }
        if !field.name_allowed {
            return None;
        }
        self.saw_regular_field = true;
        match field.name {
            Name::Te if field.value != b"trailers" => return None,
            Name::ContentLength => {
                let length = parse_decimal(field.value)?;
                if self.head.content_length.is_some_and(|other| other != length) {
                    return None;
                }
                self.head.content_length = Some(length);
            }
            _ => {}
        }
        let text = match field.name {
            Name::Other => self.head.push(field.text),
            _ => Span { start: 0, len: 0 },
        };
        let value = self.head.push(field.value);
        self.head.fields.push(FieldSpan { name: field.name, text, value });
        Some(())
    }

    /// Stores a pseudo-header. They come first, each at most once, and only those of this kind of
    /// list (RFC 9113 8.3).
    fn accept_pseudo(&mut self, field: FieldRef<'_>) -> Option<()> {
        if self.saw_regular_field || self.kind == ListKind::Trailers {
            return None;
        }
        if self.kind == ListKind::Response {
            if field.name != Name::Status || self.head.status.is_some() {
                return None;
            }
            self.head.status = Some(parse_status(field.value)?);
            return Some(());
        }
        let value = self.head.push(field.value);
        let slot = match field.name {
            Name::Method => &mut self.head.method,
            Name::Scheme => &mut self.head.scheme,
            Name::Authority => &mut self.head.authority,
            Name::Path => &mut self.head.path,
            _ => return None,
        };
        let is_duplicate = slot.replace(value).is_some();
        if is_duplicate { None } else { Some(()) }
    }

    fn is_request_complete(&self) -> bool {
        let head = &*self.head;
        let is_non_empty = |span: Option<Span>| span.is_some_and(|span| span.len > 0);
        if head.method() == b"CONNECT" {
            return is_non_empty(head.authority) && head.scheme.is_none() && head.path.is_none();
        }
        is_non_empty(head.method) && is_non_empty(head.scheme) && is_non_empty(head.path)
    }
}

/// Parses a status of three digits, from 100 on. HTTP/2 does not allow 101.
fn parse_status(text: &[u8]) -> Option<u16> {
    let digits = <[u8; 3]>::try_from(text).ok()?;
    let status = parse_decimal(&digits).and_then(|status| u16::try_from(status).ok())?;
    if status >= 100 && status != 101 { Some(status) } else { None }
}

fn parse_decimal(text: &[u8]) -> Option<u64> {
    if text.is_empty() || !text.iter().all(u8::is_ascii_digit) {
        return None;
    }
    text.iter()
        .try_fold(0u64, |value, digit| value.checked_mul(10)?.checked_add(u64::from(digit - b'0')))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::field;

    fn check(kind: ListKind, fields: &[(&str, &str)]) -> Result<HeaderList, ListError> {
        let mut head = HeaderList::default();
        let mut builder = ListBuilder::new(&mut head, kind, 1000);
        for (name, value) in fields {
            builder.add(FieldRef {
                name: Name::of(name.as_bytes()),
                text: name.as_bytes(),
                value: value.as_bytes(),
                name_allowed: field::is_name_allowed(name.as_bytes()),
                value_allowed: field::is_value_allowed(value.as_bytes()),
            });
        }
        builder.finish().map(|()| head)
    }

    const CALL: [(&str, &str); 4] =
        [(":method", "POST"), (":scheme", "http"), (":path", "/a"), (":authority", "b")];

    fn with(more: &[(&'static str, &'static str)]) -> Vec<(&'static str, &'static str)> {
        CALL.iter().chain(more).copied().collect()
    }

    #[test]
    fn a_request_reads_back() {
        let fields = with(&[("te", "trailers"), ("x-a", "1"), ("token", "t"), ("x-a", "2")]);
        let head = check(ListKind::Request, &fields).expect("a good list");
        assert_eq!(
            (head.method(), head.scheme(), head.path(), head.authority()),
            (&b"POST"[..], &b"http"[..], &b"/a"[..], &b"b"[..])
        );
        assert_eq!(head.get(Name::Token), Some(&b"t"[..]));
        assert_eq!(head.get(Name::UserAgent), None);
        assert_eq!(head.find("x-a"), Some(&b"1"[..]));
        let names: Vec<&str> = head.fields().map(|(_, text, _)| text).collect();
        assert_eq!(names, ["te", "x-a", "token", "x-a"]);
    }

    #[test]
    fn host_stands_in_for_authority() {
        let fields = [CALL[0], CALL[1], CALL[2], ("host", "h")];
        assert_eq!(check(ListKind::Request, &fields).expect("a good list").authority(), b"h");
    }

    #[test]
    fn malformed_requests() {
        for (list, reason) in [
            (vec![CALL[0], CALL[1]], "no path"),
            (vec![CALL[0], CALL[2]], "no scheme"),
            (vec![CALL[1], CALL[2]], "no method"),
            (vec![CALL[0], CALL[1], (":path", "")], "empty path"),
            (with(&[(":path", "/b")]), "path twice"),
            (with(&[(":status", "200")]), "an answer's pseudo-header"),
            (with(&[(":protocol", "x")]), "unknown pseudo-header"),
            (with(&[("a", "b"), (":authority", "b")]), "pseudo-header after a field"),
            (with(&[("A", "b")]), "uppercase"),
            (with(&[("", "b")]), "empty name"),
            (with(&[("a", "b\n")]), "control byte"),
            (with(&[("connection", "close")]), "about the connection"),
            (with(&[("transfer-encoding", "chunked")]), "about the connection"),
            (with(&[("te", "gzip")]), "te"),
            (with(&[("content-length", "1"), ("content-length", "2")]), "two lengths"),
            (with(&[("content-length", "+1")]), "not a number"),
            (with(&[("content-length", "18446744073709551616")]), "too large a number"),
            (vec![(":method", "CONNECT"), (":authority", "a"), (":path", "/")], "CONNECT"),
        ] {
            assert_eq!(
                check(ListKind::Request, &list).err(),
                Some(ListError::Malformed),
                "{reason}"
            );
        }
        let connect = [(":method", "CONNECT"), (":authority", "a")];
        assert!(check(ListKind::Request, &connect).is_ok());
        assert!(check(ListKind::Request, &with(&[("content-length", "7")])).is_ok());
    }

    #[test]
    fn trailers_hold_no_pseudo_headers() {
        assert!(check(ListKind::Trailers, &[("a", "b")]).is_ok());
        assert!(check(ListKind::Trailers, &[]).is_ok());
        assert_eq!(check(ListKind::Trailers, &CALL).err(), Some(ListError::Malformed));
    }

    #[test]
    fn the_list_limit_counts_32_a_field() {
        let fits = with(&[("a", "b"); 24]);
        assert!(check(ListKind::Request, &fits).is_ok());
        let list = with(&[("a", "b"); 25]);
        assert_eq!(check(ListKind::Request, &list).err(), Some(ListError::TooLarge));
    }
}
