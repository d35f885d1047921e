//! Pods are replaced one after the other under writes, while their old addresses stay in the cache
//! of DNS.

use harness::page::Page;

use super::{NAME, install};
use crate::namespace::Namespace;
use crate::{Options, Result, ensure};

const ROUNDS: usize = 5;

pub(super) fn run(ns: &Namespace, _: &mut Page, _: &Options) -> Result {
    let (access, writer) = install(ns, 3)?;
    let members = access.voters()?;
    for round in 1..=ROUNDS {
        ns.step(&format!("rollout {round}"));
        let before = ns.containers()?;
        ns.shell(&format!("kubectl rollout restart statefulset/{NAME}"))?;
        writer.expect_no_outage(ns, 3)?;
        ensure(ns.containers()?.iter().all(|(pod, id)| before[pod] != *id), "a pod has stayed")?;
    }
    ensure(access.voters()? == members, "a restart has changed the members")
}
