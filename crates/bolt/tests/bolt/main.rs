//! Tests of the database file: its format and contents, its size, and what happens when it is
//! corrupted.

mod bulk;
mod checksums;
mod corruption;
mod file;
mod meta_pages;
mod model;
mod salvage;
mod shape;
mod size;
