//! Tests of the backend: its batches, and the defragmentation, scrubbing and repair of its file.

mod defrag;
mod model;
mod repair;
mod scrubber;
