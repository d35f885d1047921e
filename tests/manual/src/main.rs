//! Runs the commands of the manual, taken from its pages.

fn main() {}
