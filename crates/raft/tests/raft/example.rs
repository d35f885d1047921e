//! The example prints what it should.

#[path = "../../examples/kv.rs"]
#[expect(dead_code, reason = "its main prints what is compared here")]
mod kv;

#[test]
fn the_key_value_example_prints_the_expected_output() {
    assert_eq!(kv::story(), include_str!("../example.txt"));
    assert_eq!(kv::story(), kv::story(), "it is deterministic");
}
