//! What an operator does with the chart. Each story has a namespace, and one release named `demo`.

mod manual;
mod objects;
mod restore;
mod scaling;
mod secure;
mod takeover;

use harness::page::Page;

use crate::Result;
use crate::kube::{IMAGE, Namespace, chart};

/// The page is docs/helm.md.
type Story = fn(&mut Namespace<'_>, &mut Page) -> Result;

pub(crate) const ALL: [(&str, Story); 5] = [
    ("objects", objects::tell),
    ("scaling", scaling::tell),
    ("secure", secure::tell),
    ("manual", manual::tell),
    ("takeover", takeover::tell),
];
/// The stories that together run each block of the page.
pub(crate) const OF_THE_MANUAL: [&str; 2] = ["manual", "takeover"];

/// The name of the StatefulSet, unless the values change it.
const NAME: &str = "demo-quorate";
/// The name of the backup's Deployment, pod and claim.
const BACKUP: &str = "demo-quorate-backup";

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
