//! An operator follows docs/tasks/helm.md and restore-helm.md: installs, upgrades and scales a
//! release, and restores it from its backup and from survivors.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use harness::page::Page;

use super::{BACKUP, NAME, REPAIR, TAKE_OVER, UNDO, pod, restore, upgrade};
use crate::clients::{Access, Writer};
use crate::namespace::Namespace;
use crate::{Options, Result, ensure, expect_text};

pub(super) fn tell(it: &Namespace, page: &mut Page, _: &Options) -> Result {
    for heading in [UNDO, REPAIR, TAKE_OVER] {
        page.leave_out(heading)?;
    }
    let access = Access::plain(NAME, it);
    it.follow(page, "Install", &[])?;
    let greeting = access.ask(1, async |it| it.get("greeting").await)?;
    ensure(greeting.kvs.iter().any(|kv| kv.value == "hello"), "the greeting is missing")?;
    let writer = Writer::start(&access);
    writer.expect_all_kept(it, 3)?;
    it.follow(page, "Change the values", &[])?;
    writer.expect_no_outage(it, 3)?;
    it.follow(page, "Scale", &[])?;
    writer.expect_no_outage(it, 5)?;
    it.step("3 members, and a backup");
    it.shell(&upgrade("--set=replicas=3,backup.enabled=true"))?;
    writer.expect_no_outage(it, 3)?;
    drop(writer);

    it.step("a restore is no upgrade");
    let refusal = it.refused(&upgrade("--set=restore.at=latest"))?;
    expect_text(&refusal, "only for `helm template --is-upgrade`")?;

    page.has_finished()?;
    lose_volumes_and_restore(it, &mut Page::open(restore::PAGE)?, &access)
}

fn lose_volumes_and_restore(it: &Namespace, page: &mut Page, access: &Access) -> Result {
    it.step("two volumes are lost");
    it.shell(&format!("kubectl rollout status deployment/{BACKUP}"))?;
    let get = format!("etcdutl backup get {}/store", it.volume(BACKUP)?.display());
    let keys = access.keys(0)?;
    restore::wait_for_backup(it, &keys, &get)?;
    it.lose_volumes(&[1, 2].map(pod))?;
    make_a_mistake(it, page)?;
    let cluster =
        restore::members(it, page, "restore.at=latest,restore.timeline=1", access, &keys)?;
    ensure(
        first_data_dir(it)?.join("set-aside-1/member/snap/db").exists(),
        "the old data is gone",
    )?;
    restore::backup(it, page, cluster)?;
    access.ask(0, async |it| it.put("/app/restored", "").await)?;
    restore::wait_for_backup(it, &access.keys(0)?, &get)?;
    ensure(it.follow(page, restore::START_OTHERS, &[]).is_err(), "step 4 runs a second time")?;

    let mut clusters = BTreeSet::from([cluster]);
    for (survivor, lost) in [(1, [0, 2]), (0, [1, 2])] {
        it.step(&format!(
            "only pod {survivor} keeps its volume, with a write that the backup lacks"
        ));
        it.shell(&format!("kubectl scale deployment/{BACKUP} --replicas=0"))?;
        access.ask(survivor, async |it| it.put(format!("/app/late-{survivor}"), "").await)?;
        let keys = access.keys(survivor)?;
        it.lose_volumes(&lost.map(pod))?;
        let values = format!("restore.survivor={}", pod(survivor));
        let cluster = restore::members(it, page, &values, access, &keys)?;
        ensure(clusters.insert(cluster), "two restores have one id, so old members would join")?;
    }
    Ok(page.has_finished()?)
}

fn first_data_dir(it: &Namespace) -> Result<PathBuf> {
    Ok(it.volume(&format!("data-{}", pod(0)))?.join("data"))
}

/// After a job that has failed, the survivor has its data, and the further steps refuse to run.
fn make_a_mistake(it: &Namespace, page: &mut Page) -> Result {
    it.follow(page, restore::STOP, &[])?;
    let database = first_data_dir(it)?.join("member/snap/db");
    let before = fs::read(&database)?;
    it.follow(page, restore::RUN_JOB, &[("=latest", "=999999999"), ("=complete", "=failed")])?;
    for step in [restore::START_FIRST, restore::START_OTHERS] {
        ensure(it.follow(page, step, &[]).is_err(), "a step runs after a failed job")?;
    }
    ensure(it.containers()?.is_empty(), "a pod has started")?;
    it.get(&format!("pvc data-{}", pod(1)))?;
    ensure(fs::read(&database)? == before, "the survivor's database has changed")
}
