//! The test cluster: where its members run, and which of them are running.

use std::borrow::Borrow;
use std::fmt;
use std::ops::Deref;
use std::path::PathBuf;
use std::thread;

use crate::{Host, Scratch, must};

/// The ports of the first member. Those of the others follow.
const PEER_PORT: u16 = 22380;
const CLIENT_PORT: u16 = 12380;

/// A member as the other members know it.
pub trait Peer {
    fn name_and_url(&self) -> (String, String);
}

/// The value of `--initial-cluster`.
pub fn initial_cluster<'a, P: Peer + 'a>(members: impl IntoIterator<Item = &'a P>) -> String {
    let entries = members.into_iter().map(P::name_and_url);
    entries.map(|(name, url)| format!("{name}={url}")).collect::<Vec<_>>().join(",")
}

/// The name, the directory and the addresses of a member. They stay the same over restarts.
#[derive(Clone, Debug)]
pub struct Place {
    /// Members are numbered from 0.
    pub number: usize,
    pub host: Host,
    /// The directory of the whole cluster.
    pub scratch: Scratch,
}

impl Place {
    pub fn name(&self) -> String {
        format!("n{}", self.number)
    }

    pub fn data(&self) -> PathBuf {
        self.scratch.join(&self.name())
    }

    pub fn peer_port(&self) -> u16 {
        self.port_after(PEER_PORT)
    }

    pub fn peer_url(&self) -> String {
        format!("http://{}", self.host.address(self.peer_port()))
    }

    /// The client address.
    pub fn address(&self) -> String {
        self.host.address(self.port_after(CLIENT_PORT))
    }

    /// The client URL.
    pub fn endpoint(&self) -> String {
        format!("http://{}", self.address())
    }

    fn port_after(&self, first: u16) -> u16 {
        first + u16::try_from(self.number).expect("few members")
    }
}

impl Peer for Place {
    fn name_and_url(&self) -> (String, String) {
        (self.name(), self.peer_url())
    }
}

/// A running member of a [`Cluster`]. It must end when it is dropped.
pub trait Member: Send + Sized + 'static {
    /// What all members of a cluster are started with.
    type Settings: ToOwned + ?Sized;
    /// All that is needed to start one member.
    type Launch: Send + 'static;

    /// `initial` are the members in its `--initial-cluster`. `state` is `new` or `existing`, as for
    /// `--initial-cluster-state`.
    fn launch(
        settings: &Self::Settings,
        place: Place,
        initial: &[Place],
        state: &str,
    ) -> Self::Launch;

    /// Starts a member, and returns when it serves. That may need other members.
    fn start(launch: Self::Launch) -> Self;

    /// Stops the member as an operator would, and waits for its end.
    fn stop(self);
}

/// A member, whether it runs or not.
#[derive(Debug)]
pub struct Node<M, P> {
    /// What the member keeps over restarts.
    pub plan: P,
    /// `None` while the member is down.
    pub server: Option<M>,
}

/// Members that are indexed from 0. Those that run end when this is dropped.
///
/// In a test, each member has a [`Place`] on the cluster's [`Site`]. `harness` plans its members
/// itself, and has no site.
pub struct Cluster<M, P = Place, S = Site<M>> {
    /// They are dropped before their address and directory.
    pub nodes: Vec<Node<M, P>>,
    site: S,
}

/// The address and the directory that the members of a test have to themselves.
#[expect(missing_debug_implementations, reason = "the settings need not have one")]
pub struct Site<M: Member> {
    settings: <M::Settings as ToOwned>::Owned,
    pub host: Host,
    pub scratch: Scratch,
}

impl<M, P: Peer, S> Cluster<M, P, S> {
    /// A cluster without members.
    pub fn on(site: S) -> Self {
        Self { nodes: Vec::new(), site }
    }

    /// The number of members, whether they run or not.
    pub fn size(&self) -> usize {
        self.nodes.len()
    }

    /// The indexes of the members that run.
    pub fn running(&self) -> Vec<usize> {
        (0..self.size()).filter(|index| self.nodes[*index].server.is_some()).collect()
    }

    /// Takes a running member out, for a caller that ends it in its own way.
    pub fn try_take(&mut self, index: usize) -> Result<M, String> {
        let Node { plan, server } = &mut self.nodes[index];
        server.take().ok_or_else(|| down(plan))
    }

    pub fn try_server(&self, index: usize) -> Result<&M, String> {
        let Node { plan, server } = &self.nodes[index];
        server.as_ref().ok_or_else(|| down(plan))
    }

    pub fn try_server_mut(&mut self, index: usize) -> Result<&mut M, String> {
        let Node { plan, server } = &mut self.nodes[index];
        server.as_mut().ok_or_else(|| down(plan))
    }
}

fn down(member: &impl Peer) -> String {
    format!("{} is down", member.name_and_url().0)
}

impl<M: Member> Cluster<M> {
    /// Starts a new cluster with this many members. `name` is part of the name of its directory.
    pub fn start(name: &str, size: usize, settings: &M::Settings) -> Self {
        Self::start_with(name, size, settings, |launch| launch)
    }

    /// Like [`Cluster::start`]; `adjust` changes the first start of each member.
    pub fn start_with(
        name: &str,
        size: usize,
        settings: &M::Settings,
        adjust: impl Fn(M::Launch) -> M::Launch,
    ) -> Self {
        let settings = settings.to_owned();
        let mut cluster =
            Self::on(Site { settings, host: Host::reserve(), scratch: Scratch::new(name) });
        cluster
            .start_together(0..size, |cluster, index| adjust(cluster.launch(index, size, "new")));
        cluster
    }

    /// Starts members at the same time, since none serves without a quorum.
    pub fn start_together(
        &mut self,
        indexes: impl IntoIterator<Item = usize>,
        launch: impl Fn(&Self, usize) -> M::Launch,
    ) {
        let start = |index| {
            let launch = launch(self, index);
            (index, thread::spawn(move || M::start(launch)))
        };
        let starting: Vec<_> = indexes.into_iter().map(start).collect();
        for (index, thread) in starting {
            self.insert(index, thread.join().expect("the member serves"));
        }
    }

    /// What starts a member whose `--initial-cluster` lists the first `size` members. See
    /// [`Member::launch`].
    pub fn launch(&self, index: usize, size: usize, state: &str) -> M::Launch {
        let initial: Vec<Place> = (0..size).map(|index| self.place(index)).collect();
        M::launch(self.site.settings.borrow(), self.place(index), &initial, state)
    }

    /// Starts a member of a cluster that exists and has `size` members: one that has stopped, or
    /// one that was added.
    pub fn run(&mut self, index: usize, size: usize) {
        self.insert(index, M::start(self.launch(index, size, "existing")));
    }

    /// Starts an initial member again, as it was started first.
    pub fn restart(&mut self, index: usize) {
        self.insert(index, M::start(self.launch(index, self.size(), "new")));
    }

    pub fn stop(&mut self, index: usize) {
        self.take(index).stop();
    }

    pub fn take(&mut self, index: usize) -> M {
        must(self.try_take(index))
    }

    /// Puts in a member that the test has started itself.
    pub fn insert(&mut self, index: usize, member: M) {
        for number in self.size()..=index {
            let plan = self.place(number);
            self.nodes.push(Node { plan, server: None });
        }
        self.nodes[index].server = Some(member);
    }

    pub fn server(&self, index: usize) -> &M {
        must(self.try_server(index))
    }

    pub fn server_mut(&mut self, index: usize) -> &mut M {
        must(self.try_server_mut(index))
    }

    /// The name, directory and addresses of any member, also of one that has never run.
    pub fn place(&self, index: usize) -> Place {
        Place { number: index, host: self.host.clone(), scratch: self.scratch.clone() }
    }

    pub fn data(&self, index: usize) -> PathBuf {
        self.place(index).data()
    }

    pub fn peer_url(&self, index: usize) -> String {
        self.place(index).peer_url()
    }

    pub fn address(&self, index: usize) -> String {
        self.place(index).address()
    }

    pub fn endpoint(&self, index: usize) -> String {
        self.place(index).endpoint()
    }

    /// The client URLs of all members, running or not.
    pub fn endpoints(&self) -> Vec<String> {
        (0..self.size()).map(|index| self.endpoint(index)).collect()
    }
}

impl<M: Member> Deref for Cluster<M> {
    type Target = Site<M>;

    fn deref(&self) -> &Site<M> {
        &self.site
    }
}

impl<M, P: Peer, S> fmt::Debug for Cluster<M, P, S> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = initial_cluster(self.nodes.iter().map(|node| &node.plan));
        write!(formatter, "members {:?} of {all}", self.running())
    }
}
