//! Stages the library crates as a workspace that can be published.
//!
//! Applications that depend on the repository name its packages `client` or `raft`, and the
//! registry has given such names to others. So only this copy has the prefix `quorate-`. The
//! libraries keep their names, and no source file changes.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde::Deserialize;
use toml::{Table, Value};

use crate::metadata::{self, Package};
use crate::release::{NAME, Release, VERSION};
use crate::{Result, files};

/// A public crate's entry in `dist/crates.toml`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Listing {
    keywords: Vec<String>,
    categories: Vec<String>,
    pub(crate) example: String,
}

pub(crate) fn public_crates() -> Result<BTreeMap<String, Listing>> {
    files::read_toml(&harness::root().join("dist/crates.toml"))
}

pub(crate) fn published_name(name: &str) -> String {
    format!("{NAME}-{name}")
}

/// The public crates, and all crates of the workspace that they need.
pub(crate) fn published_crates() -> Result<Vec<Package>> {
    let mut packages = metadata::packages(&["--no-deps"])?;
    let mut needed = BTreeSet::new();
    let mut pending: Vec<String> = public_crates()?.into_keys().collect();
    while let Some(name) = pending.pop() {
        let package = packages.iter().find(|package| package.name == name);
        let package = package.ok_or_else(|| format!("the workspace has no crate {name}"))?;
        if needed.insert(name) {
            let workspace_deps = package.dependencies.iter().filter(|dep| dep.path.is_some());
            pending.extend(
                workspace_deps
                    .filter(|dep| dep.kind.as_deref() != Some("dev"))
                    .map(|dep| dep.name.clone()),
            );
        }
    }
    packages.retain(|package| needed.contains(&package.name));
    Ok(packages)
}

/// Writes the workspace into an empty directory.
pub(crate) fn write_workspace(release: &Release, dir: &Path) -> Result {
    let packages = published_crates()?;
    let public = public_crates()?;
    for package in &packages {
        let listing = public.get(&package.name);
        let copy = dir.join("crates").join(&package.name);
        files::copy_tracked(package.dir(), &copy)?;
        files::copy_licence(&copy)?;
        files::write(&copy.join("README.md"), &readme(package, listing)?)?;
        files::write(
            &copy.join("Cargo.toml"),
            &crate_manifest(release, package, listing)?.to_string(),
        )?;
    }
    files::copy_source("Cargo.lock", &dir.join("Cargo.lock"))?;
    files::write(&dir.join("Cargo.toml"), &workspace_manifest()?.to_string())
}

fn workspace_manifest() -> Result<Table> {
    let mut manifest = files::read_toml(&harness::root().join("Cargo.toml"))?;
    let workspace = section(&mut manifest, "workspace");
    set(workspace, "members", vec!["crates/*"]);
    workspace.remove("default-members");
    rename_dependencies(section(workspace, "dependencies"));
    Ok(manifest)
}

/// Gives each dependency with a path its published name and version.
fn rename_dependencies(dependencies: &mut Table) {
    for (name, dependency) in dependencies.iter_mut() {
        if let Some(dependency) =
            dependency.as_table_mut().filter(|table| table.contains_key("path"))
        {
            set(dependency, "package", published_name(name));
            // Internal crates have no stable interface, so only crates of one release fit together.
            set(dependency, "version", format!("={VERSION}"));
        }
    }
}

fn crate_manifest(
    release: &Release,
    package: &Package,
    listing: Option<&Listing>,
) -> Result<Table> {
    let mut manifest = files::read_toml(&package.manifest_path)?;
    set(section(&mut manifest, "lib"), "name", package.name.replace('-', "_"));
    let package_table = section(&mut manifest, "package");
    set(package_table, "name", published_name(&package.name));
    set(package_table, "publish", true);
    set(package_table, "readme", "README.md");
    set(package_table, "keywords", vec!["etcd", NAME]);
    if let Some(listing) = listing {
        set(package_table, "keywords", listing.keywords.clone());
        set(package_table, "categories", listing.categories.clone());
    }
    if let Some(url) = &release.repository {
        set(package_table, "repository", url.as_str());
    }
    rename_dependencies(section(&mut manifest, "dependencies"));
    remove_tests(&mut manifest, package);
    Ok(manifest)
}

/// Tests stay in the repository: they need crates that are not published, or that depend on the
/// tested one.
fn remove_tests(manifest: &mut Table, package: &Package) {
    let package_table = section(manifest, "package");
    set(package_table, "exclude", vec!["/tests", "/benches", "/clippy.toml", "/known-bugs.txt"]);
    set(package_table, "autotests", false);
    set(package_table, "autobenches", false);
    manifest.remove("test");
    manifest.remove("bench");
    let remove_workspace_deps = |table: &mut Table| {
        for dependency in package.dependencies.iter().filter(|dep| dep.path.is_some()) {
            section(table, "dev-dependencies").remove(&dependency.name);
        }
    };
    remove_workspace_deps(manifest);
    let targets = manifest.get_mut("target").and_then(Value::as_table_mut).into_iter().flatten();
    targets.filter_map(|(_, target)| target.as_table_mut()).for_each(remove_workspace_deps);
}

fn readme(package: &Package, listing: Option<&Listing>) -> Result<String> {
    if listing.is_some() {
        return files::read(&package.dir().join("README.md"));
    }
    let name = published_name(&package.name);
    let description = package
        .description
        .as_ref()
        .ok_or_else(|| format!("{} needs a description", package.manifest_path.display()))?;
    Ok(format!(
        "# {name}\n\n{description}\n\nThis is an internal crate of {NAME}, a key-value store that takes etcd's place. \
         Its interface may change with any release. Start with `{NAME}-client`, `{NAME}-server` or `{NAME}-raft`.\n"
    ))
}

/// The table with this key, which is created if it is missing.
pub(crate) fn section<'a>(table: &'a mut Table, key: &str) -> &'a mut Table {
    let value = table.entry(key).or_insert_with(|| Table::new().into());
    value.as_table_mut().expect("Cargo has accepted the manifest")
}

pub(crate) fn set(table: &mut Table, key: &str, value: impl Into<Value>) {
    table.insert(key.to_owned(), value.into());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_published_crate_names_one_that_is_not_published() -> Result {
        let published = published_crates()?;
        let is_published = |name: &str| published.iter().any(|package| package.name == name);
        for package in &published {
            let mut manifest = files::read_toml(&package.manifest_path)?;
            remove_tests(&mut manifest, package);
            let text = manifest.to_string();
            for dependency in package.dependencies.iter().filter(|dep| dep.path.is_some()) {
                let is_named = text.contains(&format!("dependencies.{}]", dependency.name));
                assert!(
                    is_published(&dependency.name) || !is_named,
                    "{} in:\n{text}",
                    dependency.name
                );
            }
        }
        Ok(())
    }
}
