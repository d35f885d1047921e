//! A single member crashes from a typo, is rolled back, and loses its volume.

use harness::page::Page;

use super::mistakes::TYPO;
use super::{NAME, UNDO, install, pod, upgrade};
use crate::namespace::Namespace;
use crate::{Options, Result, ensure};

pub(super) fn run(ns: &Namespace, page: &mut Page, _: &Options) -> Result {
    let (_, writer) = install(ns, 1)?;
    ns.step("a typo that nothing checks");
    ns.shell(&upgrade(&format!("{TYPO} --set=checkHook.enabled=false")))?;
    ns.wait_for_log(&pod(0), "auto-compaction-retenton")?;
    ns.run_doc_section(page, UNDO, &[("REVISION", "1")])?;
    writer.expect_no_lost_writes(ns, 1)?;
    drop(writer);

    ns.step("the volume is lost after the rollback to the first revision");
    ns.lose_volumes(&[pod(0)])?;
    ns.wait_for_log(&pod(0), "self-heal: waiting")?;
    ensure(!ns.is_ready(&pod(0))?, "an empty member is ready")?;

    ns.step("the operator wants an empty cluster");
    ns.shell(&upgrade("--set=initialClusterState=new"))?;
    ns.shell(&format!("kubectl delete pod {}", pod(0)))?;
    ns.wait_for_rollout()?;

    ns.step("a new release of the same name");
    ns.shell(&upgrade("--set=initialClusterState=auto"))?;
    ns.get(&format!("configmap {NAME}-founded"))?;
    ns.shell(&format!("helm uninstall demo && kubectl delete pvc data-{}", pod(0)))?;
    install(ns, 1).map(drop)
}
