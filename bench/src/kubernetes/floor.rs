//! The floor: a lower bound on the CPU time of a replicated, fsynced write on this machine.
//!
//! Three threads model the members. They replicate each write over TCP, fsync it, acknowledge it,
//! announce its commit and send one event each. They have no TLS, no database and no reads, and
//! they batch nothing.

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::thread::{self, ScopedJoinHandle};
use std::time::{Duration, Instant};

use rustix::fs::{FallocateFlags, fallocate};
use rustix::time::{ClockId, clock_gettime};

/// About the mean size of a value in the Kubernetes workload.
const WRITE_BYTES: usize = 2700;
/// An event has the value and the previous one.
const EVENT: &[u8] = &[1; 2 * WRITE_BYTES];
/// An acknowledgement or a commit notification.
const ACK_BYTES: usize = 40;
const BUFFER_BYTES: usize = 128 << 10;

/// The result of one run.
#[derive(Clone, Copy)]
pub(super) struct Floor {
    /// The CPU time of the three members for each write, without their clients.
    pub(super) cpu_us: f64,
    /// Writes per second. This is below the requested rate if fsync cannot keep up.
    pub(super) rate: f64,
}

struct Member {
    client: TcpStream,
    /// The followers of the leader, or the leader of a follower.
    peers: Vec<TcpStream>,
    is_leader: bool,
    wal: File,
}

/// Sends `rate` writes a second for this duration. The WAL files are in `dir`.
pub(super) fn measure(dir: &Path, rate: f64, duration: Duration) -> io::Result<Floor> {
    let writes = ((rate * duration.as_secs_f64()) as u32).max(1);
    let (members, clients) = connect(dir, writes)?;
    let started_at = Instant::now();
    let (sent, cpu) = run(members, &clients, writes, duration)?;
    let sent = f64::from(sent);
    Ok(Floor { cpu_us: cpu * 1e6 / sent, rate: sent / started_at.elapsed().as_secs_f64() })
}

fn connected_pair() -> io::Result<[TcpStream; 2]> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let pair = [TcpStream::connect(listener.local_addr()?)?, listener.accept()?.0];
    pair.iter().try_for_each(|socket| socket.set_nodelay(true))?;
    Ok(pair)
}

/// Reads to the end without keeping anything. Returns the number of bytes.
fn read_all(mut source: &TcpStream) -> io::Result<u64> {
    let mut buffer = vec![0; BUFFER_BYTES];
    let mut total = 0;
    loop {
        match source.read(&mut buffer)? {
            0 => return Ok(total),
            len => total += len as u64,
        }
    }
}

/// The members, and the client of each. The leader comes first.
fn connect(dir: &Path, writes: u32) -> io::Result<(Vec<Member>, Vec<TcpStream>)> {
    let [[to_first, first], [to_second, second]] = [connected_pair()?, connected_pair()?];
    let mut members = Vec::new();
    let mut clients = Vec::new();
    for peers in [vec![to_first, to_second], vec![first], vec![second]] {
        let [client, accepted] = connected_pair()?;
        let wal = create_wal(dir, writes)?;
        members.push(Member { client: accepted, peers, is_leader: members.is_empty(), wal });
        clients.push(client);
    }
    Ok((members, clients))
}

/// A preallocated file. It has no name, so that nothing remains of it.
fn create_wal(dir: &Path, writes: u32) -> io::Result<File> {
    let wal = tempfile::tempfile_in(dir)?;
    fallocate(&wal, FallocateFlags::empty(), 0, u64::from(writes) * WRITE_BYTES as u64)?;
    wal.sync_all()?;
    Ok(wal)
}

/// Returns the number of writes, and the members' CPU time in seconds. A member that ends closes
/// its sockets, which ends all other threads.
fn run(
    members: Vec<Member>,
    clients: &[TcpStream],
    writes: u32,
    duration: Duration,
) -> io::Result<(u32, f64)> {
    thread::scope(|scope| {
        let members: Vec<_> =
            members.into_iter().map(|endpoint| scope.spawn(|| endpoint.serve())).collect();
        let watches: Vec<_> =
            clients.iter().map(|endpoint| scope.spawn(move || read_all(endpoint))).collect();
        let sent = send(&clients[0], writes, duration);
        // This fails only if the leader has ended already.
        let _ = clients[0].shutdown(Shutdown::Write);
        let cpu = members.into_iter().map(join).sum::<io::Result<f64>>()?;
        let sent = sent?;
        for watch in watches {
            if join(watch)? != u64::from(sent) * EVENT.len() as u64 {
                return Err(io::Error::other("a member has not sent an event for each write"));
            }
        }
        Ok((sent, cpu))
    })
}

fn join<T>(thread: ScopedJoinHandle<'_, T>) -> T {
    thread.join().expect("no thread of the floor panics")
}

/// Spreads the writes evenly over the duration, and stops at its end. Returns how many were sent.
fn send(mut leader: &TcpStream, writes: u32, duration: Duration) -> io::Result<u32> {
    let started_at = Instant::now();
    for sent in 1..=writes {
        thread::sleep((duration * sent / writes).saturating_sub(started_at.elapsed()));
        leader.write_all(&[1; WRITE_BYTES])?;
        if started_at.elapsed() > duration {
            return Ok(sent);
        }
    }
    Ok(writes)
}

impl Member {
    /// Handles writes until their sender has finished. Returns the CPU time of this thread in
    /// seconds.
    fn serve(self) -> io::Result<f64> {
        let mut write = [0; WRITE_BYTES];
        let mut ack = [0; ACK_BYTES];
        let mut source = if self.is_leader { &self.client } else { &self.peers[0] };
        let before = thread_cpu_seconds();
        for offset in (0..).step_by(WRITE_BYTES) {
            match source.read_exact(&mut write) {
                Err(err) if err.kind() == io::ErrorKind::UnexpectedEof => break,
                read => read?,
            }
            if self.is_leader {
                self.send_to_peers(&write)?;
                self.store(&write, offset)?;
                self.receive_from_peers(&mut ack)?;
                self.send_to_peers(&ack)?;
            } else {
                self.store(&write, offset)?;
                self.send_to_peers(&ack)?;
                self.receive_from_peers(&mut ack)?;
            }
            (&self.client).write_all(EVENT)?;
        }
        Ok(thread_cpu_seconds() - before)
    }

    fn store(&self, write: &[u8], offset: u64) -> io::Result<()> {
        self.wal.write_all_at(write, offset)?;
        self.wal.sync_data()
    }

    fn send_to_peers(&self, message: &[u8]) -> io::Result<()> {
        self.peers.iter().try_for_each(|mut peer| peer.write_all(message))
    }

    fn receive_from_peers(&self, message: &mut [u8]) -> io::Result<()> {
        self.peers.iter().try_for_each(|mut peer| peer.read_exact(message))
    }
}

fn thread_cpu_seconds() -> f64 {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_ends_with_its_result_or_with_the_error_of_any_member() {
        let dir = std::env::temp_dir();
        let duration = Duration::from_millis(20);
        let floor = measure(&dir, 500.0, duration).expect("an event for each write");
        assert!(floor.cpu_us.is_finite() && floor.rate > 0.0);
        for failing in 0..3 {
            let (mut members, clients) = connect(&dir, 10).expect("three members");
            members[failing].wal = File::open(&dir).expect("a folder, which takes no writes");
            assert!(run(members, &clients, 10, duration).is_err());
        }
    }
}
