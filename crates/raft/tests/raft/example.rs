//! The example prints what it should.

#[path = "../../examples/kv.rs"]
#[expect(dead_code, reason = "its main prints what is compared here")]
mod kv;

#[test]
fn the_key_value_example_prints_the_expected_output() {
    assert_eq!(kv::run_scenario(), include_str!("../example.txt"));
    assert_eq!(kv::run_scenario(), kv::run_scenario(), "it is deterministic");
}
