//! Checks a sample of power failures in every build; `cargo xtask crash` checks many more.

use sim::crash::history::HISTORIES;
use sim::crash::{Case, CrashStats, ImageId, Look, repeat};

fn look(look: Look) -> CrashStats {
    let mut all = CrashStats::default();
    for history in HISTORIES {
        all.add(Case { history, seed: 1 }.run(look));
    }
    all
}

#[test]
fn a_member_comes_back_from_any_power_failure() {
    let stats = look(Look { stride: 31, foresight: 0 });
    assert_eq!(stats.failed, []);
    assert!(stats.passed > 400, "{} images are too few to mean anything", stats.passed);
    assert!(stats.recoveries > 30, "{} images of recoveries", stats.recoveries);
}

#[test]
fn premature_acknowledgements_are_detected_as_data_loss() {
    let stats = look(Look { stride: 31, foresight: 6 });
    let lost = |(_, why): &&(ImageId, String)| {
        why.contains("is lost") || why.contains("has forgotten") || why.contains("it had entry")
    };
    assert!(stats.failed.iter().filter(lost).count() > 31, "{:?}", stats.failed);
}

#[test]
fn an_image_is_found_again_by_its_name() {
    let case = Case { history: &HISTORIES[1], seed: 1 };
    let (id, why) = case.run(Look { stride: 97, foresight: 9 }).failed.swap_remove(0);
    let id: ImageId = id.to_string().parse().expect("its own name");
    let (told, outcome) = repeat(&id).expect("it is there");
    assert!(told.contains("kept"), "{told}");
    // Without `foresight`, the image passes the check.
    assert_eq!(outcome, Ok(()), "{why}");
    assert!("puts:1:0.9999.0".parse().is_ok_and(|id| repeat(&id).is_err()));
    assert!("puts".parse::<ImageId>().is_err());
}
