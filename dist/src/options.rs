//! The command line.

use std::path::PathBuf;

use lexopt::Arg::{Long, Value};
use lexopt::ValueExt;

use crate::binaries::Arch;

pub(crate) const USAGE: &str = "usage: cargo xtask dist [OPTION...] [PART...]
Builds the parts in target/dist; all of them if none is named.
  archive             etcd's release archive, with debug information and an SBOM beside it
  deb                 the Debian package, and the transitional one that replaces Debian's etcd-server
  image               the binaries and other files that Containerfile copies
  crates              the library crates, as quorate-*
Parts that are only checks:
  git                 cargo install, and a program that uses the crates, from the git URL of the last commit
  publish             cargo publish --dry-run, which compiles each crate on its own
Options:
  --check             try each part as a user would; deb, image and static binaries need root
  --arch amd64|arm64  build static binaries for this architecture, not for both
  --binaries DIR      package the etcd, etcdctl and etcdutl in DIR instead of building them
  --pgo               train the server of this machine's architecture, and optimise it for that profile
  --pgo-profile FILE  like --pgo, but take the profile that a release has kept instead of training
  --suite NAME        the Debian release in which the package is checked (default: trixie)
  --repository URL    the project's address in packages (default: git's origin)
  --maintainer TEXT   'NAME <EMAIL>' in the Debian package (default: the author of the last commit)";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    Archive,
    Deb,
    Image,
    Crates,
    Git,
    Publish,
}

impl Part {
    fn parse(name: &str) -> crate::Result<Self> {
        match name {
            "archive" => Ok(Self::Archive),
            "deb" => Ok(Self::Deb),
            "image" => Ok(Self::Image),
            "crates" => Ok(Self::Crates),
            "git" => Ok(Self::Git),
            "publish" => Ok(Self::Publish),
            _ => Err("no such part".to_owned()),
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Options {
    parts: Vec<Part>,
    pub(crate) check: bool,
    pub(crate) pgo: bool,
    pub(crate) pgo_profile: Option<PathBuf>,
    pub(crate) arch: Option<Arch>,
    pub(crate) binaries: Option<PathBuf>,
    pub(crate) suite: String,
    pub(crate) repository: Option<String>,
    pub(crate) maintainer: Option<String>,
}

impl Options {
    pub(crate) fn parse(mut parser: lexopt::Parser) -> Result<Self, lexopt::Error> {
        let mut options = Self { suite: "trixie".to_owned(), ..Self::default() };
        while let Some(arg) = parser.next()? {
            match arg {
                Long("check") => options.check = true,
                Long("pgo") => options.pgo = true,
                Long("pgo-profile") => {
                    options.pgo = true;
                    options.pgo_profile = Some(parser.value()?.into());
                }
                Long("arch") => options.arch = Some(parser.value()?.parse_with(Arch::parse)?),
                Long("binaries") => options.binaries = Some(parser.value()?.into()),
                Long("suite") => options.suite = parser.value()?.string()?,
                Long("repository") => options.repository = Some(parser.value()?.string()?),
                Long("maintainer") => options.maintainer = Some(parser.value()?.string()?),
                Value(name) => options.parts.push(name.parse_with(Part::parse)?),
                _ => return Err(arg.unexpected()),
            }
        }
        if options.arch.is_some() && options.binaries.is_some() {
            return Err("leave out --arch: the files of --binaries have an architecture".into());
        }
        if options.pgo
            && (options.binaries.is_some() || options.arch.is_some_and(|arch| !arch.is_native()))
        {
            return Err(
                "a profile is for a server of this machine: leave out --binaries and --arch".into(),
            );
        }
        if !options.check
            && options.parts.iter().any(|part| matches!(part, Part::Git | Part::Publish))
        {
            return Err("the parts git and publish build nothing: add --check".into());
        }
        Ok(options)
    }

    pub(crate) fn has(&self, part: Part) -> bool {
        self.parts.is_empty() || self.parts.contains(&part)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pgo_is_refused_where_no_server_is_built_for_this_machine() {
        let parse = |args: &[&str]| Options::parse(lexopt::Parser::from_args(args));
        assert!(parse(&["--pgo"]).expect("valid").pgo);
        assert!(parse(&["--pgo", "--binaries", "folder"]).is_err());
        for name in ["amd64", "arm64"] {
            let is_native = Arch::parse(name).expect("known").is_native();
            assert_eq!(parse(&["--pgo", "--arch", name]).is_ok(), is_native, "{name}");
        }
    }

    #[test]
    fn a_kept_profile_is_used_or_refused_and_never_ignored() {
        let parse = |args: &[&str]| Options::parse(lexopt::Parser::from_args(args));
        let options = parse(&["--pgo-profile", "kept"]).expect("valid");
        assert!(options.pgo);
        assert_eq!(options.pgo_profile, Some(PathBuf::from("kept")));
        assert!(parse(&["--pgo-profile", "kept", "--binaries", "folder"]).is_err());
    }
}
