//! An operator follows docs/helm.md: installs and scales a release, and restores it from its backup and from a survivor.

use harness::page::Page;

use super::{NAME, pod, restore, upgrade};
use crate::clients::{Access, Writer};
use crate::kube::Namespace;
use crate::{Result, ensure, expect_text};

/// The values of the page's last row for a restore.
const SURVIVOR: &str = "'restore.claim=data-demo-quorate-1,restore.snapshot=data/member/snap/db,restore.extraArgs={--skip-hash-check}'";

pub(super) fn tell(it: &mut Namespace<'_>, page: &mut Page) -> Result {
    let access = Access::plain(NAME, it);
    it.follow(page, "Install", &[])?;
    let greeting = access.ask(1, async |it| it.get("greeting").await)?;
    ensure(greeting.kvs.iter().any(|kv| kv.value == "hello"), "the greeting is missing")?;
    let writer = Writer::start(&access);
    it.follow(page, "Scale", &[])?;
    writer.expect_all_kept(it, &access, 5)?;
    it.step("3 members, and a backup");
    it.helm(&upgrade(&["--set=replicas=3,backup.enabled=true"]))?;
    writer.expect_all_kept(it, &access, 3)?;
    drop(writer);

    it.step("a restore is no upgrade");
    let refusal = it.refused_helm(&upgrade(&["--set=restore.at=latest"]))?;
    expect_text(&refusal, "only for `helm template --is-upgrade`")?;

    it.step("two volumes are lost");
    let keys = access.keys(0)?;
    restore::wait_for_backup(it, &keys, &[])?;
    lose_volumes(it)?;
    restore::members(it, page, "restore.at=latest", &access, &keys)?;
    ensure(restore::backup(it, page)?, "the backup has not noticed the new cluster")?;
    access.ask(0, async |it| it.put("/app/restored", "").await)?;
    restore::wait_for_backup(it, &access.keys(0)?, &[])?;

    it.step("two volumes are lost again, and the survivor has a write that the backup lacks");
    it.shell("kubectl scale deployment/demo-quorate-backup --replicas=0")?;
    access.ask(1, async |it| it.put("/app/late", "").await)?;
    let keys = access.keys(1)?;
    lose_volumes(it)?;
    restore::members(it, page, SURVIVOR, &access, &keys)
}

/// Only pod 1 keeps its data.
fn lose_volumes(it: &mut Namespace<'_>) -> Result {
    [0, 2].into_iter().try_for_each(|ordinal| it.lose_volume(&pod(ordinal)))
}
