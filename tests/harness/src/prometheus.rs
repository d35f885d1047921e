//! Finds Prometheus and promtool.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use crate::process;

/// The paths of Prometheus' binaries.
#[derive(Debug)]
pub struct Programs {
    pub prometheus: PathBuf,
    pub promtool: PathBuf,
}

impl Programs {
    /// Finds the binaries on the path, or unpacks Debian's packages below `target`. An installation
    /// would start a service.
    pub fn find() -> Result<Self, String> {
        let dir = crate::root().join("target/conformance/prometheus");
        let _lock = crate::lock(&dir)?;
        let unpacked =
            |name: &str| Some(dir.join("usr/bin").join(name)).filter(|file| file.is_file());
        let find = |name: &str| crate::on_path(name).or_else(|| unpacked(name));
        // Until Debian 12, the package `prometheus` has both binaries.
        let get = |name: &str| {
            if find(name).is_none() {
                unpack(name, &dir)?;
            }
            find(name).ok_or_else(|| format!("the package {name} has no program of that name"))
        };
        Ok(Self { prometheus: get("prometheus")?, promtool: get("promtool")? })
    }
}

/// Unpacks a Debian package into `dir`. With lists of its own, apt needs no privileges.
fn unpack(package: &str, dir: &Path) -> Result<(), String> {
    const TIMEOUT: Duration = Duration::from_secs(600);
    eprintln!("conformance: unpacking {package} in {}", dir.display());
    let downloads = dir.join("apt");
    let _ = fs::remove_dir_all(&downloads);
    fs::create_dir_all(downloads.join("lists/partial")).map_err(|e| e.to_string())?;
    for args in [&["update"][..], &["download", package]] {
        let mut apt = Command::new("apt-get");
        apt.current_dir(&downloads).arg(format!("-oDir::Cache={}", downloads.display()));
        apt.arg(format!("-oDir::State::Lists={}/lists", downloads.display()));
        process::succeed(apt.args(args), TIMEOUT)?;
    }
    for file in fs::read_dir(&downloads).map_err(|e| e.to_string())?.flatten() {
        if file.path().extension().is_some_and(|extension| extension == "deb") {
            process::succeed(
                Command::new("dpkg-deb").arg("-x").arg(file.path()).arg(dir),
                TIMEOUT,
            )?;
        }
    }
    fs::remove_dir_all(&downloads).map_err(|e| e.to_string())
}
