//! The command `bbolt check`.
//!
//! DIFF(etcd): bbolt's tool words its findings differently, and panics on most kinds of corruption
//! in an etcd database.

use bolt::Scope;
use cobra::Input;

use crate::command::Out;
use crate::failure::{Failure, Result};
use crate::{corruption, newer_release, snapshot_file};

pub(crate) fn run(input: &Input, out: Out<'_>) -> Result {
    let file = super::open(input)?;
    let page_count = file.size() / u64::from(file.page_size());
    let scope = match input.uint("from-page") {
        0 => Scope::File,
        page if (2..page_count).contains(&page) => Scope::Subtree(page),
        page => {
            return Err(Failure::new(format!("page ID ({page}) out of range [2, {page_count})")));
        }
    };
    let errors = corruption::find(&file, scope);
    if errors.is_empty() {
        snapshot_file::check_hash(super::source(input)?)?;
        return Ok(writeln!(out, "OK")?);
    }
    for error in &errors {
        writeln!(out, "page {}: {}", error.page, error.what)?;
    }
    writeln!(out, "{} errors found", errors.len())?;
    newer_release::reject_file(&file)?;
    Err(Failure::new("the database is damaged").with_commands(|words| {
 format!(
"Use a backup or the database of another member. If there is none, `etcdutl verify {}` prints the commands that keep the most rows.",
 words.file)
 }))
}
