//! Checks that failpoints are in the binary only if it was built with them.

#[test]
fn only_a_build_for_tests_has_failpoints() {
    let binary = std::fs::read(env!("CARGO_BIN_EXE_etcd")).expect("the binary");
    // These functions of std are optimised even in a debug build.
    let binary = String::from_utf8_lossy(&binary);
    for text in ["GOFAIL_HTTP", "raftBeforeSave", "compactBeforeCommitBatch", "failpoint panic"] {
        assert_eq!(binary.contains(text), cfg!(feature = "failpoints"), "{text}");
    }
}
