//! Data directories in memory, for the tests of `datadir` and `replica`.

pub mod history;
pub mod startup;
