//! The steps of "Restore" in docs/helm.md, for the stories that follow them.

use std::collections::BTreeSet;

use harness::page::Page;

use super::BACKUP;
use crate::clients::Access;
use crate::kube::Namespace;
use crate::{Result, ensure};

/// What the page sets, and tells its reader to change.
const LATEST: &str = "restore.at=latest";
const ACCEPT: &str = "--accept-cluster-id ";
pub(super) const STOP: &str = "1. Stop the pods";
pub(super) const RUN_JOB: &str = "2. Restore pod 0";
pub(super) const START_FIRST: &str = "3. Start pod 0, and check the data";
pub(super) const START_OTHERS: &str = "4. Start the other members";

/// Waits until the backup has these keys. `flags` are those of etcdutl that reading it needs.
pub(super) fn wait_for_backup(
    it: &mut Namespace<'_>,
    keys: &BTreeSet<String>,
    flags: &[&str],
) -> Result {
    let store = it.volume(BACKUP).join("store").display().to_string();
    let get = ["backup", "get", &store, "/app/", "--prefix", "--keys-only", "--at=latest"];
    it.wait("the backup of all keys", |it| {
        let stored = it.run("etcdutl", &[&get, flags].concat());
        Ok(stored.is_ok_and(|stored| keys.iter().all(|key| stored.contains(&format!("{key:?}")))))
    })
}

/// Restores three members with these values of `restore`, and checks that each has the keys.
pub(super) fn members(
    it: &mut Namespace<'_>,
    page: &mut Page,
    values: &str,
    access: &Access,
    keys: &BTreeSet<String>,
) -> Result {
    it.follow(page, STOP, &[])?;
    it.follow(page, RUN_JOB, &[(LATEST, values)])?;
    it.follow(page, START_FIRST, &[])?;
    access.expect_cluster(1)?;
    it.follow(page, START_OTHERS, &[])?;
    access.expect_cluster(3)?;
    ensure(access.keys(2)?.is_superset(keys), "the restored cluster lacks keys")
}

/// Waits until the backup runs again. Returns whether it has asked to accept another cluster.
pub(super) fn backup(it: &mut Namespace<'_>, page: &mut Page) -> Result<bool> {
    it.wait("the backup's verdict", |it| {
        Ok(it.pod(BACKUP).is_ok_and(|pod| pod.is_ready || !pod.ends.is_empty()))
    })?;
    let log = it.pod(BACKUP)?.log();
    let id = log
        .split_once(ACCEPT)
        .and_then(|(_, rest)| rest.split(|c: char| !c.is_ascii_hexdigit()).next());
    if let Some(id) = id {
        it.follow(page, "5. Accept the new cluster", &[("=ID", &format!("={id}"))])?;
    }
    it.wait_for_rollout()?;
    Ok(id.is_some())
}
