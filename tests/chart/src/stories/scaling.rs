//! With the default values and under writes, a cluster grows and shrinks, loses volumes and its
//! quorum, and restarts.

use harness::page::Page;

use super::{NAME, install, pod, upgrade};
use crate::clients::{ClientConfig, Writer};
use crate::namespace::Namespace;
use crate::{Options, Result, ensure, expect_text};

pub(super) fn run(ns: &Namespace, _: &mut Page, _: &Options) -> Result {
    let (access, writer) = install(ns, 3)?;
    let scenario = Scenario { ns, access, writer };
    let first = ns.containers()?.remove(&pod(0));
    scenario.resize(5)?;
    let without_reuse_values = upgrade("").replace("--reuse-values", "");
    expect_text(&ns.expect_failure(&without_reuse_values)?, "The release has 5 members")?;
    scenario.shrink_away_from_the_leader()?;
    scenario.resize(1)?;
    scenario.resize(3)?;
    ensure(ns.containers()?.remove(&pod(0)) == first, "pod 0 has restarted")?;
    let quarantined_db =
        ns.volume(&format!("data-{}", pod(1)))?.join("data/member/damaged/snap/db");
    ensure(quarantined_db.exists(), "the old data of pod 1 was not set aside")?;
    scenario.lose_volume()?;
    scenario.resize(5)?;
    scenario.reject_scale_down()?;
    ns.step("a rollback to 3 members");
    ns.shell(&format!("helm rollback demo {REVISION_WITH_THREE}"))?;
    scenario.writer.expect_no_outage(ns, 3)?;
    scenario.grow_without_the_only_member()
}

/// The revision of the release in which the cluster has returned to three members.
const REVISION_WITH_THREE: usize = 5;

struct Scenario<'a> {
    ns: &'a Namespace,
    access: ClientConfig,
    writer: Writer,
}

impl Scenario<'_> {
    fn resize(&self, count: usize) -> Result {
        self.ns.step(&format!("{count} members"));
        self.ns.shell(&upgrade(&format!("--set=replicas={count}")))?;
        self.writer.expect_no_outage(self.ns, count)
    }

    fn shrink_away_from_the_leader(&self) -> Result {
        let last = self.access.voters()?[&pod(4)];
        let endpoints: Vec<_> = (0..5).map(|ordinal| self.access.endpoint(ordinal)).collect();
        let etcdctl = format!("etcdctl --endpoints={}", endpoints.join(","));
        self.ns.shell(&format!("{etcdctl} move-leader {last:x}"))?;
        expect_text(
            &self.ns.expect_failure(&format!("{etcdctl} member scale 4"))?,
            "choose an odd number",
        )?;
        self.resize(3)
    }

    fn lose_volume(&self) -> Result {
        self.ns.step("pod 0 loses its volume");
        let old = self.access.voters()?[&pod(0)];
        self.ns.lose_volumes(&[pod(0)])?;
        self.writer.expect_no_outage(self.ns, 3)?;
        ensure(self.access.voters()?[&pod(0)] != old, "the emptied member has its old id")
    }

    fn reject_scale_down(&self) -> Result {
        let ns = self.ns;
        let before = self.access.voters()?;
        for (step, down, message) in [
            ("a member that would stay is down", &[1][..], "would stay, but is not healthy"),
            ("no quorum", &[2, 3], "no member with a quorum answers"),
        ] {
            ns.step(step);
            down.iter().try_for_each(|ordinal| ns.take_down(&pod(*ordinal)))?;
            ns.expect_failure(&upgrade("--set=replicas=3,scaleHook.wait=0s"))?;
            ns.wait_for_log(&format!("job/{NAME}-scale"), message)?;
        }
        ns.wait("a member that is not ready", || Ok(!ns.is_ready(&pod(0))?))?;
        ns.step("all pods are deleted at once");
        ns.shell("kubectl delete pods --selector=app.kubernetes.io/component=etcd")?;
        self.writer.expect_no_lost_writes(ns, 5)?;
        ensure(self.access.voters()? == before, "the members have changed")
    }

    /// Two of three pods must not bootstrap a cluster. One is empty, and the other has the volume
    /// of a removed member.
    fn grow_without_the_only_member(&self) -> Result {
        let ns = self.ns;
        self.resize(1)?;
        ns.step("3 members, while the only one is down");
        ns.shell(&format!("kubectl delete pvc data-{}", pod(2)))?;
        ns.take_down(&pod(0))?;
        ns.shell(&upgrade("--set=replicas=3"))?;
        for waiting in [1, 2].map(pod) {
            ns.wait_for_log(&waiting, "self-heal: waiting")?;
            ensure(!ns.is_ready(&waiting)?, "a member that waits is ready")?;
        }
        ns.shell(&format!("kubectl delete pod {}", pod(0)))?;
        self.writer.expect_no_lost_writes(ns, 3).map(drop)
    }
}
