//! Finds etcd's Raft scripts, which describe in text what the Raft library does.
//!
//! They come from the Go module `go.etcd.io/raft/v3`, which the tool `go` downloads once.
//! `scripts.txt` names those that the project runs.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use testkit::{PATIENCE, process};

/// The version that etcd v3.7.5 is built with.
const MODULE: &str = "go.etcd.io/raft/v3@v3.7.0";
const SCRIPTS: &str = include_str!("../scripts.txt");

/// A script of the Raft library, with the output that it expects.
#[derive(Debug)]
pub struct Script {
    /// Its path.
    pub name: String,
    /// Commands, each with its output after `----`.
    pub text: String,
}

/// Reads the scripts below `folder`, or those of the Go module.
///
/// # Errors
/// If there is no Go to find the module, or a script can't be read.
pub fn read(folder: Option<&Path>) -> Result<Vec<Script>, String> {
    let (folder, paths) = match folder {
        Some(folder) => (folder.to_owned(), scripts_below(folder)?),
        None => {
            let names = SCRIPTS.lines().filter(|line| !line.starts_with('#'));
            (module_folder()?, names.map(PathBuf::from).collect())
        }
    };
    let scripts = paths.into_iter().map(|path| {
        let text = fs::read_to_string(folder.join(&path));
        let text = text.map_err(|err| format!("{}: {err}", folder.join(&path).display()))?;
        Ok(Script { name: path.display().to_string(), text })
    });
    scripts.collect()
}

/// The paths of all `.txt` files below a directory, or of the file itself.
fn scripts_below(path: &Path) -> Result<Vec<PathBuf>, String> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let items = fs::read_dir(path).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let mut items = items.map_err(|err| format!("{}: {err}", path.display()))?;
    items.sort_by_key(fs::DirEntry::path);
    let paths = items.iter().map(fs::DirEntry::path);
    let scripts =
        paths.filter(|path| path.is_dir() || path.extension().is_some_and(|e| e == "txt"));
    Ok(scripts.map(|path| scripts_below(&path)).collect::<Result<Vec<_>, _>>()?.concat())
}

/// The directory of the Go module, which is downloaded if need be.
fn module_folder() -> Result<PathBuf, String> {
    let mut go = Command::new("go");
    go.args(["mod", "download", "-json", MODULE]).current_dir(std::env::temp_dir());
    let output = process::run(&mut go, b"", PATIENCE)
        .map_err(|err| format!("{err}; install Go, or name a folder"))?;
    if output.code == -1 {
        return Err(format!("go mod download {MODULE} has not ended within {PATIENCE:?}"));
    }
    let text = output.text();
    let folder = text.lines().find_map(|line| line.trim().strip_prefix("\"Dir\": \""));
    let folder = folder.map(|rest| PathBuf::from(rest.trim_end_matches(['"', ','])));
    folder.ok_or_else(|| format!("go mod download {MODULE}: {}", text.trim()))
}
