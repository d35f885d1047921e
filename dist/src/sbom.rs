//! The software bill of materials (SBOM): what the binaries are built from, and under which
//! licences.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_json::{Value, json};

use crate::binaries::{BINARY_NAMES, Binaries, rustc};
use crate::command::{cargo, output};
use crate::metadata::{self, Package};
use crate::release::{NAME, Release, VERSION};
use crate::{Result, files};

/// The direct dependencies of each component. A crate is named `NAME@VERSION`, and the root is
/// [`NAME`].
type Graph = BTreeMap<String, BTreeSet<String>>;

#[derive(Debug)]
pub(crate) struct Sbom {
    /// The components, in the JSON format of CycloneDX.
    pub(crate) json: String,
    /// The licence texts of the libraries, which must accompany the binaries.
    pub(crate) licenses: String,
}

#[derive(Deserialize)]
struct Lockfile {
    package: Vec<LockedPackage>,
}

#[derive(Deserialize)]
struct LockedPackage {
    name: String,
    version: String,
    checksum: Option<String>,
}

impl Sbom {
    pub(crate) fn new(release: &Release, binaries: &Binaries) -> Result<Self> {
        let target = binaries.target();
        let graph = parse_tree(&cargo_tree(&target)?);
        let mut packages = metadata::packages(&["--filter-platform", &target])?;
        packages.retain(|package| graph.contains_key(&reference(package)));
        let lockfile = files::read_toml(&harness::root().join("Cargo.lock"))?;
        let mut components = runtime_components(binaries)?;
        components.extend(packages.iter().map(|package| component(package, &lockfile)));
        let dependencies = graph.iter().map(|(from, to)| json!({ "ref": from, "dependsOn": to }));
        let repository = release.repository.iter().map(|url| json!({ "type": "vcs", "url": url }));
        let document = json!({
            "bomFormat": "CycloneDX",
            "specVersion": "1.5",
            "version": 1,
            "metadata": {
                "component": {
                    "type": "application",
                    "bom-ref": NAME,
                    "name": NAME,
                    "version": VERSION,
                    "externalReferences": repository.collect::<Value>(),
                },
                "properties": [{ "name": "cdx:rustc:sbom:target:triple", "value": target }],
            },
            "components": components,
            "dependencies": dependencies.collect::<Value>(),
        });
        let mut licenses = license_texts(&packages)?;
        if binaries.is_static() {
            licenses += &musl_license();
        }
        Ok(Self { json: format!("{document:#}\n"), licenses })
    }
}

/// Unlike `cargo metadata`, `cargo tree` leaves out the features that only tests and tools enable.
fn cargo_tree(target: &str) -> Result<String> {
    let mut tree = cargo(&harness::root());
    tree.args(["tree", "--locked", "--edges=normal", "--prefix=depth", "--target", target]);
    output(tree.args(BINARY_NAMES.map(|name| format!("--package={name}"))))
}

/// Reads lines like `2bytes v1.11.0`, which begin with their depth.
fn parse_tree(tree: &str) -> Graph {
    let parse = |line: &str| {
        let (depth, rest) = line.split_at(line.find(|c: char| !c.is_ascii_digit())?);
        let (name, rest) = rest.split_once(" v")?;
        Some((depth.parse::<usize>().ok()?, format!("{name}@{}", rest.split(' ').next()?)))
    };
    let mut graph = Graph::new();
    let mut ancestors: Vec<String> = Vec::new();
    for (depth, reference) in tree.lines().filter_map(parse) {
        ancestors.truncate(depth);
        let parent = ancestors.last().map_or(NAME, String::as_str);
        graph.entry(parent.to_owned()).or_default().insert(reference.clone());
        graph.entry(reference.clone()).or_default();
        ancestors.push(reference);
    }
    graph
}

fn reference(package: &Package) -> String {
    format!("{}@{}", package.name, package.version)
}

fn library(name: &str, license: Option<&str>) -> Value {
    // Old crates write `MIT/Apache-2.0`, which is not an SPDX expression.
    let licenses =
        license.iter().map(|license| json!({ "expression": license.replace('/', " OR ") }));
    json!({ "type": "library", "name": name, "licenses": licenses.collect::<Value>() })
}

/// The libraries that the compiler links in.
fn runtime_components(binaries: &Binaries) -> Result<Vec<Value>> {
    let mut standard = library("rust-std", Some("MIT OR Apache-2.0"));
    standard["version"] = rustc(&["--version"])?.split(' ').nth(1).into();
    let musl = binaries.is_static().then(|| library("musl", Some("MIT")));
    Ok([standard].into_iter().chain(musl).collect())
}

fn component(package: &Package, lockfile: &Lockfile) -> Value {
    let mut component = library(&package.name, package.license.as_deref());
    component["bom-ref"] = reference(package).into();
    component["version"] = package.version.as_str().into();
    let mut locked = lockfile.package.iter();
    let locked =
        locked.find(|entry| entry.name == package.name && entry.version == package.version);
    match locked.and_then(|locked| locked.checksum.as_ref()) {
        Some(checksum) => {
            component["purl"] =
                format!("pkg:cargo/{}", reference(package).replace('+', "%2B")).into();
            component["hashes"] = json!([{ "alg": "SHA-256", "content": checksum }]);
        }
        // With a package URL, scanners would take our `raft` for the registry's crate of that name.
        None => component["group"] = NAME.into(),
    }
    component
}

/// Returns each distinct licence text, below the names of the crates that have it.
fn license_texts(packages: &[Package]) -> Result<String> {
    let mut users: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for package in packages.iter().filter(|package| package.source.is_some()) {
        let mut names = files::list(package.dir())?;
        names.retain(|name| {
            ["LICEN", "COPY", "NOTICE"].iter().any(|start| name.to_uppercase().starts_with(start))
        });
        let texts = names.iter().map(|name| files::read(&package.dir().join(name)));
        let mut texts = texts.collect::<Result<Vec<_>>>()?;
        if texts.is_empty() {
            texts.extend(package.license.clone());
        }
        for text in texts {
            users.entry(text).or_default().push(reference(package));
        }
    }
    Ok(users
        .iter()
        .map(|(text, users)| format!("==== {}\n\n{text}\n\n", users.join(", ")))
        .collect())
}

/// Rust's copy of musl comes without its licence text, so this takes Debian's.
fn musl_license() -> String {
    let text = files::read("/usr/share/doc/musl-dev/copyright".as_ref()).unwrap_or_else(|reason| {
        eprintln!("dist: the packages name musl's licence, but lack its text: {reason}");
        "MIT\n".to_owned()
    });
    format!("==== musl\n\n{text}")
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_repeated_crate_keeps_its_dependencies() {
        let graph = super::parse_tree("0a v1 (/a v2)\n1h2 v2\n2c v3\n1c v3\n\n0b v1\n1h2 v2 (*)\n");
        let expected = serde_json::json!({
            "quorate": ["a@1", "b@1"], "a@1": ["c@3", "h2@2"], "b@1": ["h2@2"], "h2@2": ["c@3"], "c@3": [],
        });
        assert_eq!(serde_json::json!(graph), expected);
    }
}
