//! Collects the local member's self-healing report ([`PeerReport`]).

use audit::PeerReport;

use crate::peers::requests::PeerRequests;
use crate::shared::heal_record::HealRecord;

impl PeerRequests {
    /// This member's self-healing report; `None` if apply is busy or has stopped.
    pub(crate) async fn self_heal_report(&self, record: &HealRecord) -> Option<PeerReport> {
        let hash_tables = self.command(apply::Command::HashTables);
        let response = tokio::time::timeout(self.timeout, hash_tables).await.ok()??;
        let apply::Answer::Tables { index, hash } = response else { return None };
        let cluster = self.state.cluster();
        let history = record.history.lock().for_peer_report(&cluster);
        Some(PeerReport {
            index,
            history,
            is_sound: self.audit.summary.read().is_sound,
            tables: hash,
            repairs: !record.is_dry_run,
        })
    }
}
