//! A single member crashes from a typo, is rolled back, and loses its volume.

use harness::page::Page;

use super::mistakes::TYPO;
use super::{NAME, UNDO, install, pod, upgrade};
use crate::namespace::Namespace;
use crate::{Options, Result, ensure};

pub(super) fn tell(it: &Namespace, page: &mut Page, _: &Options) -> Result {
    let (_, writer) = install(it, 1)?;
    it.step("a typo that nothing checks");
    it.shell(&upgrade(&format!("{TYPO} --set=checkHook.enabled=false")))?;
    it.wait_for_log(&pod(0), "auto-compaction-retenton")?;
    it.follow(page, UNDO, &[("REVISION", "1")])?;
    writer.expect_all_kept(it, 1)?;
    drop(writer);

    it.step("the volume is lost after the rollback to the first revision");
    it.lose_volumes(&[pod(0)])?;
    it.wait_for_log(&pod(0), "self-heal: waiting")?;
    ensure(!it.is_ready(&pod(0))?, "an empty member is ready")?;

    it.step("the operator wants an empty cluster");
    it.shell(&upgrade("--set=initialClusterState=new"))?;
    it.shell(&format!("kubectl delete pod {}", pod(0)))?;
    it.wait_for_rollout()?;

    it.step("a new release of the same name");
    it.shell(&upgrade("--set=initialClusterState=auto"))?;
    it.get(&format!("configmap {NAME}-founded"))?;
    it.shell(&format!("helm uninstall demo && kubectl delete pvc data-{}", pod(0)))?;
    install(it, 1).map(drop)
}
