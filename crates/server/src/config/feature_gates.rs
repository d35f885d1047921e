//! etcd's feature gates, which `--feature-gates` sets.

const AUTO_PROMOTE_LEARNERS: &str = "AutoPromoteLearners";

/// The feature gates of etcd that this server accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FeatureGates {
    /// As the leader, promote learners that have caught up.
    ///
    /// DIFF(etcd): etcd does not have this gate, so `AllAlpha` does not set it and
    /// [`FeatureGates::list`] leaves it out.
    pub auto_promote_learners: bool,
    /// Compare compaction hashes with the other members.
    pub compact_hash_check: bool,
    /// Compare hashes with the other members before serving.
    pub initial_corrupt_check: bool,
    /// Replicate the remaining TTL of leases.
    pub lease_checkpoint: bool,
    /// Keep the remaining TTL of leases on disk.
    pub lease_checkpoint_persist: bool,
    /// Renew leases without waiting for the applied index.
    ///
    /// DIFF(etcd): has no effect here, because each keep-alive waits for a read index.
    pub fast_lease_keep_alive: bool,
    /// Accept lease revocations while other requests are rejected because too many entries wait to
    /// be applied.
    pub priority_request: bool,
    /// Connect to peers from the advertised address.
    pub set_member_local_addr: bool,
    /// Report NOT_SERVING while the backend is being defragmented.
    pub stop_grpc_service_on_defrag: bool,
    /// etcd's choice of buffer for write transactions. Has no effect here.
    pub txn_mode_write_with_shared_buffer: bool,
}

impl Default for FeatureGates {
    fn default() -> Self {
        Self {
            auto_promote_learners: false,
            compact_hash_check: false,
            initial_corrupt_check: false,
            lease_checkpoint: false,
            lease_checkpoint_persist: false,
            fast_lease_keep_alive: true,
            priority_request: false,
            set_member_local_addr: false,
            stop_grpc_service_on_defrag: false,
            txn_mode_write_with_shared_buffer: true,
        }
    }
}

impl FeatureGates {
    /// The name and the stage of every gate, and whether it is on, in etcd's order; for
    /// `etcd_server_feature_enabled`.
    #[must_use]
    pub fn list(&self) -> [(&'static str, &'static str, bool); 11] {
        [
            ("AllAlpha", "ALPHA", false),
            ("AllBeta", "BETA", false),
            ("CompactHashCheck", "ALPHA", self.compact_hash_check),
            ("FastLeaseKeepAlive", "BETA", self.fast_lease_keep_alive),
            ("InitialCorruptCheck", "ALPHA", self.initial_corrupt_check),
            ("LeaseCheckpoint", "ALPHA", self.lease_checkpoint),
            ("LeaseCheckpointPersist", "ALPHA", self.lease_checkpoint_persist),
            ("PriorityRequest", "ALPHA", self.priority_request),
            ("SetMemberLocalAddr", "ALPHA", self.set_member_local_addr),
            ("StopGRPCServiceOnDefrag", "ALPHA", self.stop_grpc_service_on_defrag),
            ("TxnModeWriteWithSharedBuffer", "BETA", self.txn_mode_write_with_shared_buffer),
        ]
    }

    /// Like [`FeatureGates::list`], followed by the enabled gates that etcd does not have.
    #[doc(hidden)]
    pub fn reported(&self) -> impl Iterator<Item = (&'static str, &'static str, bool)> {
        let non_etcd = if self.auto_promote_learners {
            Some((AUTO_PROMOTE_LEARNERS, "ALPHA", true))
        } else {
            None
        };
        self.list().into_iter().chain(non_etcd)
    }

    /// Sets gates from `A=true,B=false`.
    ///
    /// # Errors
    /// etcd's error message for an unknown gate or a value that is not a boolean.
    pub fn set(&mut self, list: &str) -> Result<(), String> {
        let mut gates = Vec::new();
        for pair in list.split(',').map(str::trim).filter(|pair| !pair.is_empty()) {
            let Some((name, value)) = pair.split_once('=') else {
                return Err(format!("missing bool value for {pair}"));
            };
            let name = name.trim();
            let value = value.trim();
            let Ok(is_enabled) = gotext::parse_bool(value) else {
                return Err(format!(
                    "invalid value of {name}={value}, err: strconv.ParseBool: parsing {value:?}: invalid syntax"
                ));
            };
            gates.push((name, is_enabled));
        }
        // A gate that is named takes precedence over `AllAlpha` and `AllBeta`.
        gates.sort_by_key(|(name, _)| !matches!(*name, "AllAlpha" | "AllBeta"));
        gates.into_iter().try_for_each(|(name, is_enabled)| self.set_one(name, is_enabled))
    }

    fn set_one(&mut self, name: &str, is_enabled: bool) -> Result<(), String> {
        let gates: &mut [&mut bool] = match name {
            "AllAlpha" => &mut [
                &mut self.compact_hash_check,
                &mut self.initial_corrupt_check,
                &mut self.lease_checkpoint,
                &mut self.lease_checkpoint_persist,
                &mut self.priority_request,
                &mut self.set_member_local_addr,
                &mut self.stop_grpc_service_on_defrag,
            ],
            "AllBeta" => {
                &mut [&mut self.fast_lease_keep_alive, &mut self.txn_mode_write_with_shared_buffer]
            }
            AUTO_PROMOTE_LEARNERS => &mut [&mut self.auto_promote_learners],
            "CompactHashCheck" => &mut [&mut self.compact_hash_check],
            "InitialCorruptCheck" => &mut [&mut self.initial_corrupt_check],
            "LeaseCheckpoint" => &mut [&mut self.lease_checkpoint],
            "LeaseCheckpointPersist" => &mut [&mut self.lease_checkpoint_persist],
            "FastLeaseKeepAlive" => &mut [&mut self.fast_lease_keep_alive],
            "PriorityRequest" => &mut [&mut self.priority_request],
            "StopGRPCServiceOnDefrag" => &mut [&mut self.stop_grpc_service_on_defrag],
            "TxnModeWriteWithSharedBuffer" => &mut [&mut self.txn_mode_write_with_shared_buffer],
            "SetMemberLocalAddr" => &mut [&mut self.set_member_local_addr],
            // DIFF(etcd): only OpenShift's etcd has this gate. No defragmentation blocks here.
            "NonBlockingDefrag" => &mut [],
            _ => return Err(format!("unrecognized feature gate: {name}")),
        };
        gates.iter_mut().for_each(|gate| **gate = is_enabled);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_named_gate_counts_more_than_its_stage() {
        let set = |list: &str| {
            let mut gates = FeatureGates::default();
            gates.set(list).map(|()| gates)
        };
        let gates = set("PriorityRequest=false, AllAlpha = true,AllBeta=false").expect("gates");
        assert!(gates.initial_corrupt_check && gates.lease_checkpoint_persist);
        assert!(!gates.priority_request && !gates.fast_lease_keep_alive);
        assert!(!gates.auto_promote_learners);
        assert_eq!(set("AllAlpha=false,AllBeta=true"), Ok(FeatureGates::default()));
        assert_eq!(set("NonBlockingDefrag=true"), Ok(FeatureGates::default()));
        assert_eq!(set("Nope=true"), Err("unrecognized feature gate: Nope".to_owned()));
        assert_eq!(set("AllAlpha"), Err("missing bool value for AllAlpha".to_owned()));
    }
}
