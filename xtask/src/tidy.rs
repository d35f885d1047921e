//! `cargo xtask tidy`: checks rules of this repository that rustc and clippy don't know.
//!
//! For example, crates depend only on those of lower ranks, deterministic crates do not use the
//! outside world, a library begins by saying what it is, and documents name only what exists. Each
//! module has the rules for what it reads.

mod docs;
mod fences;
mod layers;
mod linux;
mod manifest;
mod manual;
mod remedies;
mod rules;
mod source;
mod targets;
mod words;

use std::collections::HashSet;
use std::fmt;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use docs::CodeIndex;
pub(crate) use docs::{links, prose};
pub(crate) use manual::resolve;
use source::Source;

/// The files that are checked have one of these extensions, or one of these names.
const TEXT_EXTENSIONS: [&str; 17] = [
    "rs", "toml", "md", "proto", "go", "sh", "py", "js", "java", "txt", "yml", "yaml", "tpl",
    "env", "service", "json", "html",
];
const TEXT_NAMES: [&str; 6] = ["run", "lint", "floor", "markdown", "release", "Containerfile"];

/// A violation of a rule.
#[derive(Debug)]
pub(crate) struct Finding {
    path: String,
    line: usize,
    message: String,
}

impl Finding {
    fn new(path: &str, line: usize, message: String) -> Self {
        Self { path: path.to_owned(), line, message }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}: {}", self.path, self.line, self.message)
    }
}

/// A text file of the repository.
struct Text {
    path: String,
    content: String,
}

/// Checks the repository at `root`.
///
/// # Errors
/// If a file cannot be read.
pub(crate) fn run(root: &Path) -> io::Result<Vec<Finding>> {
    let mut texts = Vec::new();
    collect(root, root, &mut texts)?;
    texts.sort_by(|a, b| a.path.cmp(&b.path));
    let rust: Vec<(&Text, Source)> = texts
        .iter()
        .filter(|text| text.path.ends_with(".rs"))
        .map(|text| (text, Source::new(&text.content)))
        .collect();
    let mut findings = Vec::new();
    check_rust(&texts, &rust, &mut findings);
    check_manifests(root, &texts, &mut findings);
    targets::check(&texts, &rust, &mut findings);
    layers::check(&texts, &rust, &mut findings);
    manual::check(&texts, &mut findings);
    let mut code = CodeIndex::default();
    for (text, _) in &rust {
        code.add(&text.path, &text.content);
    }
    code.check_flows(&mut findings);
    let differences = texts.iter().find(|text| text.path == docs::DIFFERENCES);
    code.check_differences(differences.map_or("", |text| &text.content), &mut findings);
    for text in &texts {
        rules::check_text(&text.path, &text.content, &mut findings);
        if text.path.ends_with(".md") && text.path != "CHANGELOG.md" {
            code.check_document(root, &text.path, &text.content, &mut findings);
        }
    }
    Ok(findings)
}

fn check_rust(texts: &[Text], rust: &[(&Text, Source)], findings: &mut Vec<Finding>) {
    let test_paths: HashSet<PathBuf> =
        rust.iter().flat_map(|(text, source)| source.test_paths(Path::new(&text.path))).collect();
    let mut product = Vec::new();
    for file @ (text, source) in rust {
        let path = Path::new(&text.path);
        let in_product = path.components().any(|part| part.as_os_str() == "src");
        let is_test = !in_product || path.ancestors().any(|path| test_paths.contains(path));
        rules::check_rust(&text.path, crate_of(&text.path), is_test, source, findings);
        if !is_test {
            linux::check(&text.path, &text.content, source, findings);
            product.push(file);
        }
    }
    fences::check(texts, &product, findings);
    remedies::check(texts, &product, findings);
}

/// The name of the crate's directory to which a file belongs.
fn crate_of(path: &str) -> &str {
    let mut parent_dirs = ["crates/", "fuzz/", "tests/"].iter();
    let relative_path = parent_dirs.find_map(|parent_dir| path.strip_prefix(parent_dir));
    relative_path.unwrap_or(path).split('/').next().unwrap_or_default()
}

fn check_manifests(root: &Path, texts: &[Text], findings: &mut Vec<Finding>) {
    let manifests = texts.iter().filter(|text| text.path.ends_with("/Cargo.toml"));
    // Some packages have a workspace of their own, because they need more than Rust and a C
    // compiler.
    for text in manifests.filter(|text| !text.content.contains("\n[workspace]\n")) {
        manifest::check(&text.path, crate_of(&text.path), &text.content, findings);
    }
    // Clippy reads only one configuration for a package, so the deterministic crates share raft's.
    for name in manifest::DETERMINISTIC.iter().filter(|name| **name != "raft") {
        let path = format!("crates/{name}/clippy.toml");
        let target = "../raft/clippy.toml";
        if !fs::read_link(root.join(&path)).is_ok_and(|link| link == Path::new(target)) {
            findings.push(Finding::new(&path, 1, format!("must be a symbolic link to {target}")));
        }
    }
}

/// Reads all text files below `dir`, except for build output, data directories and most hidden
/// files.
fn collect(root: &Path, dir: &Path, texts: &mut Vec<Text>) -> io::Result<()> {
    for item in fs::read_dir(dir)? {
        let path = item?.path();
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let is_project_dir = !name.starts_with('.')
            || matches!(name, ".ci" | ".cargo" | ".config" | ".github" | ".gitignore");
        if !is_project_dir || name == "target" || name.ends_with(".etcd") {
            continue;
        }
        if path.is_dir() {
            collect(root, &path, texts)?;
        } else if is_text(name) {
            let path_in_root =
                path.strip_prefix(root).unwrap_or(&path).to_string_lossy().into_owned();
            texts.push(Text { path: path_in_root, content: fs::read_to_string(&path)? });
        }
    }
    Ok(())
}

fn is_text(name: &str) -> bool {
    match name.rsplit_once('.') {
        Some((_, extension)) => TEXT_EXTENSIONS.contains(&extension),
        None => TEXT_NAMES.contains(&name),
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    #[test]
    fn the_repository_is_tidy() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("xtask lies in the root");
        let findings = super::run(root).expect("readable files");
        let lines: Vec<String> = findings.iter().map(ToString::to_string).collect();
        assert!(lines.is_empty(), "\n{}\n", lines.join("\n"));
    }
}
