//! The network between members. Each member advertises the address of a proxy. The proxy finds out
//! which member has connected from the owner of the socket, so that each direction between two
//! members can have its own faults.
//!
//! A partition behaves like an unplugged cable: in-flight data is buffered, and arrives when the
//! partition heals.
//!
//! In a [`UniformNetwork`] all links are alike. Its proxies need not find out which member has
//! connected, so they are cheap enough for thousands of connections and for benchmarks.

use std::fs;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use fastrand::Rng;
use parking_lot::Mutex;
use rustix::net::{AddressFamily, SocketFlags, SocketType, netlink, socket_with};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::runtime::Runtime;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::server::free_port;
use crate::{Cluster, Plan, Wait};

/// The maximum number of chunks in flight in one direction of a connection, like the buffers of a
/// kernel.
const CHUNKS_MAX: usize = 64;
/// The same in a [`UniformNetwork`], where a high-latency link must buffer its bandwidth-delay
/// product.
const UNIFORM_CHUNKS_MAX: usize = 4096;
const CHUNK_BYTES: usize = 16 << 10;
/// The listen backlog. The kernel would delay further connections by a second.
const BACKLOG: u32 = 4096;
/// The wait for a port that a proxy which was just ended may still hold.
const PORT_WAIT: Wait = Wait::new(testkit::PATIENCE).every(Duration::from_millis(5));

/// The faults of the link from one member to another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Link {
    /// Whether nothing passes.
    pub is_cut: bool,
    /// The minimum and maximum delay of each chunk. A new connection first waits for the minimum
    /// RTT, to model the TCP handshake.
    pub delay_ms: (u64, u64),
    /// Of 1,000 chunks, how many are lost and sent again: they and all chunks after them are
    /// delayed by 200 ms to 1 s.
    pub lost: u64,
    /// Of 1,000 chunks, how many reset the connection.
    pub reset: u64,
    /// The number of bytes that pass on each connection in 10 ms; 0 for no limit.
    pub bytes_per_10_ms: usize,
}

/// All links, by sender and receiver.
#[derive(Clone, Debug)]
struct Links {
    links: Vec<Vec<Link>>,
    /// The number of times that all connections were reset.
    resets: u64,
    /// Whether all links are alike at all times.
    is_uniform: bool,
}

/// The proxies of all members.
#[derive(Debug)]
pub struct Network {
    links: watch::Sender<Links>,
    member_pids: Arc<Mutex<Vec<u32>>>,
    /// For each member, the advertised port and the listen port.
    ports: Vec<(u16, u16)>,
    proxies: Vec<Option<JoinHandle<()>>>,
    seed: u64,
}

impl Network {
    /// A network without faults. `ports` are the advertised port and the listen port for each
    /// member.
    pub fn new(ports: Vec<(u16, u16)>, seed: u64) -> Self {
        let count = ports.len();
        let links = vec![vec![Link::default(); count]; count];
        Self {
            links: watch::Sender::new(Links { links, resets: 0, is_uniform: false }),
            member_pids: Arc::new(Mutex::new(vec![0; count])),
            ports,
            proxies: (0..count).map(|_| None).collect(),
            seed,
        }
    }

    /// A network for a cluster that has not started. Each member gets the flag that makes it listen
    /// behind its proxy.
    pub fn before(cluster: &mut Cluster, seed: u64) -> Self {
        let mut ports = Vec::new();
        for node in &mut cluster.nodes {
            let Plan { member, flags, .. } = &mut node.plan;
            let listen_port = free_port();
            flags.push(format!(
                "--listen-peer-urls={}://127.0.0.1:{listen_port}",
                member.peer_scheme
            ));
            ports.push((member.peer_port, listen_port));
        }
        Self::new(ports, seed)
    }

    /// Opens the port of a member. [`Network::is_process`] must then be called with its process ID.
    pub async fn open(&mut self, member: usize) -> Result<(), String> {
        if self.proxies[member].is_some() {
            return Ok(());
        }
        let (advertised, listen_port) = self.ports[member];
        let try_listen = async || listen(advertised).map_err(|e| e.to_string());
        let listener = PORT_WAIT.until_async(&format!("port {advertised}"), try_listen).await?;
        self.seed += 1;
        let proxy = Proxy {
            member,
            listen_port,
            member_pids: Arc::clone(&self.member_pids),
            links: self.links.subscribe(),
            rng: Rng::with_seed(self.seed),
        };
        self.proxies[member] = Some(tokio::spawn(proxy.accept(listener)));
        Ok(())
    }

    /// Closes the port of a member whose process has exited, so that connections are refused as
    /// without a proxy.
    pub fn close(&mut self, member: usize) {
        if let Some(proxy) = self.proxies[member].take() {
            proxy.abort();
        }
    }

    /// Records the process of a member, so that its connections can be recognised.
    pub fn is_process(&self, member: usize, pid: u32) {
        self.member_pids.lock()[member] = pid;
    }

    /// Changes the links from each member of `from` to each member of `to`.
    pub fn set(&self, from: &[usize], to: &[usize], link: Link) {
        self.links.send_modify(|links| {
            for from in from {
                for to in to.iter().filter(|to| *to != from) {
                    links.links[*from][*to] = link;
                }
            }
        });
    }

    pub fn cut(&self, from: &[usize], to: &[usize]) {
        self.set(from, to, Link { is_cut: true, ..Link::default() });
    }

    /// Ends all faults. Data that was held back arrives.
    pub fn heal(&self) {
        self.links.send_modify(|links| {
            links.links.iter_mut().flatten().for_each(|link| *link = Link::default());
        });
    }

    /// Resets all connections. Data that was held back is lost.
    pub fn reset(&self) {
        self.links.send_modify(|links| links.resets += 1);
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        for member in 0..self.proxies.len() {
            self.close(member);
        }
    }
}

/// A network with the same RTT between any two members. Its proxies have a thread of their own.
#[derive(Debug)]
pub struct UniformNetwork {
    network: Network,
    _runtime: Runtime,
}

impl UniformNetwork {
    /// Opens the proxies, without a delay yet, for a cluster that has not started.
    pub fn before(cluster: &mut Cluster) -> Result<Self, String> {
        // A follower that runs etcd opens a connection for each keep-alive that it forwards at the
        // same time.
        platform::raise_descriptor_limit();
        let runtime = crate::runtime_with(1)?;
        let mut network = Network::before(cluster, 0);
        network.links.send_modify(|links| links.is_uniform = true);
        for member in 0..cluster.size() {
            runtime.block_on(network.open(member))?;
        }
        Ok(Self { network, _runtime: runtime })
    }

    /// Changes all links. The bandwidth is that of each connection in each direction.
    pub fn set(&self, round_trip_ms: u64, bytes_per_second: Option<usize>) {
        let one_way_ms = round_trip_ms.div_ceil(2);
        let bytes_per_10_ms = bytes_per_second.map_or(0, |bytes| bytes.div_ceil(100));
        let link = Link { delay_ms: (one_way_ms, one_way_ms), bytes_per_10_ms, ..Link::default() };
        let members: Vec<usize> = (0..self.network.ports.len()).collect();
        self.network.set(&members, &members, link);
    }
}

fn listen(port: u16) -> io::Result<TcpListener> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind(SocketAddr::from(([127, 0, 0, 1], port)))?;
    socket.listen(BACKLOG)
}

struct Proxy {
    member: usize,
    listen_port: u16,
    member_pids: Arc<Mutex<Vec<u32>>>,
    links: watch::Receiver<Links>,
    rng: Rng,
}

impl Proxy {
    async fn accept(mut self, listener: TcpListener) {
        while let Ok((socket, address)) = listener.accept().await {
            let pids = self.member_pids.lock().clone();
            let connection = Connection {
                member: self.member,
                listen_port: self.listen_port,
                links: self.links.clone(),
                rng: self.rng.fork(),
            };
            tokio::spawn(connection.relay(socket, address.port(), pids));
        }
    }
}

struct Connection {
    member: usize,
    listen_port: u16,
    links: watch::Receiver<Links>,
    rng: Rng,
}

impl Connection {
    async fn relay(mut self, socket: TcpStream, from: u16, pids: Vec<u32>) {
        let Ok(to) = socket.local_addr().map(|address| address.port()) else { return };
        let resets = self.links.borrow().resets;
        let is_uniform = self.links.borrow().is_uniform;
        let caller = if is_uniform {
            // The link from any other member will do.
            (self.member + 1) % pids.len()
        } else {
            // Reading the kernel's tables takes time, which must not delay other connections.
            let lookup = tokio::task::spawn_blocking(move || caller(from, to, &pids));
            // If the caller has ended, the connection needs no response.
            let Ok(Some(caller)) = lookup.await else { return };
            caller
        };
        let mut pump =
            |from, to| Pump { from, to, resets, links: self.links.clone(), rng: self.rng.fork() };
        let outbound = pump(caller, self.member);
        let inbound = pump(self.member, caller);
        let handshake =
            Duration::from_millis(outbound.link().delay_ms.0 + inbound.link().delay_ms.0);
        wait_until(Instant::now() + handshake).await;
        let Ok(upstream) = TcpStream::connect(("127.0.0.1", self.listen_port)).await else {
            return;
        };
        let _ = socket.set_nodelay(true);
        let _ = upstream.set_nodelay(true);
        let (client_read, client_write) = socket.into_split();
        let (upstream_read, upstream_write) = upstream.into_split();
        let both = async {
            tokio::try_join!(
                outbound.run(client_read, upstream_write),
                inbound.run(upstream_read, client_write)
            )
        };
        tokio::select! {
            _ = both => {}
            _ = self.links.wait_for(|links| links.resets != resets) => {}
        }
    }
}

/// One direction of a connection.
struct Pump {
    from: usize,
    to: usize,
    /// The number of resets when the connection was opened.
    resets: u64,
    links: watch::Receiver<Links>,
    rng: Rng,
}

impl Pump {
    fn link(&self) -> Link {
        self.links.borrow().links[self.from][self.to]
    }

    /// Passes on all data and the end of the stream. An error resets the connection.
    async fn run(self, from: OwnedReadHalf, to: OwnedWriteHalf) -> io::Result<()> {
        let is_uniform = self.links.borrow().is_uniform;
        let chunks_max = if is_uniform { UNIFORM_CHUNKS_MAX } else { CHUNKS_MAX };
        let (sender, receiver) = mpsc::channel(chunks_max);
        tokio::try_join!(read(from, sender), self.write(receiver, to))?;
        Ok(())
    }

    async fn write(
        mut self,
        mut chunks: mpsc::Receiver<(Instant, Bytes)>,
        mut to: OwnedWriteHalf,
    ) -> io::Result<()> {
        // The time until which earlier bytes use up the bandwidth.
        let mut busy_until = Instant::now();
        while let Some((read_at, chunk)) = chunks.recv().await {
            let link = self.link();
            let chance = |rng: &mut Rng, of_1000: u64| rng.u64(0..1000) < of_1000;
            if chance(&mut self.rng, link.reset) {
                return Err(io::ErrorKind::ConnectionReset.into());
            }
            let (min, max) = link.delay_ms;
            let mut delay = self.rng.u64(min..=max);
            if chance(&mut self.rng, link.lost) {
                delay += self.rng.u64(200..=1000);
            }
            let due = read_at + Duration::from_millis(delay);
            wait_until(due).await;
            if link.bytes_per_10_ms == 0 {
                self.wait_until_connected().await?;
                to.write_all(&chunk).await?;
                continue;
            }
            for piece in chunk.chunks(link.bytes_per_10_ms) {
                let share = piece.len() as f64 / link.bytes_per_10_ms as f64;
                busy_until = busy_until.max(due) + Duration::from_millis(10).mul_f64(share);
                wait_until(busy_until).await;
                self.wait_until_connected().await?;
                to.write_all(piece).await?;
            }
        }
        self.wait_until_connected().await?;
        to.shutdown().await
    }

    /// Waits until the link is not cut. If the connections are reset meanwhile, the data held back
    /// is lost.
    async fn wait_until_connected(&mut self) -> io::Result<()> {
        let from = self.from;
        let to = self.to;
        let resets = self.resets;
        let is_ready = |links: &Links| links.resets != resets || !links.links[from][to].is_cut;
        match self.links.wait_for(is_ready).await {
            Ok(links) if links.resets == resets => Ok(()),
            Ok(_) => Err(io::ErrorKind::ConnectionReset.into()),
            Err(_) => Err(io::ErrorKind::NotConnected.into()),
        }
    }
}

async fn wait_until(due: Instant) {
    // A timer that is due already may still wait for the next millisecond.
    if due > Instant::now() {
        tokio::time::sleep_until(due).await;
    }
}

async fn read(mut from: OwnedReadHalf, to: mpsc::Sender<(Instant, Bytes)>) -> io::Result<()> {
    loop {
        let mut chunk = BytesMut::with_capacity(CHUNK_BYTES);
        if from.read_buf(&mut chunk).await? == 0 {
            return Ok(());
        }
        if to.send((Instant::now(), chunk.freeze())).await.is_err() {
            return Ok(());
        }
    }
}

/// The member that has opened the connection between two ports of the loopback address. It is the
/// one whose process has the socket.
fn caller(from: u16, to: u16, pids: &[u32]) -> Option<usize> {
    let inode = query_inode(from, to).or_else(|| inode(from, to))?;
    let expected = format!("socket:[{inode}]");
    pids.iter().position(|pid| {
        let Ok(entries) = fs::read_dir(format!("/proc/{pid}/fd")) else { return false };
        let mut links = entries.flatten().filter_map(|entry| fs::read_link(entry.path()).ok());
        links.any(|link| link.to_str() == Some(&expected))
    })
}

/// The inode of the caller's end of a connection, if the kernel has `sock_diag`. That avoids
/// reading the kernel's whole table for each connection.
#[expect(clippy::host_endian_bytes, reason = "the kernel of this host reads and writes them")]
fn query_inode(from: u16, to: u16) -> Option<String> {
    const SOCK_DIAG_BY_FAMILY: u16 = 20;
    const NLM_F_REQUEST: u16 = 1;
    const REQUEST_BYTES: u32 = 72;
    const LOOPBACK: [u8; 16] = [127, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
    /// Where the response has its type, and the inode.
    const TYPE_AT: usize = 4;
    const INODE_AT: usize = 84;
    let request: [&[u8]; 12] = [
        // `nlmsghdr`, without a sequence number and a sender.
        &REQUEST_BYTES.to_ne_bytes(),
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &NLM_F_REQUEST.to_ne_bytes(),
        &[0; 8],
        // `inet_diag_req_v2`: IPv4 and TCP, any state, both ends, any interface, no cookie.
        &[2, 6, 0, 0],
        &[0xff; 4],
        &from.to_be_bytes(),
        &to.to_be_bytes(),
        &LOOPBACK,
        &LOOPBACK,
        &[0; 4],
        &[0xff; 8],
    ];
    let protocol = Some(netlink::SOCK_DIAG);
    let socket =
        socket_with(AddressFamily::NETLINK, SocketType::DGRAM, SocketFlags::CLOEXEC, protocol);
    let mut socket = fs::File::from(socket.ok()?);
    io::Write::write_all(&mut socket, &request.concat()).ok()?;
    let mut response = [0; 512];
    let length = io::Read::read(&mut socket, &mut response).ok()?;
    let inode = *response[..length].get(INODE_AT..)?.first_chunk::<4>()?;
    let is_found = response[TYPE_AT..].starts_with(&SOCK_DIAG_BY_FAMILY.to_ne_bytes());
    is_found.then(|| u32::from_ne_bytes(inode).to_string())
}

/// The same from the kernel's table.
fn inode(from: u16, to: u16) -> Option<String> {
    let table = fs::read_to_string("/proc/net/tcp").ok()?;
    // The columns are number, local address, remote address, state, queues, timer, retransmits,
    // user, timeout and inode.
    let at = table.find(&format!(": 0100007F:{from:04X} 0100007F:{to:04X} "))?;
    table.get(at..)?.split_whitespace().nth(9).map(str::to_owned)
}
