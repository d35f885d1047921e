//! The next step after a start that has failed. It is apart from the error's text, which is etcd's.

use cluster::InitialError;

use super::StartError;

/// Parts of the texts of [`StartError::Listen`], and the advice for them.
#[rustfmt::skip]
const LISTEN: [(&str, &str); 3] = [
    ("bind: address already in use",
     "another process listens at this address, perhaps another member; `ss -lp` shows which. Stop it, or choose another address in --listen-client-urls, --listen-peer-urls or --listen-metrics-urls"),
    ("bind: cannot assign requested address",
     "this machine does not have this address. Listen at one that it has, or at 0.0.0.0; the address that others use belongs in --advertise-client-urls and --initial-advertise-peer-urls"),
    ("bind: permission denied",
     "choose a port from 1024 on, or for a Unix socket a directory that this user may write to"),
];

/// Parts of the texts of [`StartError::Join`], and the advice for them.
#[rustfmt::skip]
const JOIN: [(&str, &str); 3] = [
    ("error validating peerURLs",
     "add a new member with `etcdctl member add NAME --peer-urls=URL` before its first start. --initial-cluster must then list exactly the members that `etcdctl member list` shows"),
    ("cannot fetch cluster info from peer urls",
     "--initial-cluster-state=existing needs a running member at one of the other peer URLs in --initial-cluster: check these URLs, the firewall and the peers' certificates. The founders of a cluster need --initial-cluster-state=new"),
    ("has already been bootstrapped",
     "this member has run before, and its data directory is empty now. Correct --data-dir if the data is elsewhere. If it is lost, replace the member: `etcdctl member remove`, `etcdctl member add`, then start it with --initial-cluster-state=existing"),
];

impl StartError {
    /// What the operator can do about a common mistake; `None` for other errors.
    #[must_use]
    pub fn advice(&self) -> Option<String> {
        let text = self.to_string();
        let look_up = |table: &[(&str, &str)]| {
            let found = table.iter().find(|(part, _)| text.contains(part));
            found.map(|(_, advice)| (*advice).to_owned())
        };
        match self {
            Self::Listen(_) => look_up(&LISTEN),
            Self::Join(_) => look_up(&JOIN),
            Self::Initial(error) => about_initial_cluster(error).map(str::to_owned),
            Self::DataDir(_)
            | Self::Disk(_)
            | Self::Wal(_)
            | Self::Backend(_)
            | Self::Database(_) => about_files(&text),
            Self::Log(_) | Self::Boot { .. } | Self::Corrupt(_) | Self::Unsupported(_) => None,
        }
    }
}

fn about_initial_cluster(error: &InitialError) -> Option<&'static str> {
    match error {
        InitialError::LocalName(_) => Some(
            "--initial-cluster lists the members as NAME=PEER-URL. Set --name to this member's name there, or add this member to the list",
        ),
        InitialError::NotAdvertised { .. } | InitialError::NotInCluster { .. } => Some(
            "write the same URLs in --initial-advertise-peer-urls as after this member's --name in --initial-cluster",
        ),
        _ => None,
    }
}

fn about_files(error: &str) -> Option<String> {
    // Go's text of the system's error is in lowercase, and Rust's is not.
    if !error.to_ascii_lowercase().contains(": permission denied") {
        return None;
    }
    let user = rustix::process::geteuid().as_raw();
    Some(format!(
        "the member runs as user {user}, who may not use this path. Start it as the owner of the data directory, or give the directory and all its files to this user: `chown -R {user} DIRECTORY`"
    ))
}
