//! Warns when leases fill the database. They belong to no prefix, so no list of keys shows them.

use apply::Applier;
use apply::quota::LEASE_COST;
use tracing::warn;

/// Warns if leases take at least half of the database, and returns whether they do.
#[cold]
pub(super) fn warn_if_leases_fill_db(applier: &Applier) -> bool {
    let leases = applier.leases().table().ids().count() as u64;
    let in_use = applier.backend().live_size();
    let is_filling = leases * LEASE_COST > in_use / 2;
    if is_filling {
        warn!(
            leases,
            "db-size-in-use" = gotext::size(in_use),
            "leases fill the database; find the client that grants them with etcdctl top, and revoke them, or raise --quota-backend-bytes"
        );
    }
    is_filling
}
