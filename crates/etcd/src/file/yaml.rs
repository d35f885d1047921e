//! Parses YAML, and therefore also JSON, into a tree of strings.
//!
//! Scalars keep their original text, because their meaning depends on the setting: `010` can be a
//! name or a number. Each value has its line number, for error messages.
//!
//! An alias shares its node, but costs as much as a copy. The budget therefore also bounds any
//! traversal of the tree, and the recursion of `Drop`.

use std::collections::HashMap;
use std::rc::Rc;

use granit_parser::{
    ErrorKind, Event, Marker, Options, Parser, ScalarStyle, ScanError, Span, StrInput,
};

use super::budget::{Budget, DEPTH_MAX, Exceeded};

/// The parser's anchor ID for a node that has no anchor.
const NO_ANCHOR: usize = 0;
/// The key whose value gives a section the keys of other sections.
pub(super) const MERGE_KEY: &str = "<<";

type Entry = (String, Rc<Node>);

/// A value and the line on which it begins.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) line: usize,
    pub(crate) value: Value,
    /// The levels of lists and sections in the value.
    depth: usize,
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
    Section(Vec<Entry>),
}

impl Node {
    pub(super) fn new(line: usize, value: Value) -> Self {
        let depth = match &value {
            Value::Scalar { .. } => 0,
            Value::List(items) => 1 + items.iter().map(|item| item.depth).max().unwrap_or(0),
            Value::Section(entries) => {
                1 + entries.iter().map(|(_, node)| node.depth).max().unwrap_or(0)
            }
        };
        Self { line, value, depth }
    }

    fn entries(&self) -> Option<&[Entry]> {
        if let Value::Section(entries) = &self.value { Some(entries) } else { None }
    }

    /// Whether the value is empty: `key:`, `~` or `null`.
    pub(crate) fn is_null(&self) -> bool {
        let Value::Scalar { text, is_plain: true } = &self.value else { return false };
        matches!(text.as_str(), "" | "~" | "null" | "Null" | "NULL")
    }
}

/// Parses the first document of a string; `None` if the text has no document.
pub(crate) fn parse(text: &str, budget: &mut Budget) -> Result<Option<Rc<Node>>, String> {
    let mut options = Options::default();
    options.emit_comments = false;
    // These bound the recursion of the reader, which knows a node's depth only at its end.
    options.flow_nesting_limit = DEPTH_MAX;
    options.block_nesting_limit = DEPTH_MAX;
    let parser = Parser::new_from_str_with_options(text, options);
    let mut reader = Reader { parser, anchors: HashMap::new(), budget };
    reader.document().map_err(|err| {
        let line = err.marker().line();
        match err.kind() {
            ErrorKind::RecursionLimitExceeded => format!("line {line}: {}", Exceeded::Depth),
            _ => format!("line {line}: {}{}", err.info(), hint(text, line)),
        }
    })
}

fn exceeded_at(start: Marker) -> impl Fn(Exceeded) -> ScanError {
    move |exceeded| ScanError::new(start, exceeded.to_string())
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
    /// The nodes that aliases refer to, with their expanded sizes.
    anchors: HashMap<usize, (Rc<Node>, usize)>,
    budget: &'a mut Budget,
}

impl<'a> Reader<'a> {
    fn next(&mut self) -> Result<(Event<'a>, Span), ScanError> {
        self.parser.next_event().unwrap_or_else(|| Ok((Event::stream_end(), Span::default())))
    }

    fn document(&mut self) -> Result<Option<Rc<Node>>, ScanError> {
        loop {
            match self.next()? {
                (Event::StreamStart { .. } | Event::DocumentStart { .. }, _) => {}
                (Event::StreamEnd { .. } | Event::DocumentEnd { .. }, _) => return Ok(None),
                (event, span) => return self.node(event, span).map(Some),
            }
        }
    }

    /// Parses the node that begins with `event`.
    fn node(&mut self, event: Event<'a>, span: Span) -> Result<Rc<Node>, ScanError> {
        let start = span.start;
        let spent_before = self.budget.spent_bytes();
        let (value, anchor) = match event {
            Event::Alias { anchor_id, .. } => {
                let (node, bytes) = self.anchors.get(&anchor_id).ok_or_else(|| {
                    ScanError::new(start, "an alias refers to a node that contains it")
                })?;
                self.budget.spend(*bytes).map_err(exceeded_at(start))?;
                return Ok(Rc::clone(node));
            }
            Event::Scalar { value: text, style, anchor_id, tag, .. } => {
                let is_plain = matches!(style, ScalarStyle::Plain { .. }) && tag.is_none();
                let text = match style {
                    ScalarStyle::Literal { .. } | ScalarStyle::Folded { .. } => {
                        text.trim_end_matches('\n')
                    }
                    _ => &text,
                };
                (Value::Scalar { text: text.to_owned(), is_plain }, anchor_id)
            }
            Event::SequenceStart { anchor_id, .. } => {
                let mut items = Vec::new();
                loop {
                    match self.next()? {
                        (Event::SequenceEnd { .. }, _) => break,
                        (event, span) => items.push(self.node(event, span)?),
                    }
                }
                (Value::List(items), anchor_id)
            }
            Event::MappingStart { anchor_id, .. } => (self.section()?, anchor_id),
            other => return Err(ScanError::new(start, format!("unexpected {other:?}"))),
        };
        let text = if let Value::Scalar { text, .. } = &value { text.as_str() } else { "" };
        self.budget.spend_on(text).map_err(exceeded_at(start))?;
        let node = Rc::new(Node::new(start.line(), value));
        if node.depth > DEPTH_MAX {
            return Err(exceeded_at(start)(Exceeded::Depth));
        }
        if anchor != NO_ANCHOR {
            let bytes = self.budget.spent_bytes() - spent_before;
            self.anchors.insert(anchor, (Rc::clone(&node), bytes));
        }
        Ok(node)
    }

    fn section(&mut self) -> Result<Value, ScanError> {
        let mut entries = Vec::new();
        let mut merges = Vec::new();
        loop {
            let (event, span) = self.next()?;
            if matches!(event, Event::MappingEnd { .. }) {
                // The last of equal keys counts. Keys of the section itself take precedence over
                // merged ones, and an earlier merge over a later one.
                entries.splice(..0, merges.into_iter().rev().flatten());
                return Ok(Value::Section(entries));
            }
            let start = span.start;
            let key = self.node(event, span)?;
            let (event, span) = self.next()?;
            let value = self.node(event, span)?;
            let Value::Scalar { text, is_plain } = &key.value else {
                return Err(ScanError::new(start, "a key must be a string"));
            };
            let is_merge = *is_plain && text == MERGE_KEY;
            let Some(sections) = is_merge.then(|| sections_to_merge(&value)).flatten() else {
                entries.push((text.clone(), value));
                continue;
            };
            for section in sections {
                for (key, _) in section {
                    self.budget.spend_on(key).map_err(exceeded_at(start))?;
                }
                merges.push(section.to_vec());
            }
        }
    }
}

/// The sections that the value of a merge key names; `None` unless it is one, or a list of them.
fn sections_to_merge(value: &Node) -> Option<Vec<&[Entry]>> {
    match &value.value {
        Value::List(items) => items.iter().map(|item| item.entries()).collect(),
        _ => value.entries().map(|entries| vec![entries]),
    }
}
