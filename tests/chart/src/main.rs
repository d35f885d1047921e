//! Runs the pods of the Helm chart as processes.

fn main() {}
