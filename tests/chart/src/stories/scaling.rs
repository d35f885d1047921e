//! With the default values and under writes, a cluster grows and shrinks, loses volumes and its quorum, and restarts.

use harness::page::Page;

use super::{NAME, pod, upgrade};
use crate::clients::{Access, Writer};
use crate::kube::Namespace;
use crate::{Result, ensure, expect_text};

pub(super) fn tell(it: &mut Namespace<'_>, _: &mut Page) -> Result {
    let access = Access::plain(NAME, it);
    it.step("3 members");
    it.helm(&upgrade(&[]))?;
    it.wait_for_rollout()?;
    let story = Story { writer: Writer::start(&access), access };
    story.expect(it, 3)?;
    let first = it.pod(&pod(0))?.uid().to_owned();
    story.resize(it, 5)?;
    story.refuse_to_shrink(it)?;
    story.shrink_slowly(it)?;
    story.resize(it, 1)?;
    ensure(
        it.pod(&pod(0))?.uid() == first && it.pod(&pod(0))?.ends.is_empty(),
        "pod 0 has restarted",
    )?;
    story.grow_without_the_only_member(it)?;
    story.lose_volume(it)?;
    story.restart_all(it)?;
    story.roll_back(it)
}

struct Story {
    access: Access,
    writer: Writer,
}

impl Story {
    fn expect(&self, it: &mut Namespace<'_>, count: usize) -> Result {
        self.writer.expect_all_kept(it, &self.access, count)
    }

    fn resize(&self, it: &mut Namespace<'_>, count: usize) -> Result {
        it.step(&format!("{count} members"));
        it.helm(&upgrade(&[&format!("--set=replicas={count}")]))?;
        self.expect(it, count)
    }

    fn refuse_to_shrink(&self, it: &mut Namespace<'_>) -> Result {
        let before = self.access.voters()?;
        it.step("an even number");
        expect_text(&it.refused_helm(&upgrade(&["--set=replicas=4"]))?, "must be odd")?;
        let scale = ["member", "scale", "4", "--endpoints", &self.access.endpoint(0)];
        expect_text(
            &it.run("etcdctl", &scale).err().ok_or("4 was accepted")?.to_string(),
            "choose an odd number",
        )?;
        for (step, down, message) in [
            ("a member that would stay is down", &[1][..], "would stay, but is not healthy"),
            ("no quorum", &[2, 3], "no member with a quorum answers"),
        ] {
            it.step(step);
            take_down(it, down)?;
            it.refused_helm(&upgrade(&["--set=replicas=3,scaleHook.wait=0s"]))?;
            expect_text(&it.job_log, message)?;
        }
        expect_alive_but_unready(it, 0)?;
        it.pending.clear();
        self.expect(it, 5)?;
        ensure(self.access.voters()? == before, "the members have changed")
    }

    /// The kubelet restarts removed members on their old volumes for as long as their pods exist.
    fn shrink_slowly(&self, it: &mut Namespace<'_>) -> Result {
        it.step("3 members, while the last one leads and the pods are slow to go");
        let last = format!("{:x}", self.access.voters()?[&pod(4)]);
        let endpoints: Vec<_> = (0..5).map(|ordinal| self.access.endpoint(ordinal)).collect();
        it.run("etcdctl", &["move-leader", &last, "--endpoints", &endpoints.join(",")])?;
        it.delays_jobs = true;
        it.start_helm(&upgrade(&["--set=replicas=3"]))?;
        for ordinal in [3, 4] {
            it.wait_for_log(&pod(ordinal), "was removed from the cluster, and stays out")?;
        }
        self.access.expect_cluster(3)?;
        it.delays_jobs = false;
        it.finish_command()?;
        expect_text(&it.job_log, "Moved the leadership from demo-quorate-4")?;
        let again = it.run("etcdctl", &["member", "scale", "3", "--endpoints", &endpoints[0]])?;
        ensure(
            again == "No member has an ordinal of 3 or more. This command adds no members\n",
            &again,
        )?;
        self.expect(it, 3)
    }

    /// Two of three pods must not found a cluster. One is empty, and the other has the volume of a removed member.
    fn grow_without_the_only_member(&self, it: &mut Namespace<'_>) -> Result {
        it.step("3 members, while the only one is down");
        it.lose_volume(&pod(2))?;
        take_down(it, &[0])?;
        it.helm(&upgrade(&["--set=replicas=3"]))?;
        for ordinal in [1, 2] {
            it.wait_for_log(&pod(ordinal), "self-heal: waiting")?;
            expect_alive_but_unready(it, ordinal)?;
        }
        it.pending.clear();
        self.expect(it, 3)?;
        let aside = it.volume(&format!("data-{}", pod(1))).join("data/member/damaged/snap/db");
        ensure(aside.exists(), "the old data of pod 1 was not set aside")
    }

    fn lose_volume(&self, it: &mut Namespace<'_>) -> Result {
        it.step("pod 0 loses its volume");
        let old = self.access.voters()?[&pod(0)];
        it.lose_volume(&pod(0))?;
        self.expect(it, 3)?;
        ensure(self.access.voters()?[&pod(0)] != old, "the emptied member has its old id")
    }

    fn restart_all(&self, it: &mut Namespace<'_>) -> Result {
        let before = self.access.voters()?;
        it.step("all pods are deleted at once");
        it.delete_pods(&[0, 1, 2].map(pod))?;
        self.expect(it, 3)?;
        it.step("all pods are killed at once");
        it.pods.clear();
        self.expect(it, 3)?;
        ensure(self.access.voters()? == before, "a restart has changed the members")
    }

    /// Pods 3 and 4 return on their old volumes, and a rollback removes them again.
    fn roll_back(&self, it: &mut Namespace<'_>) -> Result {
        self.resize(it, 5)?;
        it.step("a rollback to 3 members");
        it.helm(&["rollback", "demo"].map(str::to_owned))?;
        self.expect(it, 3)
    }
}

fn take_down(it: &mut Namespace<'_>, ordinals: &[usize]) -> Result {
    let pods: Vec<_> = ordinals.iter().copied().map(pod).collect();
    it.pending.extend(pods.clone());
    it.delete_pods(&pods)
}

/// A member that waits gets no clients, and no probe kills it however long it waits.
fn expect_alive_but_unready(it: &mut Namespace<'_>, ordinal: usize) -> Result {
    it.wait("a live member that is not ready", |it| {
        let pod = it.pod(&pod(ordinal))?;
        Ok(pod.probe("startupProbe") && pod.probe("livenessProbe") && !pod.is_ready)
    })
}
