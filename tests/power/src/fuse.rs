//! Serves a [`Disk`] as a FUSE file system whose root is one regular file. A loop device on that
//! file turns flushes into fsync.
//!
//! The messages are those of `linux/fuse.h`, version 7.31, on a little-endian host.

use std::fs::File;
use std::io::{self, Read, Write};

use bytes::{Buf, BufMut};
use rustix::io::Errno;

use crate::disk::{DISK_BYTES, Disk};

/// The options for a `mount` that has `/dev/fuse` as its standard input.
pub(crate) const MOUNT_OPTIONS: &str = "fd=0,rootmode=100000,user_id=0,group_id=0,allow_other";

const FORGET: u32 = 2;
const GETATTR: u32 = 3;
const SETATTR: u32 = 4;
const OPEN: u32 = 14;
const READ: u32 = 15;
const WRITE: u32 = 16;
const STATFS: u32 = 17;
const RELEASE: u32 = 18;
const FSYNC: u32 = 20;
const INIT: u32 = 26;
const INTERRUPT: u32 = 36;

const REQUEST_HEADER_BYTES: usize = 40;
const REPLY_HEADER_BYTES: usize = 16;
const WRITE_BYTES_MAX: usize = 128 << 10;

/// Answers the kernel's requests until the file is unmounted.
pub(crate) fn serve(mut device: File, mut disk: Disk) -> io::Result<Disk> {
    let mut buffer = vec![0; 2 * WRITE_BYTES_MAX];
    loop {
        let Err(error) = serve_request(&mut device, &mut buffer, &mut disk) else { continue };
        match Errno::from_io_error(&error) {
            Some(Errno::NODEV | Errno::CONNABORTED) => return Ok(disk),
            // The kernel has withdrawn the request.
            Some(Errno::NOENT | Errno::INTR) => {}
            _ => return Err(error),
        }
    }
}

fn serve_request(device: &mut File, buffer: &mut [u8], disk: &mut Disk) -> io::Result<()> {
    let length = device.read(buffer)?;
    let (mut header, arguments) = buffer[..length].split_at(REQUEST_HEADER_BYTES);
    let _length = header.get_u32_le();
    let opcode = header.get_u32_le();
    let request_id = header.get_u64_le();
    if matches!(opcode, FORGET | INTERRUPT) {
        return Ok(());
    }
    let body = execute(opcode, arguments, disk);
    let error = if body.is_some() { 0 } else { -Errno::NOSYS.raw_os_error() };
    let body = body.unwrap_or_default();
    let mut reply = Vec::new();
    reply.put_u32_le((REPLY_HEADER_BYTES + body.len()) as u32);
    reply.put_i32_le(error);
    reply.put_u64_le(request_id);
    reply.put_slice(&body);
    device.write_all(&reply)
}

/// Returns the body of the reply, or `None` for an unsupported operation. Without fallocate, zeros
/// arrive as ordinary writes.
fn execute(opcode: u32, mut arguments: &[u8], disk: &mut Disk) -> Option<Vec<u8>> {
    let mut body = Vec::new();
    match opcode {
        READ | WRITE => {
            let _handle = arguments.get_u64_le();
            let offset = arguments.get_u64_le() as usize;
            let length = arguments.get_u32_le() as usize;
            if opcode == READ {
                body = disk.current.read(offset, length.min(DISK_BYTES.saturating_sub(offset)));
            } else {
                disk.write(offset, &arguments[arguments.len() - length..]);
                body.put_u64_le(length as u64);
            }
        }
        FSYNC => disk.flush(),
        INIT => {
            body.put_u32_le(7); // major
            body.put_u32_le(31); // minor
            body.put_bytes(0, 12); // read-ahead, flags and limits of the queue
            body.put_u32_le(WRITE_BYTES_MAX as u32);
        }
        GETATTR | SETATTR => {
            body.put_bytes(0, 16); // cache timeout
            body.put_u64_le(1); // inode
            body.put_u64_le(DISK_BYTES as u64);
            body.put_bytes(0, 44); // blocks and times
            body.put_u32_le(0o100_600); // mode
            body.put_u32_le(1); // links
            body.put_bytes(0, 20); // owner, device, block size and flags
        }
        OPEN => {
            body.put_u64_le(0); // handle
            body.put_u64_le(1); // FOPEN_DIRECT_IO, so that no page cache hides a write
        }
        STATFS => body.put_bytes(0, 80),
        RELEASE => {}
        _ => return None,
    }
    Some(body)
}
