//! `cargo xtask exposed`: checks the list of the items of internal crates that the public crates
//! expose.
//!
//! One getter can make a type of an internal crate public, and with it all types that its fields
//! and methods mention. The list turns that into a decision.

mod closure;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use serde_json::Value;

use crate::semver::{CRATES, RUSTDOC_FLAGS, description, path_error, run_command};
use closure::Exposed;

const LIST: &str = "xtask/src/exposed/items.txt";
const HEADER: &str = "\
# The items of internal crates that the public crates expose. They are public API, with their public
# fields, variants and methods: see \"Public API\" in CONTRIBUTING.md.
# `cargo xtask exposed` checks this list, and rewrites it if UPDATE=1 is set.

";

pub(crate) fn run(root: &Path, args: &[String]) -> Result<bool, String> {
    if !args.is_empty() {
        return Err("usage: [UPDATE=1] cargo xtask exposed".to_owned());
    }
    let public = CRATES.map(|name| name.replace('-', "_"));
    let exposed = closure::exposed(&describe_crates(root)?, &public)?;
    let path = root.join(LIST);
    let mut list = fs::read_to_string(&path).map_err(path_error(&path))?;
    if std::env::var_os("UPDATE").is_some() {
        list = updated(&list, &exposed);
        fs::write(&path, &list).map_err(path_error(&path))?;
    }

    let unlisted = unlisted(&list, &exposed);
    for Exposed { name, route, .. } in &unlisted {
        println!("FAIL {name} is newly exposed, by {route}");
    }
    if !unlisted.is_empty() {
        println!(
            "A release would freeze these items. Make the method or field that leads to them \
             private, or return a type of the public crate. If they are meant to be public, add \
             them to {LIST} with `UPDATE=1 cargo xtask exposed`."
        );
    }
    let lost = lost(&list, &exposed);
    for name in &lost {
        println!("FAIL {name} is no longer exposed by that name");
    }
    if !lost.is_empty() {
        println!(
            "Programs that use these items would no longer compile. Keep an old path as a \
             re-export, and an old name as a deprecated alias. If no release has exposed them, \
             remove them from {LIST} with `UPDATE=1 cargo xtask exposed`."
        );
    }
    let failed = unlisted.len() + lost.len();
    println!("exposed: {} passed, {failed} failed", exposed.len() - unlisted.len());
    Ok(failed == 0)
}

/// Has rustdoc describe the libraries in `crates`, and returns the descriptions by crate name.
fn describe_crates(root: &Path) -> Result<BTreeMap<String, Value>, String> {
    eprintln!("exposed: describing the crates");
    let mut doc = crate::cargo();
    doc.current_dir(root).args(["doc", "--locked", "--quiet", "--no-deps", "--lib"]);
    // With these options the dependencies have the same features as in the step `clippy` of CI, so
    // cargo does not check them again. `--examples` adds the features that tests turn on.
    doc.args(["--workspace", "--all-features", "--examples"]);
    doc.env("RUSTDOC", root.join("xtask/src/exposed/rustdoc.sh"));
    run_command(doc.env("RUSTDOCFLAGS", RUSTDOC_FLAGS))?;

    let mut descriptions = BTreeMap::new();
    let crates = root.join("crates");
    for entry in fs::read_dir(&crates).map_err(path_error(&crates))? {
        let entry = entry.map_err(path_error(&crates))?;
        if entry.path().join("src/lib.rs").exists() {
            let name = entry.file_name().to_string_lossy().replace('-', "_");
            let path = description(&crate::target_dir().join("doc"), &name);
            let json = fs::read(&path).map_err(path_error(&path))?;
            let parsed = serde_json::from_slice(&json);
            descriptions.insert(name, parsed.map_err(|err| format!("{}: {err}", path.display()))?);
        }
    }
    Ok(descriptions)
}

/// The paths in the text of the list.
fn lines(list: &str) -> impl Iterator<Item = &str> {
    list.lines().filter(|line| !line.is_empty() && !line.starts_with('#'))
}

/// The exposed items that the list has by none of their paths.
fn unlisted<'a>(list: &str, exposed: &'a [Exposed]) -> Vec<&'a Exposed> {
    exposed.iter().filter(|item| !lines(list).any(|line| item.paths.contains(line))).collect()
}

/// The listed paths that lead to no exposed item.
fn lost<'a>(list: &'a str, exposed: &[Exposed]) -> Vec<&'a str> {
    lines(list).filter(|line| !exposed.iter().any(|item| item.paths.contains(*line))).collect()
}

/// The list for these items. It keeps the old path of a renamed item, so that this stays checked.
fn updated(list: &str, exposed: &[Exposed]) -> String {
    let lost = lost(list, exposed);
    let kept = lines(list).filter(|line| !lost.contains(line));
    let paths: BTreeSet<&str> = kept.chain(exposed.iter().map(|item| item.name.as_str())).collect();
    paths.into_iter().fold(HEADER.to_owned(), |list, path| list + path + "\n")
}
