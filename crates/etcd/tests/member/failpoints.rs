//! Checks that failpoints are in the binary only if it was built with them.

#[test]
fn only_a_build_for_tests_has_failpoints() {
    let program = std::fs::read(env!("CARGO_BIN_EXE_etcd")).expect("the binary");
    // These functions of std are optimised even in a debug build.
    let program = String::from_utf8_lossy(&program);
    for text in ["GOFAIL_HTTP", "raftBeforeSave", "compactBeforeCommitBatch", "failpoint panic"] {
        assert_eq!(program.contains(text), cfg!(feature = "failpoints"), "{text}");
    }
}
