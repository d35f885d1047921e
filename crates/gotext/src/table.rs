//! Tables for the terminal.

/// Draws a table as the library tablewriter does for etcd's tools: titles in capitals, cells
/// aligned to the right.
#[must_use]
pub fn table(header: &[&str], rows: &[Vec<String>]) -> String {
    let titles: Vec<String> =
        header.iter().map(|title| title.to_uppercase().replace('_', " ")).collect();
    let width = |column: usize| {
        let cells = rows.iter().filter_map(|row| row.get(column));
        let widths = cells.chain(titles.get(column)).map(|cell| cell.chars().count());
        widths.max().unwrap_or_default()
    };
    let widths: Vec<usize> = (0..header.len()).map(width).collect();
    let rule = |left: char, middle: &str, right: char| {
        let parts: Vec<String> = widths.iter().map(|width| "─".repeat(width + 2)).collect();
        format!("{left}{}{right}\n", parts.join(middle))
    };
    let line = |cells: Vec<String>| format!("│ {} │\n", cells.join(" │ "));
    let centred = titles.iter().zip(&widths).map(|(title, width)| format!("{title:^width$}"));
    let mut out = rule('┌', "┬", '┐') + &line(centred.collect());
    if !rows.is_empty() {
        out += &rule('├', "┼", '┤');
    }
    for row in rows {
        let cells = row.iter().zip(&widths).map(|(cell, width)| format!("{cell:>width$}"));
        out += &line(cells.collect());
    }
    out + &rule('└', "┴", '┘')
}
