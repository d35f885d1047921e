//! Splits input that arrives in chunks into JSON values; syntax errors have the messages of Go's
//! `encoding/json`.

use super::{Error, VALUE_DEPTH_MAX};

/// Collects chunks of input, and returns the JSON values in it one after another.
#[derive(Debug)]
pub struct Values {
    buffer: Vec<u8>,
    /// Where the next value begins. Earlier values stay in the buffer until all complete ones are
    /// returned, so that the rest is moved once for each chunk and not for each value.
    start: usize,
    /// Bytes of the buffer that the scanner has seen.
    scanned: usize,
    scanner: Scanner,
    value_bytes_max: usize,
}

impl Values {
    /// Accepts values of at most `value_bytes_max` bytes.
    #[must_use]
    pub fn new(max: usize) -> Self {
        Self {
            buffer: Vec::new(),
            start: 0,
            scanned: 0,
            scanner: Scanner::default(),
            value_bytes_max: max,
        }
    }

    /// Adds a chunk of the text.
    pub fn push(&mut self, chunk: &[u8]) {
        self.buffer.extend_from_slice(chunk);
    }

    /// The bytes of text that are kept in memory.
    #[must_use]
    pub fn pending(&self) -> usize {
        self.buffer.len()
    }

    /// Returns the next value that is complete, without space around it; `None` if more text is
    /// needed.
    ///
    /// # Errors
    /// If the text is not valid, or a value is too large. No more values can be read after an
    /// error.
    pub fn next_value(&mut self) -> Result<Option<Vec<u8>>, Error> {
        while let Some(byte) = self.buffer.get(self.scanned) {
            match self.scanner.step(*byte)? {
                Step::More if self.scanner.state == State::InString => {
                    self.scanned +=
                        1 + unescaped_len(self.buffer.get(self.scanned + 1..).unwrap_or_default());
                }
                Step::More => self.scanned += 1,
                Step::Last => {
                    self.scanned += 1;
                    return Ok(Some(self.take_value()));
                }
                Step::AfterValue => return Ok(Some(self.take_value())),
            }
            if self.scanned - self.start > self.value_bytes_max {
                return Err(Error::TooLarge(self.value_bytes_max));
            }
        }
        if self.scanner.is_between_values() {
            // Space before a value need not be kept.
            self.start = self.scanned;
        }
        if self.start > 0 {
            self.buffer = self.buffer.split_off(self.start);
            self.scanned -= std::mem::take(&mut self.start);
        }
        Ok(None)
    }

    /// Returns the next value after the end of the text; `None` if there is only space left.
    ///
    /// # Errors
    /// As [`Values::next_value`], and if the text ends inside a value.
    pub fn finish(&mut self) -> Result<Option<Vec<u8>>, Error> {
        if let Some(value) = self.next_value()? {
            return Ok(Some(value));
        }
        if self.scanner.is_between_values() {
            return Ok(None);
        }
        match self.scanner.step(b' ') {
            Ok(Step::AfterValue) => Ok(Some(self.take_value())),
            _ => Err(Error::UnexpectedEnd),
        }
    }

    fn take_value(&mut self) -> Vec<u8> {
        let start = std::mem::replace(&mut self.start, self.scanned);
        self.scanner = Scanner::default();
        self.buffer.get(start..self.scanned).unwrap_or_default().trim_ascii_start().to_vec()
    }
}

/// How many bytes at the start of `text` stand for themselves in a string. Most of a long value
/// consists of these.
fn unescaped_len(text: &[u8]) -> usize {
    let mut rest = text;
    while let [b' '..=b'!' | b'#'..=b'[' | b']'.., tail @ ..] = rest {
        rest = tail;
    }
    text.len() - rest.len()
}

/// What a byte means for the value.
#[derive(Debug)]
enum Step {
    /// The byte is part of the value.
    More,
    /// The byte is the last one of the value.
    Last,
    /// The byte comes after the value.
    AfterValue,
}

/// What the scanner is inside of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Container {
    Key,
    Member,
    Array,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
enum State {
    #[default]
    BeginValue,
    BeginValueOrEmpty,
    BeginKey,
    BeginKeyOrEmpty,
    EndValue,
    InString,
    Escape,
    /// In a `\u` escape, of which this many digits are missing.
    Unicode(u8),
    Minus,
    Digits,
    Zero,
    Dot,
    Fraction,
    Exponent,
    ExponentSign,
    ExponentDigits,
    /// In a literal, of which `matched_len` letters have been read.
    Literal {
        literal: &'static str,
        matched_len: usize,
    },
}

#[derive(Debug, Default)]
struct Scanner {
    state: State,
    stack: Vec<Container>,
}

impl Scanner {
    /// Whether no value has begun.
    fn is_between_values(&self) -> bool {
        self.state == State::BeginValue && self.stack.is_empty()
    }

    fn transition(&mut self, state: State) -> Result<Step, Error> {
        self.state = state;
        Ok(Step::More)
    }

    fn step(&mut self, byte: u8) -> Result<Step, Error> {
        use State as S;
        match (self.state, byte) {
            (S::BeginValue | S::BeginValueOrEmpty | S::BeginKey | S::BeginKeyOrEmpty, byte)
                if is_space(byte) =>
            {
                Ok(Step::More)
            }
            (S::BeginValueOrEmpty, b']') => self.end_value(byte),
            (S::BeginValue | S::BeginValueOrEmpty, _) => self.begin_value(byte),
            (S::BeginKeyOrEmpty, b'}') => {
                if let Some(top) = self.stack.last_mut() {
                    *top = Container::Member;
                }
                self.end_value(byte)
            }
            (S::BeginKey | S::BeginKeyOrEmpty, b'"') => self.transition(S::InString),
            (S::BeginKey | S::BeginKeyOrEmpty, _) => {
                Err(invalid(byte, "looking for beginning of object key string"))
            }
            (S::EndValue, _) => self.end_value(byte),
            (S::InString | S::Escape | S::Unicode(_), _) => self.string(byte),
            (S::Literal { literal, matched_len }, _) => {
                if literal.as_bytes().get(matched_len) != Some(&byte) {
                    let expected = literal.get(matched_len..=matched_len).unwrap_or_default();
                    let context = format!("in literal {literal} (expecting '{expected}')");
                    return Err(invalid(byte, &context));
                }
                let is_complete = matched_len + 1 == literal.len();
                self.transition(if is_complete {
                    S::EndValue
                } else {
                    S::Literal { literal, matched_len: matched_len + 1 }
                })
            }
            _ => self.number(byte),
        }
    }

    fn begin_value(&mut self, byte: u8) -> Result<Step, Error> {
        match byte {
            b'{' => self.open(byte, Container::Key, State::BeginKeyOrEmpty),
            b'[' => self.open(byte, Container::Array, State::BeginValueOrEmpty),
            b'"' => self.transition(State::InString),
            b'-' => self.transition(State::Minus),
            b'0' => self.transition(State::Zero),
            b'1'..=b'9' => self.transition(State::Digits),
            b't' => self.transition(State::Literal { literal: "true", matched_len: 1 }),
            b'f' => self.transition(State::Literal { literal: "false", matched_len: 1 }),
            b'n' => self.transition(State::Literal { literal: "null", matched_len: 1 }),
            _ => Err(invalid(byte, "looking for beginning of value")),
        }
    }

    fn open(&mut self, byte: u8, container: Container, state: State) -> Result<Step, Error> {
        self.stack.push(container);
        if self.stack.len() > VALUE_DEPTH_MAX {
            return Err(invalid(byte, "exceeded max depth"));
        }
        self.transition(state)
    }

    fn end_value(&mut self, byte: u8) -> Result<Step, Error> {
        let Some(top) = self.stack.last_mut() else { return Ok(Step::AfterValue) };
        if is_space(byte) {
            return self.transition(State::EndValue);
        }
        match (*top, byte) {
            (Container::Key, b':') => {
                *top = Container::Member;
                self.transition(State::BeginValue)
            }
            (Container::Member, b',') => {
                *top = Container::Key;
                self.transition(State::BeginKey)
            }
            (Container::Array, b',') => self.transition(State::BeginValue),
            (Container::Member, b'}') | (Container::Array, b']') => {
                self.stack.pop();
                self.state = State::EndValue;
                Ok(if self.stack.is_empty() { Step::Last } else { Step::More })
            }
            (Container::Key, _) => Err(invalid(byte, "after object key")),
            (Container::Member, _) => Err(invalid(byte, "after object key:value pair")),
            (Container::Array, _) => Err(invalid(byte, "after array element")),
        }
    }

    fn string(&mut self, byte: u8) -> Result<Step, Error> {
        match (self.state, byte) {
            (State::InString, b'"') => self.transition(State::EndValue),
            (State::InString, b'\\') => self.transition(State::Escape),
            (State::InString, 0..0x20) => Err(invalid(byte, "in string literal")),
            (State::InString, _) => Ok(Step::More),
            (State::Escape, b'b' | b'f' | b'n' | b'r' | b't' | b'\\' | b'/' | b'"') => {
                self.transition(State::InString)
            }
            (State::Escape, b'u') => self.transition(State::Unicode(4)),
            (State::Unicode(1), _) if byte.is_ascii_hexdigit() => self.transition(State::InString),
            (State::Unicode(remaining), _) if byte.is_ascii_hexdigit() => {
                self.transition(State::Unicode(remaining.saturating_sub(1)))
            }
            (State::Unicode(_), _) => Err(invalid(byte, "in \\u hexadecimal character escape")),
            _ => Err(invalid(byte, "in string escape code")),
        }
    }

    fn number(&mut self, byte: u8) -> Result<Step, Error> {
        use State as S;
        match (self.state, byte) {
            (S::Minus, b'0') => self.transition(S::Zero),
            (S::Minus, b'1'..=b'9') => self.transition(S::Digits),
            (S::Minus, _) => Err(invalid(byte, "in numeric literal")),
            (S::Digits, b'0'..=b'9') => Ok(Step::More),
            (S::Digits | S::Zero, b'.') => self.transition(S::Dot),
            (S::Digits | S::Zero | S::Fraction, b'e' | b'E') => self.transition(S::Exponent),
            (S::Dot | S::Fraction, b'0'..=b'9') => self.transition(S::Fraction),
            (S::Dot, _) => Err(invalid(byte, "after decimal point in numeric literal")),
            (S::Exponent, b'+' | b'-') => self.transition(S::ExponentSign),
            (S::Exponent | S::ExponentSign | S::ExponentDigits, b'0'..=b'9') => {
                self.transition(S::ExponentDigits)
            }
            (S::Exponent | S::ExponentSign, _) => {
                Err(invalid(byte, "in exponent of numeric literal"))
            }
            _ => self.end_value(byte),
        }
    }
}

fn is_space(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\r' | b'\n')
}

/// Returns the error for an invalid byte, which is quoted as in Go.
fn invalid(byte: u8, context: &str) -> Error {
    let quoted = match byte {
        b'\'' => r"\'".to_owned(),
        b'"' => "\"".to_owned(),
        b'\\' => r"\\".to_owned(),
        0x07 => r"\a".to_owned(),
        0x08 => r"\b".to_owned(),
        0x0c => r"\f".to_owned(),
        b'\n' => r"\n".to_owned(),
        b'\r' => r"\r".to_owned(),
        b'\t' => r"\t".to_owned(),
        0x0b => r"\v".to_owned(),
        0..0x20 | 0x7f => format!("\\x{byte:02x}"),
        0x80..0xa1 | 0xad => format!("\\u{byte:04x}"),
        _ => char::from(byte).to_string(),
    };
    Error::Invalid(format!("invalid character '{quoted}' {context}"))
}
