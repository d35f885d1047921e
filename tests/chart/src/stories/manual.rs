//! An operator follows docs/operate/helm.md: installs, upgrades and scales a release, and
//! restores it from its backup and from survivors.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use harness::page::Page;

use super::{BACKUP, NAME, REPAIR, TAKE_OVER, UNDO, pod, restore, upgrade};
use crate::clients::{ClientConfig, Writer};
use crate::namespace::Namespace;
use crate::{Options, Result, ensure, expect_text};

pub(super) fn run(ns: &Namespace, page: &mut Page, _: &Options) -> Result {
    for heading in [UNDO, REPAIR, TAKE_OVER] {
        page.leave_out(heading)?;
    }
    let access = ClientConfig::plaintext(NAME, ns);
    ns.run_doc_section(page, "Install", &[])?;
    let greeting = access.call(1, async |client| client.get("greeting").await)?;
    ensure(greeting.kvs.iter().any(|kv| kv.value == "hello"), "the greeting is missing")?;
    let writer = Writer::start(&access);
    writer.expect_no_lost_writes(ns, 3)?;
    ns.run_doc_section(page, "Change the values", &[])?;
    writer.expect_no_outage(ns, 3)?;
    ns.run_doc_section(page, "Scale", &[])?;
    writer.expect_no_outage(ns, 5)?;
    ns.step("3 members, and a backup");
    ns.shell(&upgrade("--set=replicas=3,backup.enabled=true"))?;
    writer.expect_no_outage(ns, 3)?;
    drop(writer);

    ns.step("a restore is no upgrade");
    let rejection = ns.expect_failure(&upgrade("--set=restore.at=latest"))?;
    expect_text(&rejection, "only for `helm template --is-upgrade`")?;

    lose_volumes_and_restore(ns, page, &access)
}

fn lose_volumes_and_restore(ns: &Namespace, page: &mut Page, access: &ClientConfig) -> Result {
    ns.step("two volumes are lost");
    ns.shell(&format!("kubectl rollout status deployment/{BACKUP}"))?;
    let get = format!("etcdutl backup get {}/store", ns.volume(BACKUP)?.display());
    let keys = access.keys(0)?;
    restore::wait_for_backup(ns, &keys, &get)?;
    ns.lose_volumes(&[1, 2].map(pod))?;
    fail_restore_job(ns, page)?;
    let cluster =
        restore::members(ns, page, "restore.at=latest,restore.timeline=1", access, &keys)?;
    ensure(
        first_data_dir(ns)?.join("set-aside-1/member/snap/db").exists(),
        "the old data is gone",
    )?;
    access.call(0, async |client| client.put("/app/restored", "").await)?;
    restore::wait_for_backup(ns, &access.keys(0)?, &get)?;
    ensure(
        ns.run_doc_section(page, restore::START_OTHERS, &[]).is_err(),
        "step 4 runs a second time",
    )?;

    let mut clusters = BTreeSet::from([cluster]);
    for (survivor, lost) in [(1, [0, 2]), (0, [1, 2])] {
        ns.step(&format!(
            "only pod {survivor} keeps its volume, with a write that the backup lacks"
        ));
        ns.shell(&format!("kubectl scale deployment/{BACKUP} --replicas=0"))?;
        access
            .call(survivor, async |client| client.put(format!("/app/late-{survivor}"), "").await)?;
        let keys = access.keys(survivor)?;
        ns.lose_volumes(&lost.map(pod))?;
        let values = format!("restore.survivor={}", pod(survivor));
        let cluster = restore::members(ns, page, &values, access, &keys)?;
        ensure(clusters.insert(cluster), "two restores have one id, so old members would join")?;
    }
    Ok(page.has_finished()?)
}

fn first_data_dir(ns: &Namespace) -> Result<PathBuf> {
    Ok(ns.volume(&format!("data-{}", pod(0)))?.join("data"))
}

/// After a job that has failed, the survivor has its data, and the further steps refuse to run.
fn fail_restore_job(ns: &Namespace, page: &mut Page) -> Result {
    ns.run_doc_section(page, restore::STOP, &[])?;
    let database = first_data_dir(ns)?.join("member/snap/db");
    let before = fs::read(&database)?;
    ns.run_doc_section(
        page,
        restore::RUN_JOB,
        &[("=latest", "=999999999"), ("=complete", "=failed")],
    )?;
    for step in [restore::START_FIRST, restore::START_OTHERS] {
        ensure(ns.run_doc_section(page, step, &[]).is_err(), "a step runs after a failed job")?;
    }
    ensure(ns.containers()?.is_empty(), "a pod has started")?;
    ns.get(&format!("pvc data-{}", pod(1)))?;
    ensure(fs::read(&database)? == before, "the survivor's database has changed")
}
