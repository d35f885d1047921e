//! Every process of the node is killed under writes. The writer is among them, so it leaves its
//! count in a file.

use std::fs;

use harness::page::Page;

use super::{NAME, install};
use crate::clients::Access;
use crate::namespace::Namespace;
use crate::{Options, Result};

pub(crate) const WRITE: &str = "reboot";
pub(crate) const CHECK: &str = "after-reboot";
/// The file with the number of acknowledged writes.
pub(crate) const COUNT: &str = "acknowledged";

pub(super) fn write(it: &Namespace, _: &mut Page, _: &Options) -> Result {
    let (_, writer) = install(it, 3)?;
    let draft = it.folder.join("count");
    loop {
        fs::write(&draft, writer.acknowledged().to_string())?;
        fs::rename(&draft, it.folder.join(COUNT))?;
    }
}

pub(super) fn check(it: &Namespace, _: &mut Page, _: &Options) -> Result {
    let written = fs::read_to_string(it.folder.join(COUNT))?.parse()?;
    // Until the kubelet reports again, the pods seem ready.
    let access = Access::plain(NAME, it);
    it.wait("the members", || Ok(access.voters().is_ok()))?;
    it.wait_for_rollout()?;
    it.step(&format!("{written} writes were acknowledged"));
    access.expect_writes(3, written)
}
