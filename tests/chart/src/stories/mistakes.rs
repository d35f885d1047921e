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

pub(super) fn run(ns: &Namespace, page: &mut Page, _: &Options) -> Result {
    let (_, writer) = install(ns, 3)?;
    let before = ns.containers()?;
    ns.step("a typo, an image that does not exist, and a missing secret");
    ns.expect_failure(&upgrade(TYPO))?;
    ns.wait_for_log(&format!("job/{NAME}-check"), "auto-compaction-retenton")?;
    ns.expect_failure(&upgrade("--timeout=15s --set=image.tag=missing"))?;
    for side in ["tls.client", "auth"] {
        let values = format!("--set={side}.enabled=true,{side}.existingSecret=missing");
        expect_text(&ns.expect_failure(&upgrade(&values))?, "There is no secret missing")?;
    }
    interrupt(ns, page)?;
    writer.expect_no_outage(ns, 3)?;
    ensure(ns.containers()? == before, "a member has restarted")?;

    ns.step("a typo that nothing checks");
    ns.shell(&upgrade(&format!("{TYPO} --set=checkHook.enabled=false")))?;
    ns.wait_for_log(&pod(2), "auto-compaction-retenton")?;
    ns.run_doc_section(page, UNDO, &FIRST_REVISION)?;
    writer.expect_no_outage(ns, 3)?;
    ensure(ns.containers()?[&pod(1)] == before[&pod(1)], "the typo has reached a second pod")?;

    upgrade_while_one_is_down(ns, page, &writer)
}

fn interrupt(ns: &Namespace, page: &mut Page) -> Result {
    ns.step("Helm is killed");
    let helm =
        KillOnDrop(ns.command(&format!("exec {}", upgrade("--set=image.tag=missing"))).spawn()?);
    ns.wait("an upgrade", || Ok(ns.shell("helm history demo")?.contains("pending-upgrade")))?;
    drop(helm);
    expect_text(&ns.expect_failure(&upgrade(""))?, "another operation")?;
    ns.run_doc_section(page, UNDO, &FIRST_REVISION)?;
    ns.shell(&upgrade("")).map(drop)
}

fn upgrade_while_one_is_down(ns: &Namespace, page: &mut Page, writer: &Writer) -> Result {
    ns.step("an upgrade while pod 0 is down");
    ns.take_down(&pod(0))?;
    let rejection = ns.expect_failure(&upgrade("--set=settings.auto-compaction-retention=1h"))?;
    expect_text(&rejection, &format!("while {} is not ready", pod(0)))?;
    ns.run_doc_section(page, REPAIR, &[])?;
    writer.expect_no_outage(ns, 3)?;

    ns.step("a restart while pod 0 is down, which only Kubernetes sees");
    ns.take_down(&pod(0))?;
    let before = ns.containers()?;
    ns.shell(&format!("kubectl rollout restart statefulset/{NAME}"))?;
    ns.wait("a new pod", || Ok(ns.containers()?.get(&pod(2)) != before.get(&pod(2))))?;
    ns.wait_for_log(&pod(2), &format!(r#""missing-members":"{}""#, pod(0)))?;
    ns.wait("a member that serves", || ns.is_ready(&pod(1)))?;
    ensure(!ns.is_ready(&pod(2))?, "a pod is ready, although the cluster cannot lose another")?;
    ensure(ns.containers()?[&pod(1)] == before[&pod(1)], "the restart has reached a second pod")?;
    ns.shell(&format!("kubectl delete pod {}", pod(0)))?;
    writer.expect_no_lost_writes(ns, 3).map(drop)
}
