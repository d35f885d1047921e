//! The code blocks of a page in Markdown.
//!
//! | in the page | meaning |
//! |---|---|
//! | a block marked `sh` | commands for the workstation |
//! | `# on m1, m2` as its first line | commands for these machines, one after the other |
//! | `<!-- not run: REASON -->` on the line before it | commands that the test leaves out |
//! | a block marked `text`, with no prose before it | lines that the commands must print, in this order; `...` stands for anything |
//! | a block marked `yaml` | a file, which a chapter of the story may ask for |
//!
//! Any other kind of block is an error, so that commands cannot escape the test under another name.

use crate::Result;

const FENCE: &str = "```";
const ANYTHING: &str = "...";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Commands,
    NotRun,
    Yaml,
}

#[derive(Debug)]
pub(crate) struct Block {
    pub(crate) kind: Kind,
    /// The line of the opening fence.
    pub(crate) line: usize,
    /// The headings above the block, from the page's title on.
    pub(crate) headings: Vec<String>,
    pub(crate) text: String,
    /// What the page shows as the output.
    pub(crate) output: String,
}

/// Returns the blocks of a page. An error begins with the number of its line.
pub(crate) fn parse(page: &str) -> Result<Vec<Block>> {
    let mut blocks: Vec<Block> = Vec::new();
    let mut headings: Vec<String> = Vec::new();
    // The last line that is not empty.
    let mut previous = "";
    let mut lines = (1..).zip(page.lines().map(str::trim_end));
    while let Some((line, text)) = lines.next() {
        let Some(language) = text.trim_start().strip_prefix(FENCE) else {
            if let Some((level, title)) = heading(text) {
                headings.truncate(level - 1);
                headings.push(title.to_owned());
            }
            if !text.is_empty() {
                previous = text;
            }
            continue;
        };
        let mut text = String::new();
        loop {
            match lines.next() {
                Some((_, end)) if end.trim_start() == FENCE => break,
                Some((_, inner)) => text.extend([inner, "\n"]),
                None => return Err(format!("{line}: the block does not end")),
            }
        }
        let headings = headings.clone();
        let block = |kind, text| Block { kind, line, headings, text, output: String::new() };
        match (language, blocks.last_mut()) {
            ("sh", _) if gives_reason(previous) => blocks.push(block(Kind::NotRun, text)),
            ("sh", _) => blocks.push(block(Kind::Commands, text)),
            ("yaml", _) => blocks.push(block(Kind::Yaml, text)),
            ("text", Some(last)) if previous == "sh" => last.output = text,
            ("json", _) => {}
            _ => {
                return Err(format!(
                    "{line}: a block must be sh, its output as text, yaml or json"
                ));
            }
        }
        previous = language;
    }
    Ok(blocks)
}

fn heading(line: &str) -> Option<(usize, &str)> {
    let (marks, title) = line.split_once(' ')?;
    (!marks.is_empty() && marks.chars().all(|c| c == '#')).then_some((marks.len(), title))
}

fn gives_reason(line: &str) -> bool {
    let reason = line.strip_prefix("<!-- not run:").and_then(|rest| rest.strip_suffix("-->"));
    reason.is_some_and(|reason| !reason.trim().is_empty())
}

/// The machines that the first line of these commands names.
pub(crate) fn machines(commands: &str) -> Option<Vec<&str>> {
    let names = commands.lines().next()?.strip_prefix("# on ")?;
    Some(names.split(", ").collect())
}

/// The first line of `shown` that `printed` lacks at its place.
pub(crate) fn missing_line<'a>(shown: &'a str, printed: &str) -> Option<&'a str> {
    let mut printed = printed.lines();
    let mut shown = shown.lines().filter(|line| *line != ANYTHING);
    shown.find(|pattern| !printed.any(|line| matches(pattern, line)))
}

fn matches(pattern: &str, line: &str) -> bool {
    let Some((start, pattern)) = pattern.split_once(ANYTHING) else { return pattern == line };
    let Some(rest) = line.strip_prefix(start) else { return false };
    (0..=rest.len()).filter_map(|at| rest.get(at..)).any(|end| matches(pattern, end))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kinds(page: &str) -> Result<Vec<Kind>> {
        Ok(parse(page)?.iter().map(|block| block.kind).collect())
    }

    #[test]
    fn a_block_has_its_headings_machines_and_output() {
        let page = "# A\n## B\n### C\n## D\n```sh\n# on m1, m2\nls\n```\n\n```text\nfile\n```\n";
        let blocks = parse(page).expect("a valid page");
        let [block] = &blocks[..] else { panic!("not one block") };
        assert_eq!(block.line, 5);
        assert_eq!(block.headings, ["A", "D"]);
        assert_eq!(machines(&block.text), Some(vec!["m1", "m2"]));
        assert_eq!(block.output, "file\n");
    }

    #[test]
    fn only_a_reason_excuses_a_block_and_only_the_next() {
        let block = "```sh\nls\n```\n";
        let excused = format!("<!-- not run: It needs a Mac. -->\n{block}{block}");
        assert_eq!(kinds(&excused), Ok(vec![Kind::NotRun, Kind::Commands]));
        assert_eq!(kinds(&format!("<!-- not run: -->\n{block}")), Ok(vec![Kind::Commands]));
    }

    #[test]
    fn commands_cannot_hide() {
        assert_eq!(kinds("1. Run:\n   ```sh\n   ls\n   ```\n"), Ok(vec![Kind::Commands]));
        for language in ["", "bash", "console", "text"] {
            assert!(kinds(&format!("Run:\n```{language}\nls\n```\n")).is_err(), "{language}");
        }
        assert!(kinds("```sh\nls\n").is_err());
    }

    #[test]
    fn output_must_have_the_shown_lines_in_order() {
        let printed = "OK\nlease 7 revoked\nblue\n";
        assert_eq!(missing_line("OK\n...\nlease ... revoked\n", printed), None);
        assert_eq!(missing_line("blue\nOK\n", printed), Some("OK"));
        assert_eq!(missing_line("lease ... granted\n", printed), Some("lease ... granted"));
        assert_eq!(missing_line("blu\n", printed), Some("blu"));
    }
}
