//! Sends log lines to systemd's journal, in its native protocol: one datagram of fields for each
//! line.

use std::io;
use std::os::unix::net::UnixDatagram;
use std::path::Path;

use rustix::io::retry_on_intr;
use rustix::net::{SendFlags, SocketAddrUnix};

use super::queue::Line;

/// systemd's journal as a log output.
#[derive(Debug)]
pub struct Journal {
    /// Not connected, so that it keeps working if journald creates its socket anew.
    socket: UnixDatagram,
    address: SocketAddrUnix,
    identifier: String,
}

impl Journal {
    /// The path at which journald listens.
    pub const SOCKET: &str = "/run/systemd/journal/socket";

    /// Opens the journal at a socket. `identifier` is the name by which `journalctl -t` finds the
    /// lines.
    ///
    /// # Errors
    /// If no journal listens there.
    pub fn open(path: &Path, identifier: &str) -> io::Result<Self> {
        UnixDatagram::unbound()?.connect(path)?;
        let socket = UnixDatagram::unbound()?;
        let address = SocketAddrUnix::new(path)?;
        Ok(Self { socket, address, identifier: identifier.to_owned() })
    }

    pub(super) fn write(&self, line: &Line) -> io::Result<()> {
        let entry = self.entry(line);
        let send = || rustix::net::sendto(&self.socket, &entry, SendFlags::empty(), &self.address);
        match retry_on_intr(send) {
            #[cfg(target_os = "linux")]
            Err(rustix::io::Errno::MSGSIZE | rustix::io::Errno::NOBUFS) => {
                self.send_as_file(&entry)
            }
            result => Ok(result.map(drop)?),
        }
    }

    /// Encodes etcd's fields. Each value follows its length, so that a line break in it can't begin
    /// another field.
    fn entry(&self, line: &Line) -> Vec<u8> {
        let priority = match line.level {
            "debug" => "7",
            "info" => "6",
            "warn" => "4",
            "error" => "3",
            _ => "2",
        };
        let fields = [
            ("PRIORITY", priority),
            ("PACKAGE", line.caller.rsplit_once('/').map_or(".", |(dir, _)| dir)),
            ("SYSLOG_IDENTIFIER", &self.identifier),
            ("MESSAGE", &line.text),
        ];
        let encode = |(name, value): (&str, &str)| {
            let len = (value.len() as u64).to_le_bytes();
            [name.as_bytes(), b"\n", &len, value.as_bytes(), b"\n"].concat()
        };
        fields.map(encode).concat()
    }

    /// Passes an entry that is too long for a datagram as a sealed memfd.
    #[cfg(target_os = "linux")]
    fn send_as_file(&self, entry: &[u8]) -> io::Result<()> {
        use std::fs::File;
        use std::io::Write as _;
        use std::mem::MaybeUninit;
        use std::os::fd::AsFd as _;

        use rustix::fs::{MemfdFlags, SealFlags};
        use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage};

        let flags = MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING;
        let mut file = File::from(rustix::fs::memfd_create("journal-entry", flags)?);
        file.write_all(entry)?;
        let seals = SealFlags::SEAL | SealFlags::SHRINK | SealFlags::GROW | SealFlags::WRITE;
        rustix::fs::fcntl_add_seals(&file, seals)?;
        let files = [file.as_fd()];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        control.push(SendAncillaryMessage::ScmRights(&files));
        retry_on_intr(|| {
            rustix::net::sendmsg_addr(
                &self.socket,
                &self.address,
                &[],
                &mut control,
                SendFlags::empty(),
            )
        })?;
        Ok(())
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests;
