//! The ID of a cluster created by a failover.
//!
//! The ID encodes the cluster's ancestry, independently of the members' disks, flags and binaries.
//! Its low 32 bits are those of the original cluster, the next 8 count the failovers, and the high
//! 24 distinguish two failovers from the same cluster. The highest 12 of those mark a drill.

const FAMILY_BITS: u32 = 32;
const FAMILY_MASK: u64 = (1 << FAMILY_BITS) - 1;
const ENTROPY_SHIFT: u32 = FAMILY_BITS + u8::BITS;
const DRILL_SHIFT: u32 = u64::BITS - 12;
const DRILL_MARK: u64 = 0xd71;

/// The ID of the cluster created by a failover from `old_cluster_id`. It is never 0. The highest 24
/// bits of `entropy` are used.
#[must_use]
pub fn successor_id(old_cluster_id: u64, entropy: u64) -> u64 {
    let generation = u64::from(generation(old_cluster_id).wrapping_add(1));
    let entropy = if is_drill(entropy) { !entropy } else { entropy };
    let entropy = (entropy >> ENTROPY_SHIFT).max(1);
    (entropy << ENTROPY_SHIFT) | (generation << FAMILY_BITS) | (old_cluster_id & FAMILY_MASK)
}

/// The ID of a drill's cluster, in place of one from [`successor_id`].
#[must_use]
pub fn drill_id(successor_id: u64) -> u64 {
    (DRILL_MARK << DRILL_SHIFT) | (successor_id & ((1 << DRILL_SHIFT) - 1))
}

/// Whether a cluster that a failover has created is only a drill.
#[must_use]
pub fn is_drill(cluster_id: u64) -> bool {
    cluster_id >> DRILL_SHIFT == DRILL_MARK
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
