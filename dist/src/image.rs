//! The files of the container image besides the binaries: those of etcd's base image that the
//! binaries or users need.

use std::path::Path;

use crate::command::{output, run, tool};
use crate::release::{NAME, Release, VERSION};
use crate::{Result, files};

/// The directories that begin empty, with their modes.
const DIRS: [(&str, &str); 7] = [
    ("home", "755"),
    ("root", "700"),
    ("run", "755"),
    ("tmp", "1777"),
    ("var/etcd", "755"),
    ("var/lib/etcd", "755"),
    ("var/tmp", "1777"),
];
/// The user `nonroot` of `dist/image/passwd`.
pub(crate) const NONROOT: &str = "65532";
/// Mozilla's CA certificates, as Debian ships them. The bundle in `/etc` also has those that only
/// this machine trusts.
const CA_CERTS_DIR: &str = "/usr/share/ca-certificates/mozilla";
const ZONEINFO_DIR: &str = "/usr/share/zoneinfo";

/// The tags of the image. The first two stay with this release: our version for the Helm chart, and
/// both versions for tools that read etcd's from the tag. As a semantic version, the second rises
/// with each final release, which `kubeadm upgrade` requires. The others move to each final
/// release. They are spelled like those of etcd's own image and of Kubernetes' build.
fn tags() -> [String; 4] {
    let etcd = api::ETCD_VERSION;
    [
        VERSION.to_owned(),
        format!("{etcd}-{NAME}.{VERSION}"),
        format!("v{etcd}"),
        format!("{etcd}-0"),
    ]
}

/// Writes `image/tags` and `image/root.tar`. Unlike a directory, that keeps owners and modes when
/// it is copied into the image.
pub(crate) fn build(release: &Release) -> Result {
    let root = release.scratch("image-root")?;
    for name in ["passwd", "group"] {
        files::copy_source(&format!("dist/image/{name}"), &root.join("etc").join(name))?;
    }
    files::copy_licence(&root.join("usr/share/doc").join(NAME))?;
    add_ca_certs(&root)?;
    add_zones(&root)?;
    files::normalize_modes(&root)?;
    for (dir, mode) in DIRS {
        run(tool("install", &root).args(["-d", "-m", mode, dir]))?;
    }
    let archive = files::empty_dir(release.out.join("image"))?.join("root.tar");
    files::write(&archive.with_file_name("tags"), &format!("{}\n", tags().join("\n")))?;
    let pack = |action: &str, owner: &str, dir: &str| {
        let mut tar = tool("tar", &root);
        tar.args([action, "--sort=name", "--numeric-owner", "--owner", owner, "--group", owner]);
        tar.arg(format!("--mtime=@{}", release.timestamp));
        run(tar.arg("--file").arg(&archive).arg(dir))
    };
    pack("--create", "0", ".")?;
    run(tool("install", &root).args(["-d", "-m", "700", "home/nonroot"]))?;
    pack("--append", NONROOT, "./home/nonroot")
}

fn add_ca_certs(root: &Path) -> Result {
    let dir = Path::new(CA_CERTS_DIR);
    require(dir, "ca-certificates", root)?;
    let read = |name| Ok(format!("{}\n", files::read(&dir.join(name))?.trim_end()));
    let bundle: Result<String> = files::list(dir)?.into_iter().map(read).collect();
    files::write(&root.join("etc/ssl/certs/ca-certificates.crt"), &bundle?)
}

/// Copies the zones that `TZ` can name for the times in the log.
fn add_zones(root: &Path) -> Result {
    let dir = Path::new(ZONEINFO_DIR);
    require(dir, "tzdata", root)?;
    let names = output(tool("find", dir).args([".", "-xtype", "f", "-printf", "%P\n"]))?;
    // `localtime` is the zone of this machine, and the two directories have variants of all zones.
    let is_zone = |name: &&str| {
        !["localtime", "posix/", "right/"].iter().any(|prefix| name.starts_with(prefix))
    };
    let copy = |name| files::copy(&dir.join(name), &root.join("usr/share/zoneinfo").join(name));
    names.lines().filter(is_zone).try_for_each(copy)
}

/// Checks that a Debian package has installed `dir`, and copies the package's licence into the
/// image.
fn require(dir: &Path, package: &str, root: &Path) -> Result {
    if !dir.is_dir() {
        return Err(format!("the image needs {}: apt-get install {package}", dir.display()));
    }
    let licence = format!("usr/share/doc/{package}/copyright");
    files::copy(&Path::new("/").join(&licence), &root.join(licence))
}
