//! The operating system's error messages.

use std::io;

/// Formats an error as Go's `syscall.Errno` does: it begins in lower case, and has no number.
#[must_use]
pub fn os_error(error: &io::Error) -> String {
    let mut text = error.to_string();
    if let Some(end) = text.rfind(" (os error ") {
        text.truncate(end);
        if let Some(first) = text.get_mut(..1) {
            first.make_ascii_lowercase();
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_errors_of_the_system_are_rewritten() {
        assert_eq!(os_error(&io::Error::from_raw_os_error(2)), "no such file or directory");
        assert_eq!(os_error(&io::Error::from_raw_os_error(28)), "no space left on device");
        assert_eq!(os_error(&io::Error::other("Too large")), "Too large");
    }
}
