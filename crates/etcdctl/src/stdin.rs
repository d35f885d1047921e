//! Reads values and lines from standard input, but no more than a request can hold.
//!
//! DIFF(etcd): upstream etcdctl reads input of any length, and ignores its encoding.

use std::io::{self, BufRead, BufReader, Read, Stdin};

use encoding_rs::{Encoding, UTF_8};

use crate::exit::{ERROR, Exit, INVALID_INPUT};
use crate::output;

/// The refusal of input that has not been read to its end. It has the exit code and the beginning
/// of the client's own refusal.
pub(crate) fn too_large(send_bytes_max: usize) -> Exit {
    let message = format!(
        "rpc error: code = ResourceExhausted desc = trying to send message larger than max ({send_bytes_max} bytes); send less, or raise --max-request-bytes here and on the members"
    );
    Exit::new(ERROR, message)
}

/// Reads all input as one value, which is empty if reading fails.
pub(crate) fn value(send_bytes_max: usize) -> Result<Vec<u8>, Exit> {
    // A value that is only somewhat too large gets the client's error, which has its exact size.
    let bytes_max = (send_bytes_max as u64).saturating_mul(2);
    let mut value = Vec::new();
    match io::stdin().take(bytes_max.saturating_add(1)).read_to_end(&mut value) {
        Ok(len) if len as u64 > bytes_max => return Err(too_large(send_bytes_max)),
        Ok(_) => {}
        Err(_) => value.clear(),
    }
    if Encoding::for_bom(&value).is_some() {
        output::stderr(
            "Warning: the value begins with a byte order mark, which is stored with it; if it is text, save it as UTF-8 without one\n",
        );
    } else if value.strip_suffix(b"\r\n").is_some_and(|line| !line.contains(&b'\n')) {
        output::stderr(
            "Warning: the value ends with CRLF, which is stored with it; pass it as an argument to store it without\n",
        );
    }
    Ok(value)
}

/// The lines of a transaction or of an interactive watch.
pub(crate) struct Lines {
    input: BufReader<Stdin>,
    send_bytes_max: usize,
    /// The number of the line that was read last, from 1.
    pub(crate) number: usize,
}

impl Lines {
    pub(crate) fn new(send_bytes_max: usize) -> Self {
        Self { input: BufReader::new(io::stdin()), send_bytes_max, number: 0 }
    }

    /// Reads a line without its line feed and byte order mark; `None` if the input ends first.
    pub(crate) fn read(&mut self) -> Result<Option<Vec<u8>>, Exit> {
        // An escape sequence has up to ten characters for one byte. The rest is for blanks, flags
        // and comments.
        let bytes_max = (self.send_bytes_max.max(client::SEND_BYTES_MAX) as u64).saturating_mul(11);
        let mut line = Vec::new();
        let read = self.input.by_ref().take(bytes_max).read_until(b'\n', &mut line);
        let len = read.map_err(|error| Exit::new(INVALID_INPUT, error))?;
        let is_complete = line.pop_if(|byte| *byte == b'\n').is_some();
        if !is_complete && len as u64 == bytes_max {
            return Err(too_large(self.send_bytes_max));
        }
        self.number += 1;
        // Lines are not decoded, since keys and values may have any bytes. But no command begins
        // with NUL, as a line of UTF-16 or UTF-32 does within its first two bytes.
        match Encoding::for_bom(&line).filter(|_| self.number == 1) {
            Some((encoding, mark_len)) if encoding == UTF_8 => drop(line.drain(..mark_len)),
            None if !line.iter().take(2).any(|byte| *byte == 0) => {}
            _ => {
                let message = "the input is UTF-16, UTF-32 or binary; save it as UTF-8";
                return Err(Exit::new(INVALID_INPUT, message));
            }
        }
        Ok(is_complete.then_some(line))
    }

    /// The input that has arrived after the last line, up to the size of a request. This does not
    /// wait for more.
    pub(crate) fn unread(self) -> Vec<u8> {
        #[cfg(unix)]
        let waiting_bytes = rustix::io::ioctl_fionread(self.input.get_ref()).unwrap_or(0);
        #[cfg(not(unix))]
        let waiting_bytes = 0;
        let len = (self.input.buffer().len() as u64).saturating_add(waiting_bytes);
        let mut rest = Vec::new();
        // After an error, the bytes before it are all that has arrived.
        let _ = self.input.take(len.min(self.send_bytes_max as u64)).read_to_end(&mut rest);
        rest
    }
}
