//! Every process of the node is killed under writes. The writer is among them, so it leaves its
//! count in a file.

use std::fs;

use harness::page::Page;

use super::{NAME, install};
use crate::clients::ClientConfig;
use crate::namespace::Namespace;
use crate::{Options, Result};

pub(crate) const WRITE: &str = "reboot";
pub(crate) const CHECK: &str = "after-reboot";
/// The file with the number of acknowledged writes.
pub(crate) const COUNT: &str = "acknowledged";

pub(super) fn write(ns: &Namespace, _: &mut Page, _: &Options) -> Result {
    let (_, writer) = install(ns, 3)?;
    let temp_file = ns.dir.join("count");
    loop {
        fs::write(&temp_file, writer.acknowledged().to_string())?;
        fs::rename(&temp_file, ns.dir.join(COUNT))?;
    }
}

pub(super) fn check(ns: &Namespace, _: &mut Page, _: &Options) -> Result {
    let written = fs::read_to_string(ns.dir.join(COUNT))?.parse()?;
    // Until the kubelet reports again, the pods seem ready.
    let access = ClientConfig::plaintext(NAME, ns);
    ns.wait("the members", || Ok(access.voters().is_ok()))?;
    ns.wait_for_rollout()?;
    ns.step(&format!("{written} writes were acknowledged"));
    access.expect_writes(3, written)
}
