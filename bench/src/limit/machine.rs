//! What the machine needs for the least work that a request implies.

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use rustix::fs::{FallocateFlags, fallocate};

use crate::median;

/// About the size of a put in the log and on the wire.
const RECORD: [u8; 350] = [1; 350];
const REPEATS: usize = 2000;
const BUFFER_BYTES: usize = 128 << 10;

/// The median time of one append with `fdatasync` to a preallocated file, in milliseconds.
pub(super) fn synced_write_ms(folder: &Path) -> io::Result<f64> {
    let file = File::create(folder.join("synced-writes"))?;
    fallocate(&file, FallocateFlags::empty(), 0, (REPEATS * RECORD.len()) as u64)?;
    file.sync_all()?;
    let mut times = Vec::new();
    for number in 0..REPEATS {
        let begun = Instant::now();
        file.write_all_at(&RECORD, (number * RECORD.len()) as u64)?;
        file.sync_data()?;
        times.push(begun.elapsed().as_secs_f64() * 1e3);
    }
    Ok(median(&mut times))
}

pub(crate) fn connected_pair() -> io::Result<[TcpStream; 2]> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let pair = [TcpStream::connect(listener.local_addr()?)?, listener.accept()?.0];
    pair.iter().try_for_each(|socket| socket.set_nodelay(true))?;
    Ok(pair)
}

/// The median time of one message to another thread and back over TCP, in milliseconds. That thread has fallen asleep before
/// each message, as a server has between the requests of one client.
pub(super) fn echo_ms() -> io::Result<f64> {
    let [mut client, mut server] = connected_pair()?;
    thread::spawn(move || {
        let mut record = RECORD;
        while server.read_exact(&mut record).and_then(|()| server.write_all(&record)).is_ok() {}
    });
    let mut record = RECORD;
    let mut times = Vec::new();
    for _ in 0..REPEATS {
        thread::sleep(Duration::from_micros(200));
        let begun = Instant::now();
        client.write_all(&record)?;
        client.read_exact(&mut record)?;
        times.push(begun.elapsed().as_secs_f64() * 1e3);
    }
    Ok(median(&mut times))
}

/// The time to send this many bytes to another thread over TCP, in seconds.
pub(super) fn transfer_seconds(bytes: u64) -> io::Result<f64> {
    let [client, mut server] = connected_pair()?;
    let begun = Instant::now();
    thread::spawn(move || {
        let buffer = vec![1; BUFFER_BYTES];
        (0..bytes.div_ceil(BUFFER_BYTES as u64)).try_for_each(|_| server.write_all(&buffer))
    });
    read_all(client)?;
    Ok(begun.elapsed().as_secs_f64())
}

/// The time to read a file that is in the page cache, in seconds.
pub(super) fn read_seconds(path: &Path) -> io::Result<f64> {
    read_all(File::open(path)?)?;
    let begun = Instant::now();
    read_all(File::open(path)?)?;
    Ok(begun.elapsed().as_secs_f64())
}

/// Reads to the end without keeping anything. Returns the number of bytes.
pub(crate) fn read_all(mut source: impl io::Read) -> io::Result<u64> {
    let mut buffer = vec![0; BUFFER_BYTES];
    let mut total = 0;
    loop {
        match source.read(&mut buffer)? {
            0 => return Ok(total),
            len => total += len as u64,
        }
    }
}
