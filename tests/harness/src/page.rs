//! Runs the code blocks of a document in the manual, and tracks which have run.
//!
//! | in the page | meaning |
//! |---|---|
//! | a block marked `sh` | commands |
//! | `<!-- not run: REASON -->` on the line before it | commands that the test leaves out |
//! | a block marked `text`, with no prose before it | lines that the commands must print, in this order; `...` stands for anything |
//! | a block marked `yaml` | a file, which a test may ask for |
//!
//! Any other kind of block is an error, so that commands cannot escape the test under another name.

type Result<T = ()> = std::result::Result<T, String>;

const FENCE: &str = "```";
const WILDCARD: &str = "...";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Commands,
    NotRun,
    Yaml,
}

#[derive(Debug)]
struct Block {
    kind: Kind,
    /// The line of the opening fence.
    line: usize,
    /// The headings above the block, from the page's title on.
    headings: Vec<String>,
    text: String,
    /// What the page shows as the output.
    output: String,
    has_run: bool,
}

/// A page in `docs`.
#[derive(Debug)]
pub struct Page {
    path: String,
    blocks: Vec<Block>,
}

impl Page {
    /// Reads the page at this path below `docs`.
    ///
    /// # Errors
    /// The page cannot be read, or has a block of an unknown kind.
    pub fn open(name: &str) -> Result<Self> {
        let path = format!("docs/{name}");
        let text = std::fs::read_to_string(crate::root().join(&path));
        let blocks = parse(&text.map_err(|error| format!("{path}: {error}"))?);
        Ok(Self { blocks: blocks.map_err(|reason| format!("{path}:{reason}"))?, path })
    }

    /// Passes each block of commands below a heading, and below its subsections, to `run`, and
    /// returns what they print. `substitutions` are texts to replace, where the page tells its
    /// reader to.
    ///
    /// # Errors
    /// There is no such block, one fails, or it does not print what the page shows.
    pub fn follow(
        &mut self,
        heading: &str,
        substitutions: &[(&str, &str)],
        mut run: impl FnMut(&str) -> Result<String>,
    ) -> Result<String> {
        let mut actual = String::new();
        for index in self.blocks_under(heading, Kind::Commands)? {
            let block = &mut self.blocks[index];
            let location = format!("{}:{}", self.path, block.line);
            let change = |text: String, (from, to): &(&str, &str)| text.replace(from, to);
            let [commands, shown] = [&block.text, &block.output]
                .map(|text| substitutions.iter().fold(text.clone(), change));
            let output = run(&commands).map_err(|reason| format!("{location}: {reason}"))?;
            if let Some(line) = missing_line(&shown, &output) {
                return Err(format!("{location}: the page shows {line:?}, but got:\n{output}"));
            }
            actual += &output;
            block.has_run = true;
        }
        Ok(actual)
    }

    /// Counts the commands below a heading as run, because another test runs them.
    ///
    /// # Errors
    /// The page has no commands below this heading.
    pub fn leave_out(&mut self, heading: &str) -> Result {
        for index in self.blocks_under(heading, Kind::Commands)? {
            self.blocks[index].has_run = true;
        }
        Ok(())
    }

    /// The first block of YAML below a heading.
    ///
    /// # Errors
    /// The page has no block of YAML below this heading.
    pub fn yaml(&self, heading: &str) -> Result<&str> {
        Ok(&self.blocks[self.blocks_under(heading, Kind::Yaml)?[0]].text)
    }

    /// Checks that each block of commands has run.
    ///
    /// # Errors
    /// The error lists the lines of the blocks that have not run.
    pub fn has_finished(&self) -> Result {
        let pending =
            self.blocks.iter().filter(|block| block.kind == Kind::Commands && !block.has_run);
        let lines: Vec<usize> = pending.map(|block| block.line).collect();
        if lines.is_empty() {
            return Ok(());
        }
        Err(format!(
            "follow the blocks at lines {lines:?} in a story, or put <!-- not run: REASON --> before them"
        ))
    }

    /// Returns the index of at least one block.
    fn blocks_under(&self, heading: &str, kind: Kind) -> Result<Vec<usize>> {
        let is_match = |block: &Block| {
            block.kind == kind && block.headings.iter().any(|title| title == heading)
        };
        let indexes: Vec<_> =
            (0..self.blocks.len()).filter(|index| is_match(&self.blocks[*index])).collect();
        if indexes.is_empty() {
            return Err(format!("{} has no {kind:?} below {heading:?}", self.path));
        }
        Ok(indexes)
    }
}

/// Returns the blocks of a page. An error begins with the number of its line.
fn parse(page: &str) -> Result<Vec<Block>> {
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
        let block = |kind, text| Block {
            kind,
            line,
            headings,
            text,
            output: String::new(),
            has_run: false,
        };
        match (language, blocks.last_mut()) {
            ("sh", _) if has_skip_reason(previous) => blocks.push(block(Kind::NotRun, text)),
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

fn has_skip_reason(line: &str) -> bool {
    let reason = line.strip_prefix("<!-- not run:").and_then(|rest| rest.strip_suffix("-->"));
    reason.is_some_and(|reason| !reason.trim().is_empty())
}

/// The first line of `expected` that `actual` lacks at its place.
fn missing_line<'a>(expected: &'a str, actual: &str) -> Option<&'a str> {
    let mut actual = actual.lines();
    let mut expected = expected.lines().filter(|line| *line != WILDCARD);
    expected.find(|pattern| !actual.any(|line| matches(pattern, line)))
}

fn matches(pattern: &str, line: &str) -> bool {
    let Some((start, pattern)) = pattern.split_once(WILDCARD) else { return pattern == line };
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
    fn a_block_has_its_headings_and_output() {
        let page = "# A\n## B\n### C\n## D\n```sh\n# on m1, m2\nls\n```\n\n```text\nfile\n```\n";
        let blocks = parse(page).expect("a valid page");
        let [block] = &blocks[..] else { panic!("not one block") };
        assert_eq!(block.line, 5);
        assert_eq!(block.headings, ["A", "D"]);
        assert_eq!(block.text, "# on m1, m2\nls\n");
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
        let actual = "OK\nlease 7 revoked\nblue\n";
        assert_eq!(missing_line("OK\n...\nlease ... revoked\n", actual), None);
        assert_eq!(missing_line("blue\nOK\n", actual), Some("OK"));
        assert_eq!(missing_line("lease ... granted\n", actual), Some("lease ... granted"));
        assert_eq!(missing_line("blu\n", actual), Some("blu"));
    }
}
