//! Checks a sample of power failures in every build; `cargo xtask crash` checks many more.

use sim::crash::workload::{Target, WORKLOADS};
use sim::crash::{Case, CrashStats, ImageId, Sampling, replay};

fn sampling(sampling: Sampling) -> CrashStats {
    let mut all = CrashStats::default();
    for workload in WORKLOADS {
        all.add(Case { workload, seed: 1 }.run(sampling));
    }
    all
}

#[test]
fn a_member_recovers_from_any_power_failure() {
    let stats = sampling(Sampling { stride: 31, early_ack_ops: 0 });
    assert_eq!(stats.failed, []);
    assert!(stats.passed > 400, "{} images are too few to mean anything", stats.passed);
    assert!(stats.recoveries > 30, "{} images of recoveries", stats.recoveries);
}

#[test]
fn a_forced_start_at_any_step_of_a_snapshot_keeps_the_later_writes() {
    let workload = WORKLOADS.iter().find(|workload| workload.target == Target::Survivor);
    let case = Case { workload: workload.expect("a workload"), seed: 2 };
    let stats = case.run(Sampling { stride: 3, early_ack_ops: 0 });
    assert_eq!(stats.failed, []);
    assert!(stats.passed > 30, "{} images are too few to mean anything", stats.passed);
}

#[test]
fn premature_acknowledgements_are_detected_as_data_loss() {
    let stats = sampling(Sampling { stride: 31, early_ack_ops: 6 });
    let lost = |(_, reason): &&(ImageId, String)| {
        reason.contains("is lost")
            || reason.contains("has forgotten")
            || reason.contains("it had entry")
    };
    assert!(stats.failed.iter().filter(lost).count() > 31, "{:?}", stats.failed);
}

#[test]
fn an_image_can_be_replayed_by_its_id() {
    let case = Case { workload: &WORKLOADS[1], seed: 1 };
    let (id, reason) = case.run(Sampling { stride: 97, early_ack_ops: 9 }).failed.swap_remove(0);
    let id: ImageId = id.to_string().parse().expect("its own name");
    let (description, outcome) = replay(&id).expect("it is there");
    assert!(description.contains("kept"), "{description}");
    // Without `early_ack_ops`, the image passes the check.
    assert_eq!(outcome, Ok(()), "{reason}");
    assert!("puts:1:0.9999.0".parse().is_ok_and(|id| replay(&id).is_err()));
    assert!("puts".parse::<ImageId>().is_err());
}
