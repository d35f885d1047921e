//! Examines a cluster.
