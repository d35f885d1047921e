//! File operations that create missing directories, and whose errors name the file.

use std::fmt::Display;
use std::fs;
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;

use crate::Result;
use crate::command::{git, run, tool};

fn path_error<E: Display>(path: &Path) -> impl Fn(E) -> String {
    move |err| format!("{}: {err}", path.display())
}

pub(crate) fn read(path: &Path) -> Result<String> {
    Ok(String::from_utf8_lossy(&fs::read(path).map_err(path_error(path))?).into_owned())
}

pub(crate) fn read_toml<T: DeserializeOwned>(path: &Path) -> Result<T> {
    toml::from_str(&read(path)?).map_err(path_error(path))
}

pub(crate) fn write(path: &Path, text: &str) -> Result {
    create_parent(path)?;
    fs::write(path, text).map_err(path_error(path))
}

pub(crate) fn copy(from: &Path, to: &Path) -> Result {
    create_parent(to)?;
    fs::copy(from, to).map(drop).map_err(path_error(from))
}

/// Copies the content of a file, also onto itself. The copy has the current time, by which Cargo
/// sees that it is new.
pub(crate) fn copy_content(from: &Path, to: &Path) -> Result {
    let content = fs::read(from).map_err(path_error(from))?;
    create_parent(to)?;
    fs::write(to, content).map_err(path_error(to))
}

/// Copies a file of the repository.
pub(crate) fn copy_source(from: &str, to: &Path) -> Result {
    copy(&harness::root().join(from), to)
}

/// Copies the licence, and the notice that the licence requires in each package, into `dir`.
pub(crate) fn copy_licence(dir: &Path) -> Result {
    ["LICENSE", "NOTICE"].into_iter().try_for_each(|file| copy_source(file, &dir.join(file)))
}

/// Copies a directory of the repository. Files that git does not track stay out of a release.
pub(crate) fn copy_tracked(from: &Path, to: &Path) -> Result {
    let names = git(&["-C", &from.to_string_lossy(), "ls-files", "-z"])?;
    names.split_terminator('\0').try_for_each(|name| copy(&from.join(name), &to.join(name)))
}

fn create_parent(path: &Path) -> Result {
    path.parent().map_or(Ok(()), |parent| fs::create_dir_all(parent).map_err(path_error(parent)))
}

/// Creates a directory, or empties it.
pub(crate) fn empty_dir(path: PathBuf) -> Result<PathBuf> {
    if path.exists() {
        remove_dir(&path)?;
    }
    fs::create_dir_all(&path).map_err(path_error(&path))?;
    Ok(path)
}

pub(crate) fn remove_dir(path: &Path) -> Result {
    fs::remove_dir_all(path).map_err(path_error(path))
}

/// The sorted names of the files in a directory, without its subdirectories.
pub(crate) fn list(dir: &Path) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(dir).map_err(path_error(dir))? {
        let entry = entry.map_err(path_error(dir))?;
        if entry.path().is_file() {
            names.push(entry.file_name().to_string_lossy().into_owned());
        }
    }
    names.sort();
    Ok(names)
}

/// Sets all modes in a directory to 644 or 755, so that the builder's umask does not reach a
/// package.
pub(crate) fn normalize_modes(dir: &Path) -> Result {
    run(tool("chmod", dir).args(["-R", "u=rwX,go=rX,a-s", "."]))
}

/// Extracts a tar file. The files get the current time, by which Cargo sees that they are new.
pub(crate) fn extract(archive: &Path, dir: &Path) -> Result {
    run(tool("tar", dir).args(["--extract", "--touch", "--numeric-owner", "--file"]).arg(archive))
}
