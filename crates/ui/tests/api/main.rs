//! The API of the page, against members in this process.

mod cluster;
mod folders;
mod guards;
mod imports;
mod keys;
mod support;
mod usage;
mod users;
