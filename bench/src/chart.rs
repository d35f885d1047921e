//! Draws the results of the Kubernetes benchmark as a bar chart in SVG.

use std::fmt::Write as _;

use crate::table::{self, Row, digits};

/// The title of each pair of bars, and the label of its row.
const BARS: [(&str, &str); 5] = [
    ("CPU time", "CPU time of all members, s"),
    ("Peak RSS", "peak RSS of a member, MB"),
    ("Peak anonymous memory", "peak anonymous memory of a member, MB"),
    ("p50 write latency", "p50 write latency, ms"),
    ("p99 write latency", "p99 write latency, ms"),
];
const TITLE: &str =
    "Three members on two shared cores, under a model of Kubernetes (lower is better)";
const HEADER_HEIGHT: usize = 48;
const PAIR_HEIGHT: usize = 60;
const BAR_LEFT: f64 = 290.0;
const BAR_WIDTH_MAX: f64 = 340.0;

pub(crate) fn draw(rows: &[Row]) -> Result<String, String> {
    let height = HEADER_HEIGHT + BARS.len() * PAIR_HEIGHT;
    let mut svg = format!(
        r##"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 720 {height}" width="720" font-family="sans-serif" font-size="13" fill="#1f2328">
<title>{TITLE}</title>
<rect width="720" height="{height}" rx="6" fill="#fff"/>
<text x="16" y="28" fill="#59636e">{TITLE}</text>
"##
    );
    for (number, (title, label)) in BARS.into_iter().enumerate() {
        let row = table::find(rows, label)?;
        let top = HEADER_HEIGHT + number * PAIR_HEIGHT;
        let _ = writeln!(svg, r#"<text x="16" y="{}" font-weight="bold">{title}</text>"#, top + 27);
        svg += &bar(row, "etcd", row.baseline, "#9aa4af", top);
        svg += &bar(row, "quorate", row.candidate, "#0969da", top + 24);
    }
    Ok(svg + "</svg>\n")
}

fn bar(row: &Row, server: &str, value: f64, colour: &str, top: usize) -> String {
    let width = BAR_WIDTH_MAX * value / row.baseline.max(row.candidate);
    format!(
        r#"<text x="{name_right}" y="{baseline}" text-anchor="end">{server}</text>
<rect x="{BAR_LEFT}" y="{top}" width="{width:.0}" height="20" fill="{colour}"/>
<text x="{value_left:.0}" y="{baseline}">{value} {unit}</text>
"#,
        name_right = BAR_LEFT - 8.0,
        value_left = BAR_LEFT + width + 6.0,
        baseline = top + 15,
        value = digits(value),
        unit = row.unit,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bars_are_proportional_whichever_server_is_ahead() {
        for (etcd, quorate) in [(8.0, 2.0), (2.0, 8.0)] {
            let row = Row::new(String::new(), "s", etcd, quorate);
            assert!(bar(&row, "", 8.0, "", 0).contains(r#"width="340""#));
            assert!(bar(&row, "", 2.0, "", 0).contains(r#"width="85""#));
        }
    }
}
