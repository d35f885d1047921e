//! What an operator does with the chart. Each story has a namespace, and one release named `demo`.

mod objects;
mod scaling;
mod secure;
mod takeover;

use crate::Result;
use crate::kube::{IMAGE, Namespace, chart};

type Story = fn(&mut Namespace<'_>) -> Result;

pub(crate) const ALL: [(&str, Story); 4] = [
    ("objects", objects::tell),
    ("scaling", scaling::tell),
    ("secure", secure::tell),
    ("takeover", takeover::tell),
];

/// The name of the StatefulSet, unless the values change it.
const NAME: &str = "demo-quorate";

fn pod(ordinal: usize) -> String {
    format!("{NAME}-{ordinal}")
}

/// The arguments of Helm that install or upgrade the release, with these flags added to its earlier values.
fn upgrade(flags: &[&str]) -> Vec<String> {
    let image = format!("--set=image.repository={IMAGE}");
    let start = ["upgrade", "--install", "--reuse-values", "demo", &chart(), &image];
    start.iter().chain(flags).map(|word| (*word).to_owned()).collect()
}

/// The flag for a file of values in `tests/chart/values`.
fn values(name: &str) -> String {
    format!("--values={}/values/{name}.yaml", env!("CARGO_MANIFEST_DIR"))
}
