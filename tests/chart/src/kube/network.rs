//! The network: a bridge, a network namespace with a new address for each pod, and a hosts file in the place of DNS.

use std::cell::Cell;
use std::fs::{self, OpenOptions};
use std::io::{Read, Write};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use harness::process::{self, KillOnDrop};

use crate::{PATIENCE, Result};

/// The size of the hosts file. It is overwritten in one piece, so that no lookup finds it empty.
const HOSTS_BYTES: usize = 4096;

pub(super) struct Network {
    /// The folder with `hosts` and `nsswitch.conf`.
    pub(super) etc: PathBuf,
    /// The last byte of the last address that was given out.
    last_host: Cell<u8>,
}

/// The network namespace of a pod. It lasts as long as its process, which ends with this program.
pub(super) struct Sandbox {
    holder: KillOnDrop,
    pub(super) address: Ipv4Addr,
}

impl Network {
    pub(super) fn create(work: &Path) -> Result<Self> {
        let network = Self { etc: work.join("etc"), last_host: Cell::new(1) };
        fs::create_dir(&network.etc)?;
        fs::write(network.etc.join("hosts"), "")?;
        fs::write(network.etc.join("nsswitch.conf"), "hosts: files\n")?;
        network.publish(&[])?;
        let script = "ip link set lo up
            ip link add pods address 02:00:00:00:00:01 type bridge
            ip address add 10.1.0.1/24 dev pods
            ip link set pods up
            mount --bind hosts /etc/hosts
            mount --bind nsswitch.conf /etc/nsswitch.conf";
        process::succeed(
            Command::new("sh").args(["-ec", script]).current_dir(&network.etc),
            PATIENCE,
        )?;
        Ok(network)
    }

    pub(super) fn sandbox(&self) -> Result<Sandbox> {
        let host = self.last_host.get().checked_add(1).ok_or("no address is left")?;
        self.last_host.set(host);
        let mut holder = Command::new("unshare");
        holder
            .args(["--net", "sh", "-c", "echo; exec cat"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut holder = KillOnDrop(holder.spawn()?);
        // The line comes once the namespace exists.
        holder.0.stdout.take().ok_or("no output")?.read_exact(&mut [0])?;
        let address = Ipv4Addr::new(10, 1, 0, host);
        let pid = holder.0.id();
        let script = format!(
            "ip link add pod{host} type veth peer name eth0 netns {pid}
            ip link set pod{host} master pods up
            nsenter --target {pid} --net sh -ec 'ip link set lo up; ip address add {address}/24 dev eth0; ip link set eth0 up'"
        );
        process::succeed(Command::new("sh").args(["-ec", &script]), PATIENCE)?;
        Ok(Sandbox { holder, address })
    }

    /// Makes these the only names.
    pub(super) fn publish(&self, names: &[(Ipv4Addr, String)]) -> Result {
        let lines = names.iter().map(|(address, name)| format!("{address} {name}\n"));
        let mut hosts: String = lines.chain(["127.0.0.1 localhost\n".to_owned()]).collect();
        hosts += &"\n".repeat(HOSTS_BYTES - hosts.len());
        Ok(OpenOptions::new()
            .write(true)
            .open(self.etc.join("hosts"))?
            .write_all(hosts.as_bytes())?)
    }
}

impl Sandbox {
    /// A command that runs its arguments in this network, with mounts of their own.
    pub(super) fn command(&self) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["--target", &self.holder.0.id().to_string(), "--net", "unshare", "--mount"]);
        command
    }
}
