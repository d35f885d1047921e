//! The steps of "Restore a Helm release" in docs/operate/helm.md, for several scenarios.

use std::collections::BTreeSet;

use harness::page::Page;

use super::BACKUP;
use crate::clients::ClientConfig;
use crate::namespace::Namespace;
use crate::{Result, ensure};

/// What the page sets, and tells its reader to change.
const LATEST: &str = "restore.at=latest";
pub(super) const STOP: &str = "1. Stop the pods";
pub(super) const RUN_JOB: &str = "2. Restore pod 0";
pub(super) const START_FIRST: &str = "3. Start pod 0, and check the data";
pub(super) const START_OTHERS: &str = "4. Start the other members";

/// Waits until a backup has these keys. `get` is the beginning of the command that reads it.
pub(super) fn wait_for_backup(ns: &Namespace, keys: &BTreeSet<String>, get: &str) -> Result {
    ns.wait("the backup of all keys", || {
        let stored = ns.shell(&format!("{get} /app/ --prefix --keys-only --at=latest"));
        Ok(stored.is_ok_and(|stored| keys.iter().all(|key| stored.contains(&format!("{key:?}")))))
    })
}

/// Restores three members with these values of `restore`, and checks that each has the keys.
/// Returns the id of the new cluster.
pub(super) fn members(
    ns: &Namespace,
    page: &mut Page,
    values: &str,
    access: &ClientConfig,
    keys: &BTreeSet<String>,
) -> Result<u64> {
    ns.run_doc_section(page, STOP, &[])?;
    ns.run_doc_section(page, RUN_JOB, &[(LATEST, values)])?;
    ensure(ns.run_doc_section(page, START_OTHERS, &[]).is_err(), "step 4 runs without step 3")?;
    ns.run_doc_section(page, START_FIRST, &[])?;
    access.expect_cluster(1)?;
    ns.run_doc_section(page, START_OTHERS, &[])?;
    access.expect_cluster(3)?;
    ensure(access.keys(2)?.is_superset(keys), "the restored cluster lacks keys")?;
    ns.shell(&format!("kubectl rollout status deployment/{BACKUP}"))?;
    let members = access.call(0, async |client| client.member_list().await)?;
    Ok(members.header.unwrap_or_default().cluster_id)
}
