//! What `cargo metadata` says about packages.

use std::path::{Path, PathBuf};

use serde::Deserialize;

use crate::Result;
use crate::command::{cargo, output};

#[derive(Debug, Deserialize)]
pub(crate) struct Package {
    pub(crate) name: String,
    pub(crate) version: String,
    pub(crate) description: Option<String>,
    pub(crate) license: Option<String>,
    /// `None` for a package of this workspace.
    pub(crate) source: Option<String>,
    pub(crate) manifest_path: PathBuf,
    pub(crate) dependencies: Vec<Dependency>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Dependency {
    pub(crate) name: String,
    /// `dev`, `build`, or `None` for a normal dependency.
    pub(crate) kind: Option<String>,
    pub(crate) path: Option<PathBuf>,
}

impl Package {
    pub(crate) fn dir(&self) -> &Path {
        self.manifest_path.parent().expect("a manifest is in a folder")
    }
}

pub(crate) fn packages(args: &[&str]) -> Result<Vec<Package>> {
    #[derive(Deserialize)]
    struct Metadata {
        packages: Vec<Package>,
    }
    let json = output(
        cargo(&harness::root()).args(["metadata", "--locked", "--format-version=1"]).args(args),
    )?;
    let metadata: Metadata =
        serde_json::from_str(&json).map_err(|err| format!("cargo metadata: {err}"))?;
    Ok(metadata.packages)
}
