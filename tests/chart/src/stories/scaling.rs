//! With the default values and under writes, a cluster grows and shrinks, loses volumes and its
//! quorum, and restarts.

use harness::page::Page;

use super::{NAME, install, pod, upgrade};
use crate::clients::{Access, Writer};
use crate::namespace::Namespace;
use crate::{Options, Result, ensure, expect_text};

pub(super) fn tell(it: &Namespace, _: &mut Page, _: &Options) -> Result {
    let (access, writer) = install(it, 3)?;
    let story = Story { it, access, writer };
    let first = it.containers()?.remove(&pod(0));
    story.resize(5)?;
    let forgetful = upgrade("").replace("--reuse-values", "");
    expect_text(&it.refused(&forgetful)?, "The release has 5 members")?;
    story.shrink_away_from_the_leader()?;
    story.resize(1)?;
    story.resize(3)?;
    ensure(it.containers()?.remove(&pod(0)) == first, "pod 0 has restarted")?;
    let aside = it.volume(&format!("data-{}", pod(1)))?.join("data/member/damaged/snap/db");
    ensure(aside.exists(), "the old data of pod 1 was not set aside")?;
    story.lose_volume()?;
    story.resize(5)?;
    story.refuse_to_shrink()?;
    it.step("a rollback to 3 members");
    it.shell(&format!("helm rollback demo {REVISION_WITH_THREE}"))?;
    story.writer.expect_no_outage(it, 3)?;
    story.grow_without_the_only_member()
}

/// The revision of the release in which the cluster has returned to three members.
const REVISION_WITH_THREE: usize = 5;

struct Story<'a> {
    it: &'a Namespace,
    access: Access,
    writer: Writer,
}

impl Story<'_> {
    fn resize(&self, count: usize) -> Result {
        self.it.step(&format!("{count} members"));
        self.it.shell(&upgrade(&format!("--set=replicas={count}")))?;
        self.writer.expect_no_outage(self.it, count)
    }

    fn shrink_away_from_the_leader(&self) -> Result {
        let last = self.access.voters()?[&pod(4)];
        let endpoints: Vec<_> = (0..5).map(|ordinal| self.access.endpoint(ordinal)).collect();
        let etcdctl = format!("etcdctl --endpoints={}", endpoints.join(","));
        self.it.shell(&format!("{etcdctl} move-leader {last:x}"))?;
        expect_text(
            &self.it.refused(&format!("{etcdctl} member scale 4"))?,
            "choose an odd number",
        )?;
        self.resize(3)
    }

    fn lose_volume(&self) -> Result {
        self.it.step("pod 0 loses its volume");
        let old = self.access.voters()?[&pod(0)];
        self.it.lose_volumes(&[pod(0)])?;
        self.writer.expect_no_outage(self.it, 3)?;
        ensure(self.access.voters()?[&pod(0)] != old, "the emptied member has its old id")
    }

    fn refuse_to_shrink(&self) -> Result {
        let it = self.it;
        let before = self.access.voters()?;
        for (step, down, message) in [
            ("a member that would stay is down", &[1][..], "would stay, but is not healthy"),
            ("no quorum", &[2, 3], "no member with a quorum answers"),
        ] {
            it.step(step);
            down.iter().try_for_each(|ordinal| it.take_down(&pod(*ordinal)))?;
            it.refused(&upgrade("--set=replicas=3,scaleHook.wait=0s"))?;
            it.wait_for_log(&format!("job/{NAME}-scale"), message)?;
        }
        it.wait("a member that is not ready", || Ok(!it.is_ready(&pod(0))?))?;
        it.step("all pods are deleted at once");
        it.shell("kubectl delete pods --selector=app.kubernetes.io/component=etcd")?;
        self.writer.expect_all_kept(it, 5)?;
        ensure(self.access.voters()? == before, "the members have changed")
    }

    /// Two of three pods must not found a cluster. One is empty, and the other has the volume of a
    /// removed member.
    fn grow_without_the_only_member(&self) -> Result {
        let it = self.it;
        self.resize(1)?;
        it.step("3 members, while the only one is down");
        it.shell(&format!("kubectl delete pvc data-{}", pod(2)))?;
        it.take_down(&pod(0))?;
        it.shell(&upgrade("--set=replicas=3"))?;
        for waiting in [1, 2].map(pod) {
            it.wait_for_log(&waiting, "self-heal: waiting")?;
            ensure(!it.is_ready(&waiting)?, "a member that waits is ready")?;
        }
        it.shell(&format!("kubectl delete pod {}", pod(0)))?;
        self.writer.expect_all_kept(it, 3).map(drop)
    }
}
