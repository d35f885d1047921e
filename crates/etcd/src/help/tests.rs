use super::*;

#[test]
fn version_has_etcds_lines() {
    let text = version();
    let keys: Vec<&str> = text.lines().filter_map(|line| Some(line.split_once(": ")?.0)).collect();
    assert_eq!(keys, ["etcd Version", "Git SHA", "Go Version", "Go OS/Arch", "quorate Version"]);
    assert!(text.starts_with("etcd Version: 3.7.5\n"));
}

#[test]
fn help_names_every_flag_once() {
    let text = help();
    for flag in settings::flags().filter(|flag| !flag.is_ignored()) {
        let line = format!("  --{} '", flag.name);
        assert_eq!(text.matches(&line).count(), 1, "{}", flag.name);
    }
    assert_eq!(settings::flags().filter(|flag| flag.is_in_etcd && !flag.is_ignored()).count(), 113);
}
