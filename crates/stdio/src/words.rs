//! Converts between the system's strings, such as arguments and paths, and the bytes that the tools
//! work with.
//!
//! On Unix these strings are any bytes. On Windows they are text, so bytes that are not UTF-8 are
//! replaced, as in Go.

use std::borrow::Cow;
use std::ffi::{OsStr, OsString};

/// The words of the command line, beginning with the program's name.
#[must_use]
pub fn arguments() -> Vec<Vec<u8>> {
    std::env::args_os().map(OsString::into_encoded_bytes).collect()
}

/// The system's string for these bytes.
#[must_use]
pub fn os_str(bytes: &[u8]) -> Cow<'_, OsStr> {
    #[cfg(unix)]
    return Cow::Borrowed(std::os::unix::ffi::OsStrExt::from_bytes(bytes));
    #[cfg(windows)]
    as_text(bytes)
}

#[cfg(any(windows, test))]
fn as_text(bytes: &[u8]) -> Cow<'_, OsStr> {
    match String::from_utf8_lossy(bytes) {
        Cow::Borrowed(text) => Cow::Borrowed(text.as_ref()),
        Cow::Owned(text) => Cow::Owned(text.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_kept_on_every_system_and_other_bytes_on_unix() {
        for convert in [os_str, as_text] {
            assert_eq!(convert("C:\\sé 鍵".as_bytes()), OsStr::new("C:\\sé 鍵"));
        }
        assert_eq!(as_text(b"a\xffb"), OsStr::new("a\u{fffd}b"));
        #[cfg(unix)]
        assert_eq!(os_str(b"a\xffb").as_encoded_bytes(), b"a\xffb");
    }
}
