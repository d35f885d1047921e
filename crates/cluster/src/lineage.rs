//! The ID of a cluster created by a failover.
//!
//! The ID encodes the cluster's ancestry, independently of the members' disks, flags and binaries.
//! Its low 32 bits are those of the original cluster, the next 8 count the failovers, and the high
//! 24 distinguish two failovers from the same cluster.

const FAMILY_BITS: u32 = 32;
const FAMILY_MASK: u64 = (1 << FAMILY_BITS) - 1;
const ENTROPY_SHIFT: u32 = FAMILY_BITS + u8::BITS;

/// The ID of the cluster created by a failover from `old_cluster_id`. It is never 0. The highest 24
/// bits of `entropy` are used.
#[must_use]
pub fn successor_id(old_cluster_id: u64, entropy: u64) -> u64 {
    let generation = u64::from(generation(old_cluster_id).wrapping_add(1));
    let entropy = (entropy >> ENTROPY_SHIFT).max(1);
    (entropy << ENTROPY_SHIFT) | (generation << FAMILY_BITS) | (old_cluster_id & FAMILY_MASK)
}

/// Whether `cluster_id` has come from `old_cluster_id` by 1 to 127 failovers.
#[must_use]
pub fn succeeds(cluster_id: u64, old_cluster_id: u64) -> bool {
    let ahead = generation(cluster_id).wrapping_sub(generation(old_cluster_id));
    cluster_id & FAMILY_MASK == old_cluster_id & FAMILY_MASK && ahead.cast_signed() > 0
}

fn generation(cluster_id: u64) -> u8 {
    (cluster_id >> FAMILY_BITS) as u8
}
