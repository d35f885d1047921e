//! Packs the staged crates into the `.crate` files that a registry would serve.

use crate::command::{cargo, run};
use crate::release::Release;
use crate::{Result, files, stage};

/// Leaves the files in the directory `crates`, and the workspace from which to publish in
/// `workspace`.
pub(crate) fn build(release: &Release) -> Result {
    let workspace = files::empty_dir(release.out.join("workspace"))?;
    stage::write_workspace(release, &workspace)?;
    let target = release.scratch("package")?;
    let mut package = cargo(&workspace);
    package.args(["package", "--quiet", "--workspace", "--no-verify", "--allow-dirty"]);
    eprintln!("dist: packing the crates");
    run(package.arg("--target-dir").arg(&target))?;
    let from = target.join("package");
    let to = files::empty_dir(release.out.join("crates"))?;
    let names = files::list(&from)?;
    names.iter().try_for_each(|name| files::copy(&from.join(name), &to.join(name)))?;
    println!("dist: {} crates in {}", names.len(), to.display());
    Ok(())
}
