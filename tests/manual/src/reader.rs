//! Follows the pages as a reader would, and remembers which blocks have run.

use std::collections::{BTreeMap, BTreeSet};

use harness::wait_for;

use crate::Result;
use crate::machines::{Machines, PATIENCE, PAUSE, WORKSTATION};
use crate::page::{self, Block, Kind};

/// Each block runs in a new process. These lines carry the workstation's exported and lowercase variables, and its functions, to the next.
const RESUME_SHELL: &str = ". ~/.shell";
const SAVE_SHELL: &str = "{ export -p; declare -f; compgen -v | { grep '^[a-z]' || true; } | while read -r V; do declare -p $V; done; } > ~/.shell";
/// The one error after which runbooks.md tells the reader to repeat a command.
const TOO_EARLY: &str = "etcdserver: unhealthy cluster";

#[derive(Debug)]
pub(crate) struct Reader<'a> {
    machines: &'a Machines,
    pages: BTreeMap<&'static str, Vec<Block>>,
    /// The page and line of each block that has run.
    done: BTreeSet<(&'static str, usize)>,
}

impl<'a> Reader<'a> {
    pub(crate) fn open(names: &[&'static str], machines: &'a Machines) -> Result<Self> {
        let mut pages = BTreeMap::new();
        for &name in names {
            let blocks = page::parse(&crate::read(&format!("docs/{name}"))?);
            pages.insert(name, blocks.map_err(|why| format!("docs/{name}:{why}"))?);
        }
        Ok(Self { machines, pages, done: BTreeSet::new() })
    }

    /// Forgets the variables that earlier blocks have set.
    pub(crate) fn open_shell(&self) -> Result {
        self.machines.run(WORKSTATION, ": > ~/.shell").map(drop)
    }

    /// Types commands into the workstation's shell.
    pub(crate) fn type_in(&self, commands: &str) -> Result<String> {
        self.machines.run(WORKSTATION, &format!("{RESUME_SHELL}\n{commands}\n{SAVE_SHELL}"))
    }

    /// Runs the commands below a heading, with those of its subsections, and returns what they print.
    pub(crate) fn follow(&mut self, page: &'static str, heading: &str) -> Result<String> {
        self.follow_with(page, heading, &[])
    }

    /// Like [`Self::follow`], with texts replaced, where a page says to repeat steps for another member.
    pub(crate) fn follow_with(
        &mut self,
        page: &'static str,
        heading: &str,
        changes: &[(&str, &str)],
    ) -> Result<String> {
        let mut printed = String::new();
        let mut done = Vec::new();
        for block in self.blocks(page, heading, Kind::Commands)? {
            let place = format!("docs/{page}:{}", block.line);
            let change = |text: String, (from, to): &(&str, &str)| text.replace(from, to);
            let commands = changes.iter().fold(block.text.clone(), change);
            let output = self.run(&commands).map_err(|why| format!("{place}: {why}"))?;
            if let Some(line) = page::missing_line(&block.output, &output) {
                return Err(format!("{place}: the page shows {line:?}, but got:\n{output}"));
            }
            printed += &output;
            done.push((page, block.line));
        }
        self.done.extend(done);
        Ok(printed)
    }

    /// The first block of YAML below a heading.
    pub(crate) fn yaml(&self, page: &str, heading: &str) -> Result<&str> {
        Ok(&self.blocks(page, heading, Kind::Yaml)?[0].text)
    }

    /// Fails if a block of commands has not run.
    pub(crate) fn has_finished(&self, page: &'static str) -> Result {
        let commands = self.pages[page].iter().filter(|block| block.kind == Kind::Commands);
        let lines = commands.map(|block| block.line);
        let left: Vec<usize> = lines.filter(|line| !self.done.contains(&(page, *line))).collect();
        if left.is_empty() {
            return Ok(());
        }
        Err(format!(
            "follow the blocks at lines {left:?} in tests/manual/src/story, or put <!-- not run: REASON --> before them"
        ))
    }

    /// Returns at least one block.
    fn blocks(&self, page: &str, heading: &str, kind: Kind) -> Result<Vec<&Block>> {
        let is_below = |block: &&Block| block.headings.iter().any(|it| it == heading);
        let below = self.pages[page].iter().filter(is_below);
        let blocks: Vec<&Block> = below.filter(|block| block.kind == kind).collect();
        if blocks.is_empty() {
            return Err(format!("docs/{page} has no {kind:?} below {heading:?}"));
        }
        Ok(blocks)
    }

    fn run(&self, commands: &str) -> Result<String> {
        if let Some(names) = page::machines(commands) {
            return names.iter().map(|name| self.machines.run(name, commands)).collect();
        }
        let attempt = || match self.type_in(commands) {
            Err(why) if why.contains(TOO_EARLY) => None,
            result => Some(result),
        };
        wait_for(PATIENCE, PAUSE, attempt).unwrap_or_else(|| Err(TOO_EARLY.to_owned()))
    }
}
