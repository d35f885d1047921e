//! What all files of a release have in common: name, version, origin and directories.

use std::path::PathBuf;

use crate::command::{git, output, tool};
use crate::options::Options;
use crate::{Result, files};

pub(crate) const NAME: &str = "quorate";
pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");
pub(crate) const CHECKSUMS: &str = "SHA256SUMS";

#[derive(Debug)]
pub(crate) struct Release {
    /// The directory of the finished files.
    pub(crate) out: PathBuf,
    /// The directory of everything else.
    pub(crate) work: PathBuf,
    pub(crate) repository: Option<String>,
    pub(crate) maintainer: String,
    /// The last commit's Unix time. Packaged files have it, so the same binaries give the same
    /// packages.
    pub(crate) timestamp: String,
}

impl Release {
    pub(crate) fn new(options: &Options) -> Result<Self> {
        let origin = || web_url(&git(&["remote", "get-url", "origin"]).ok()?);
        let repository = options.repository.clone().or_else(origin);
        if repository.is_none() {
            eprintln!(
                "dist: git has no origin on the web; name one with --repository before you publish"
            );
        }
        let author = last_commit("%an <%ae>")?;
        Ok(Self {
            out: harness::target_dir().join("dist"),
            work: harness::target_dir().join("dist-work"),
            repository,
            maintainer: options.maintainer.clone().unwrap_or(author),
            timestamp: last_commit("%ct")?,
        })
    }

    /// An empty directory for one step.
    pub(crate) fn scratch(&self, name: &str) -> Result<PathBuf> {
        files::empty_dir(self.work.join(name))
    }

    /// Writes the checksums of all files in [`Self::out`], including those of earlier runs for
    /// other parts.
    pub(crate) fn write_checksums(&self) -> Result {
        let mut names = files::list(&self.out)?;
        names.retain(|name| needs_checksum(name));
        let sums = output(tool("sha256sum", &self.out).args(names))?;
        print!("dist: in {}:\n{sums}", self.out.display());
        files::write(&self.out.join(CHECKSUMS), &sums)
    }
}

/// Cargo builds the profile `dist` in the directory of the finished files, and leaves hidden files
/// of its own there.
fn needs_checksum(name: &str) -> bool {
    name != CHECKSUMS && !name.starts_with('.')
}

/// Describes the last commit in one of git's formats.
pub(crate) fn last_commit(format: &str) -> Result<String> {
    git(&["log", "-1", "--no-show-signature", &format!("--format={format}")])
}

/// The web address of a git remote, without its user or token. A local remote has none.
fn web_url(remote: &str) -> Option<String> {
    let (authority, path) = match remote.split_once("://") {
        Some(("https" | "ssh", rest)) => rest.split_once('/')?,
        Some(_) => return None,
        None => remote.split_once(':').filter(|(authority, _)| !authority.contains('/'))?,
    };
    let host = authority.rsplit('@').next()?;
    let host = if remote.starts_with("ssh:") { host.split(':').next()? } else { host };
    Some(format!("https://{host}/{}", path.trim_end_matches(".git")))
}

#[cfg(test)]
mod tests {
    use super::{needs_checksum, web_url};

    #[test]
    fn only_the_files_of_a_release_get_a_checksum() {
        assert!(needs_checksum("etcd-v3.7.5-linux-amd64.tar.gz"));
        for name in ["SHA256SUMS", ".cargo-lock", ".cargo-artifact-lock"] {
            assert!(!needs_checksum(name), "{name}");
        }
    }

    #[test]
    fn packages_name_neither_tokens_nor_local_paths() {
        for remote in [
            "https://ann:token@example.org/a/b.git",
            "git@example.org:a/b.git",
            "ssh://git@example.org:22/a/b",
        ] {
            assert_eq!(web_url(remote).as_deref(), Some("https://example.org/a/b"));
        }
        for remote in ["/srv/b.git", "../a:b", "file:///srv/b"] {
            assert_eq!(web_url(remote), None);
        }
    }
}
