//! Replays etcd's own scripts and compares the output byte for byte.

#[test]
fn every_script_prints_what_it_says() {
    let scripts = match raft_scripts::read(None) {
        Ok(scripts) => scripts,
        Err(reason) => {
            testkit::skip(&format!("no script was replayed: {reason}"));
            return;
        }
    };
    let failed: Vec<_> = scripts
        .iter()
        .filter_map(|script| {
            let mismatch = raft::script::replay(&script.text).err()?;
            Some(format!("{}: {mismatch}\n", script.name))
        })
        .collect();
    assert!(
        failed.is_empty(),
        "{} of {} failed:\n{}",
        failed.len(),
        scripts.len(),
        failed.concat()
    );
}
