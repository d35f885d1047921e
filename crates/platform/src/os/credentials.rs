//! The IDs and capabilities with which Linux decides what this process may do to files.

use std::fs;

/// The bits of two capabilities; see capabilities(7).
pub(super) const CAP_CHOWN: u64 = 1;
pub(super) const CAP_SYS_RESOURCE: u64 = 1 << 24;

/// The credentials of a process, within its user namespace.
#[derive(Debug)]
pub(super) struct Credentials {
    pub(super) user: u32,
    /// The primary and the supplementary groups.
    pub(super) groups: Vec<u32>,
    capabilities: u64,
}

impl Credentials {
    /// Those of this process. `None` if `/proc` is not mounted.
    pub(super) fn read() -> Option<Self> {
        Self::parse(&String::from_utf8_lossy(&fs::read("/proc/self/status").ok()?))
    }

    /// Parses the text of `status`; see proc_pid_status(5).
    pub(super) fn parse(status: &str) -> Option<Self> {
        let field = |name: &str| status.lines().find_map(|line| line.strip_prefix(name));
        // The fourth ID is the one for file systems.
        let id = |name| field(name)?.split_whitespace().nth(3)?.parse::<u32>().ok();
        let others = field("Groups:")?.split_whitespace().filter_map(|group| group.parse().ok());
        Some(Self {
            user: id("Uid:")?,
            groups: others.chain([id("Gid:")?]).collect(),
            capabilities: u64::from_str_radix(field("CapEff:")?.trim(), 16).ok()?,
        })
    }

    pub(super) const fn has(&self, capability: u64) -> bool {
        self.capabilities & capability != 0
    }

    /// Whether the process may give one of its files to this user and this group.
    pub(super) fn may_chown(&self, user: u32, group: u32) -> bool {
        self.has(CAP_CHOWN) || (user == self.user && self.groups.contains(&group))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_the_capability_a_process_can_only_choose_among_its_groups() {
        let status = "Uid:\t1\t1\t1\t7\nGid:\t1\t1\t1\t8\nGroups:\t9 \nCapEff:\t0000000000000000\n";
        let user = Credentials::parse(status).expect("credentials");
        assert!(user.may_chown(7, 8) && user.may_chown(7, 9));
        assert!(!user.may_chown(0, 8) && !user.may_chown(7, 0));
        let capable = Credentials::parse(&status.replace("00\n", "01\n")).expect("credentials");
        assert!(capable.may_chown(0, 0));
        assert!(Credentials::parse("").is_none() && Credentials::parse("Uid:\tx\n").is_none());
    }
}
