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
    it.follow(page, "1. Stop the pods", &[])?;
    it.follow(page, "2. Fill the volume of pod 0", &[(LATEST, values)])?;
    it.follow(page, "3. Start the members", &[])?;
    access.expect_cluster(3)?;
    ensure(access.keys(2)?.is_superset(keys), "the restored cluster lacks keys")
}

/// Starts the backup again. Returns whether it has asked to accept another cluster.
pub(super) fn backup(it: &mut Namespace<'_>, page: &mut Page) -> Result<bool> {
    it.follow(page, "4. Start the backup", &[])?;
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
