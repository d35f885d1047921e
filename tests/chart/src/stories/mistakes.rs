//! Under writes, three members get upgrades that are wrong, are interrupted, or come while one of
//! them is down.

use harness::page::Page;
use harness::process::KillOnDrop;

use super::{NAME, REPAIR, UNDO, install, pod, upgrade};
use crate::clients::Writer;
use crate::namespace::Namespace;
use crate::{Options, Result, ensure, expect_text};

pub(super) const TYPO: &str = "--set=settings.auto-compaction-retenton=1h";
const FIRST_REVISION: [(&str, &str); 1] = [("REVISION", "1")];

pub(super) fn tell(it: &Namespace, page: &mut Page, _: &Options) -> Result {
    let (_, writer) = install(it, 3)?;
    let before = it.containers()?;
    it.step("a typo, an image that does not exist, and a missing secret");
    it.refused(&upgrade(TYPO))?;
    it.wait_for_log(&format!("job/{NAME}-check"), "auto-compaction-retenton")?;
    it.refused(&upgrade("--timeout=15s --set=image.tag=missing"))?;
    for side in ["tls.client", "auth"] {
        let values = format!("--set={side}.enabled=true,{side}.existingSecret=missing");
        expect_text(&it.refused(&upgrade(&values))?, "There is no secret missing")?;
    }
    interrupt(it, page)?;
    writer.expect_no_outage(it, 3)?;
    ensure(it.containers()? == before, "a member has restarted")?;

    it.step("a typo that nothing checks");
    it.shell(&upgrade(&format!("{TYPO} --set=checkHook.enabled=false")))?;
    it.wait_for_log(&pod(2), "auto-compaction-retenton")?;
    it.follow(page, UNDO, &FIRST_REVISION)?;
    writer.expect_no_outage(it, 3)?;
    ensure(it.containers()?[&pod(1)] == before[&pod(1)], "the typo has reached a second pod")?;

    upgrade_while_one_is_down(it, page, &writer)
}

fn interrupt(it: &Namespace, page: &mut Page) -> Result {
    it.step("Helm is killed");
    let helm =
        KillOnDrop(it.command(&format!("exec {}", upgrade("--set=image.tag=missing"))).spawn()?);
    it.wait("an upgrade", || Ok(it.shell("helm history demo")?.contains("pending-upgrade")))?;
    drop(helm);
    expect_text(&it.refused(&upgrade(""))?, "another operation")?;
    it.follow(page, UNDO, &FIRST_REVISION)?;
    it.shell(&upgrade("")).map(drop)
}

fn upgrade_while_one_is_down(it: &Namespace, page: &mut Page, writer: &Writer) -> Result {
    it.step("an upgrade while pod 0 is down");
    it.take_down(&pod(0))?;
    let refusal = it.refused(&upgrade("--set=settings.auto-compaction-retention=1h"))?;
    expect_text(&refusal, &format!("while {} is not ready", pod(0)))?;
    it.follow(page, REPAIR, &[])?;
    writer.expect_no_outage(it, 3)?;

    it.step("a restart while pod 0 is down, which only Kubernetes sees");
    it.take_down(&pod(0))?;
    let before = it.containers()?;
    it.shell(&format!("kubectl rollout restart statefulset/{NAME}"))?;
    it.wait("a new pod", || Ok(it.containers()?.get(&pod(2)) != before.get(&pod(2))))?;
    it.wait_for_log(&pod(2), &format!(r#""missing-members":"{}""#, pod(0)))?;
    it.wait("a member that serves", || it.is_ready(&pod(1)))?;
    ensure(!it.is_ready(&pod(2))?, "a pod is ready, although the cluster cannot lose another")?;
    ensure(it.containers()?[&pod(1)] == before[&pod(1)], "the restart has reached a second pod")?;
    it.shell(&format!("kubectl delete pod {}", pod(0)))?;
    writer.expect_all_kept(it, 3).map(drop)
}
