//! Builds `Containerfile` with buildah, which needs no daemon, and runs the binaries in the image's
//! files.

use std::path::Path;

use super::{expect_text, smoke_test};
use crate::binaries::Binaries;
use crate::command::{output, tool};
use crate::image::NONROOT;
use crate::release::{NAME, Release};
use crate::{Result, files};

pub(super) fn check(release: &Release, binaries: &Binaries) -> Result {
    if !binaries.is_static() {
        return Err(
            "the image needs static binaries: leave out --binaries, or name other parts".to_owned()
        );
    }
    let scratch = release.scratch("image")?;
    let buildah = || {
        let mut buildah = tool("buildah", &harness::root());
        buildah.args(["--storage-driver=vfs", "--root"]).arg(scratch.join("storage"));
        buildah.arg("--runroot").arg(scratch.join("run"));
        buildah
    };
    let tags = files::read(&release.out.join("image/tags"))?;
    output(
        buildah()
            .args(["build", "--isolation=chroot", "--file=Containerfile"])
            .args(tags.lines().map(|tag| format!("--tag={NAME}/etcd:{tag}")))
            .arg(&release.out),
    )?;
    let image = format!("{NAME}/etcd:v{}", api::ETCD_VERSION);
    let container = output(buildah().args(["from", "--pull-never", &image]))?;
    let root = output(buildah().args(["mount", container.trim()]))?;
    let root = Path::new(root.trim());
    content(root)?;
    let log = scratch.join("etcd.log");
    // Charts run the image as a user who owns no directory in it.
    smoke_test(&log, "/tmp", |program| {
        let mut command = tool("chroot", root);
        command.arg(format!("--userspec={NONROOT}:{NONROOT}")).arg(root);
        command
            .arg(format!("/usr/local/bin/{program}"))
            .env_remove("TMPDIR")
            .env("TZ", "Asia/Kathmandu");
        command
    })?;
    expect_text(&files::read(&log)?, "+0545\",\"caller\"")
}

/// Checks the files that etcd's image has, too.
fn content(root: &Path) -> Result {
    let dirs = ["tmp", "var/tmp", "var/etcd", "var/lib/etcd", "root", "home/nonroot"];
    let modes = output(tool("stat", root).arg("--printf=%a %u, ").args(dirs))?;
    expect_text(&modes, "1777 0, 1777 0, 755 0, 755 0, 700 0, 700 65532, ")?;
    expect_text(&files::read(&root.join("etc/passwd"))?, "\nnonroot:x:65532:65532:")?;
    expect_text(&files::read(&root.join("usr/share/doc/quorate/NOTICE"))?, "The etcd Authors")?;
    let bundle = "etc/ssl/certs/ca-certificates.crt";
    let authorities = output(tool("openssl", root).args(["storeutl", "-noout", "-text", bundle]))?;
    expect_text(&authorities, "ISRG Root X1")
}
