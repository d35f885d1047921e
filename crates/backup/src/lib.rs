//! Point-in-time backups of a cluster.
