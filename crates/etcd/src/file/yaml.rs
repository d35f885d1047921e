//! Parses YAML, and therefore also JSON, into a tree of strings.
//!
//! Scalars keep their original text, because their meaning depends on the setting: `010` can be a
//! name or a number. Each value has its line number, for error messages.

use std::collections::HashMap;
use std::rc::Rc;

use granit_parser::{Event, Options, Parser, ScalarStyle, ScanError, Span, StrInput};

/// The deepest nesting of values. Settings need three levels.
const DEPTH_MAX: usize = 32;
/// The parser's anchor ID for a node that has no anchor.
const NO_ANCHOR: usize = 0;

/// A value and the line on which it begins.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) line: usize,
    pub(crate) value: Value,
}

#[derive(Debug)]
pub(crate) enum Value {
    /// `is_plain`: the scalar is not quoted, so `null` and `~` mean that there is no value.
    Scalar {
        text: String,
        is_plain: bool,
    },
    List(Vec<Rc<Node>>),
    /// In the order of the file. A key may occur more than once.
    Section(Vec<(String, Rc<Node>)>),
}

impl Node {
    /// Whether the value is empty: `key:`, `~` or `null`.
    pub(crate) fn is_null(&self) -> bool {
        let Value::Scalar { text, is_plain: true } = &self.value else { return false };
        matches!(text.as_str(), "" | "~" | "null" | "Null" | "NULL")
    }
}

/// Parses the first document of a string; `None` if the text has no document.
pub(crate) fn parse(text: &str) -> Result<Option<Rc<Node>>, String> {
    let mut options = Options::default();
    options.emit_comments = false;
    options.flow_nesting_limit = DEPTH_MAX;
    options.block_nesting_limit = DEPTH_MAX;
    let parser = Parser::new_from_str_with_options(text, options);
    let mut reader = Reader { parser, anchors: HashMap::new() };
    reader.document().map_err(|err| {
        let line = err.marker().line();
        format!("line {line}: {}{}", err.info(), hint(text, line))
    })
}

/// A hint for errors in this line or the one before, if one of them has characters that editors do
/// not show.
pub(super) fn hint(text: &str, line: usize) -> &'static str {
    let mut lines = text.lines().skip(line.saturating_sub(2)).take(2);
    if lines.clone().any(|line| line.trim_start_matches(' ').starts_with('\t')) {
        " (YAML is indented with spaces, not with tabs)"
    } else if lines.any(|line| line.contains('\u{a0}')) {
        " (there is a no-break space, which YAML does not treat as a space)"
    } else {
        ""
    }
}

struct Reader<'a> {
    parser: Parser<'a, StrInput<'a>>,
    /// The nodes that aliases refer to.
    anchors: HashMap<usize, Rc<Node>>,
}

impl<'a> Reader<'a> {
    fn next(&mut self) -> Result<(Event<'a>, Span), ScanError> {
        self.parser.next_event().unwrap_or_else(|| Ok((Event::StreamEnd, Span::default())))
    }

    fn document(&mut self) -> Result<Option<Rc<Node>>, ScanError> {
        loop {
            match self.next()? {
                (Event::StreamStart | Event::DocumentStart(..), _) => {}
                (Event::StreamEnd | Event::DocumentEnd, _) => return Ok(None),
                (event, span) => return self.node(event, span).map(Some),
            }
        }
    }

    /// Parses the node that begins with `event`.
    fn node(&mut self, event: Event<'a>, span: Span) -> Result<Rc<Node>, ScanError> {
        let start = span.start;
        let (value, anchor) = match event {
            Event::Alias(anchor) => {
                let node = self.anchors.get(&anchor).cloned();
                return node.ok_or_else(|| {
                    ScanError::new(start, "an alias refers to a node that contains it")
                });
            }
            Event::Scalar(text, style, anchor, tag) => {
                let is_plain = style == ScalarStyle::Plain && tag.is_none();
                let text = match style {
                    ScalarStyle::Literal | ScalarStyle::Folded => text.trim_end_matches('\n'),
                    _ => &text,
                };
                (Value::Scalar { text: text.to_owned(), is_plain }, anchor)
            }
            Event::SequenceStart(_, anchor, _) => {
                let mut items = Vec::new();
                loop {
                    match self.next()? {
                        (Event::SequenceEnd, _) => break,
                        (event, span) => items.push(self.node(event, span)?),
                    }
                }
                (Value::List(items), anchor)
            }
            Event::MappingStart(_, anchor, _) => (self.section()?, anchor),
            other => return Err(ScanError::new(start, format!("unexpected {other:?}"))),
        };
        let node = Rc::new(Node { line: start.line(), value });
        if anchor != NO_ANCHOR {
            self.anchors.insert(anchor, Rc::clone(&node));
        }
        Ok(node)
    }

    fn section(&mut self) -> Result<Value, ScanError> {
        let mut entries: Vec<(String, Rc<Node>)> = Vec::new();
        loop {
            let (event, span) = self.next()?;
            if event == Event::MappingEnd {
                return Ok(Value::Section(entries));
            }
            let start = span.start;
            let key = self.node(event, span)?;
            let (event, span) = self.next()?;
            let value = self.node(event, span)?;
            match (&key.value, &value.value) {
                // Keys of the section itself take precedence over merged ones.
                (Value::Scalar { text, is_plain: true }, Value::Section(merged))
                    if text == "<<" =>
                {
                    let is_new = |(key, _): &&(String, Rc<Node>)| {
                        entries.iter().all(|(other, _)| other != key)
                    };
                    let merged: Vec<_> = merged.iter().filter(is_new).cloned().collect();
                    entries.splice(..0, merged);
                }
                (Value::Scalar { text, .. }, _) => entries.push((text.clone(), value)),
                _ => return Err(ScanError::new(start, "a key must be a string")),
            }
        }
    }
}
