//! Tables and lines for the screens of `top`. All text is escaped here, since most of it comes from
//! servers.

use crate::printable::{escape, shorten, width};
use crate::terminal::{Colorizer, Style};

/// Stands for a value that is not known.
pub(super) const UNKNOWN: &str = "-";

/// The maximum width of a cell. A member truncates a key to 256 bytes, each of which takes at most
/// four columns.
const CELL_COLUMNS_MAX: usize = 2100;

/// A column of names is not made narrower than this. No title of such a column is wider.
const NAME_COLUMNS_MIN: usize = 6;

const GAP: &str = "  ";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Word,
    /// Aligned to the right.
    Number,
    /// Shortened if the table is too wide.
    Name,
}

#[derive(Clone, Debug)]
pub(super) struct Cell {
    text: String,
    style: Style,
    kind: Kind,
}

impl Cell {
    pub(super) fn word(text: impl AsRef<str>) -> Self {
        let text = shorten(&escape(text.as_ref()), CELL_COLUMNS_MAX);
        Self { text, style: Style::Plain, kind: Kind::Word }
    }

    pub(super) fn number(text: impl AsRef<str>) -> Self {
        Self { kind: Kind::Number, ..Self::word(text) }
    }

    pub(super) fn name(text: impl AsRef<str>) -> Self {
        Self { kind: Kind::Name, ..Self::word(text) }
    }

    pub(super) fn styled(self, style: Style) -> Self {
        Self { style, ..self }
    }
}

/// Where the output goes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Canvas {
    /// The width of the terminal; `None` for a pipe or a file.
    pub(super) columns: Option<usize>,
    pub(super) colorizer: Colorizer,
}

impl Canvas {
    /// A line of text. On a terminal it is wrapped between words, since advice comes at its end.
    pub(super) fn line(self, style: Style, text: &str) -> String {
        let mut lines: Vec<String> = Vec::new();
        for word in escape(text).split(' ') {
            let fits = |line: &str| self.columns.is_none_or(|max| width(line) + width(word) < max);
            match lines.last_mut() {
                Some(line) if fits(line) => line.extend([" ", word]),
                Some(_) => lines.push(format!("{GAP}{word}")),
                None => lines.push(word.to_owned()),
            }
        }
        lines.iter().map(|line| self.colorizer.on(style, line) + "\n").collect()
    }

    /// A table whose names are shortened until it fits the terminal.
    pub(super) fn table(self, mut rows: Vec<Vec<Cell>>) -> String {
        if let Some(columns) = self.columns {
            let limits = fitted_widths(&rows, columns);
            for (cell, limit) in rows.iter_mut().flat_map(|row| row.iter_mut().zip(&limits)) {
                cell.text = shorten(&cell.text, *limit);
            }
        }
        lay_out(&rows, self.colorizer)
    }
}

/// Leaves out the columns with these titles, one by one, until the table fits into `max_width`.
pub(super) fn drop_columns(rows: &mut [Vec<Cell>], titles: &[&str], max_width: usize) {
    for title in titles {
        let column = rows[0].iter().position(|cell| cell.text == *title);
        if let Some(column) = column
            && total_width(&widths(rows)) > max_width
        {
            for row in rows.iter_mut() {
                row.remove(column);
            }
        }
    }
}

fn total_width(widths: &[usize]) -> usize {
    widths.iter().sum::<usize>() + GAP.len() * widths.len().saturating_sub(1)
}

/// The width of each column's widest cell.
fn widths(rows: &[Vec<Cell>]) -> Vec<usize> {
    let columns = rows.iter().map(Vec::len).max().unwrap_or_default();
    let widest = |column: usize| {
        let cells = rows.iter().filter_map(|row| row.get(column));
        cells.map(|cell| width(&cell.text)).max().unwrap_or_default()
    };
    (0..columns).map(widest).collect()
}

/// The widths with which a table fits into `max_width`: the widest column of names shrinks first.
fn fitted_widths(rows: &[Vec<Cell>], max_width: usize) -> Vec<usize> {
    let mut widths = widths(rows);
    let cells = rows.last().into_iter().flatten().enumerate();
    let names: Vec<usize> =
        cells.filter(|(_, cell)| cell.kind == Kind::Name).map(|(column, _)| column).collect();
    for _ in max_width..total_width(&widths) {
        // Of equally wide columns, the last one, which has the key, shrinks last.
        let widest = names.iter().copied().rev().max_by_key(|&column| widths[column]);
        match widest {
            Some(column) if widths[column] > NAME_COLUMNS_MIN => widths[column] -= 1,
            _ => break,
        }
    }
    widths
}

/// Aligns the cells. Columns are as wide as their widest cell, and separated by two spaces.
pub(super) fn lay_out(rows: &[Vec<Cell>], colorizer: Colorizer) -> String {
    let widths = widths(rows);
    let mut out = String::new();
    for row in rows {
        let last = row.len().saturating_sub(1);
        for (column, (cell, columns)) in row.iter().zip(&widths).enumerate() {
            let blanks = " ".repeat(columns.saturating_sub(width(&cell.text)));
            let text = colorizer.on(cell.style, &cell.text);
            out += &match (cell.kind, column == last) {
                (Kind::Number, _) => format!("{blanks}{text}"),
                (_, true) => text,
                (_, false) => format!("{text}{blanks}"),
            };
            if column != last {
                out += GAP;
            }
        }
        out.push('\n');
    }
    out
}

pub(super) fn duration(seconds: f64) -> String {
    let (value, unit) = match seconds {
        ..0.001 => return format!("{:.0}µs", seconds * 1e6),
        ..1.0 => (seconds * 1e3, "ms"),
        _ => (seconds, "s"),
    };
    if value < 10.0 { format!("{value:.1}{unit}") } else { format!("{value:.0}{unit}") }
}
