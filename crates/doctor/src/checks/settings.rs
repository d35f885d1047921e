//! The members' reviews of their settings: where they differ, and whether they would start again.

use std::collections::BTreeMap;

use super::{CheckResults, Cluster, Node, all_equal};
use crate::Severity::{Critical, Info, Warning};
use crate::state::{Review, SharedSetting};

/// The members that have a review. Records on `results` why the others have none.
fn reviews<'a>(cluster: &Cluster<'a>, results: &mut CheckResults) -> Vec<(Node<'a>, &'a Review)> {
    let mut reviews = Vec::new();
    for node in &cluster.reachable {
        match cluster.state.reviews.get(&node.member.entry.id) {
            Some(Ok(Some(review))) => reviews.push((*node, review)),
            Some(Err(failure)) => results.fail_for(node.member, &failure.text),
            Some(Ok(None)) | None => results.skip(
                "a member does not review its settings, as etcd or with --enable-debug-pages=false",
            ),
        }
    }
    reviews
}

/// A setting that a member's release does not know is compared among the others.
pub(super) fn differences(cluster: &Cluster<'_>, results: &mut CheckResults) {
    let mut by_name: BTreeMap<&str, Vec<(Node<'_>, &SharedSetting)>> = BTreeMap::new();
    for (node, review) in reviews(cluster, results) {
        for setting in &review.shared {
            by_name.entry(&setting.name).or_default().push((node, setting));
        }
    }
    for (name, settings) in by_name {
        if all_equal(settings.iter().map(|(_, setting)| &setting.value)) {
            continue;
        }
        let must_agree = settings.iter().any(|(_, setting)| setting.must_agree);
        results.add_finding(
            if must_agree { Warning } else { Info },
            format!("the members differ in --{name}"),
            settings.iter().map(|(node, setting)| match setting.value.as_str() {
                "" => format!("{}: not set", node.name()),
                value => format!("{}: {value}", node.name()),
            }),
            [format!("# Unless a rollout is under way, give each member the same --{name}.")],
        );
    }
}

pub(super) fn restart(cluster: &Cluster<'_>, results: &mut CheckResults) {
    for (node, review) in reviews(cluster, results) {
        let name = node.name();
        if !review.start_errors.is_empty() {
            let advice = review.start_errors.iter().filter_map(|error| error.advice.as_ref());
            let caution = format!("# Do not restart {name} before this is corrected.");
            results.add_finding(
                Critical,
                format!("{name} would not serve again after a restart"),
                review.start_errors.iter().map(|error| &error.message),
                [caution].into_iter().chain(advice.map(|advice| format!("# {advice}"))),
            );
        }
        if !review.changed_by_restart.is_empty() {
            results.add_finding(
                Info,
                format!("a restart would change settings of {name}"),
                review.changed_by_restart.iter().map(|setting| format!("--{setting}")),
                ["# To keep a value that was set at runtime, add it to the flags or the configuration file."],
            );
        }
    }
}
