//! How the flags and the data directory of a node affect the startup and exit of its process.

use replica::boot::accepts_learners;
use replica::heal::Start;
use replica::standby::StandbyFiles;

use super::Loss;
use crate::healing::url;
use crate::mistakes::member_at;

use crate::process::{Exit, Process};
use crate::world::World;

impl World {
    /// The `--max-learners` of a node.
    pub(crate) fn max_learners(&self, node: usize) -> usize {
        self.nodes[node].host.max_learners.unwrap_or(self.plan.settings.max_learners)
    }

    /// Executes a failover that the member has accepted. Every startup begins with this.
    pub(crate) fn complete_takeover(&mut self, node: usize) -> Result<(), Exit> {
        if self.has_standbys() {
            let segment_bytes = self.plan.settings.segment_bytes;
            let options = wal::Options { segment_bytes, ..wal::Options::default() };
            let plan = StandbyFiles(self.nodes[node].files()).complete(options, |_| ());
            self.nodes[node].host.takeover = plan.map_err(|err| Exit::Disk(err.to_string()))?;
        }
        Ok(())
    }

    /// Gives a standby without a WAL the IDs from the first peer in `--initial-cluster` that
    /// responds, as the server's `join` does.
    pub(crate) fn fetch_ids(&mut self, node: usize, start: &Start) -> Result<(), Exit> {
        let place = &self.nodes[node];
        let Some(named) = &place.machine.initial_nodes else { return Ok(()) };
        let has_log = wal::exists(&place.disk, &place.files().wal_dir);
        if has_log.map_err(|err| Exit::Disk(err.to_string()))?
            || matches!(start, Start::Successor(_))
        {
            return Ok(());
        }
        let mut asked = self.reachable(node).into_iter().filter(|other| named.contains(other));
        let first = asked.find_map(|other| self.nodes[other].process.as_ref());
        let urls: Vec<String> = named.iter().map(|other| url(*other)).collect();
        let list = first.map(|it| it.applier.cluster()).filter(|list| list.peer_urls() == urls);
        let refuse = |why: &str| Exit::Refused(why.to_owned());
        let list = list.ok_or_else(|| refuse("no answer has the members of --initial-cluster"))?;
        let member = member_at(list, node).filter(|member| !member.is_published());
        let node_id = member.ok_or_else(|| refuse("already bootstrapped"))?.id;
        if !accepts_learners(list, self.max_learners(node)) {
            return Err(refuse("too many learners"));
        }
        let ids = wal::Metadata { node_id, cluster_id: list.id() };
        self.nodes[node].identity.metadata = ids;
        Ok(())
    }

    /// Records the IDs under which a process is about to run, and puts its cluster in focus.
    pub(crate) fn record_boot(&mut self, node: usize, process: &Process) {
        let cluster_id = process.applier.cluster().id();
        let place = &mut self.nodes[node];
        place.identity.metadata = wal::Metadata { node_id: process.id, cluster_id };
        place.host.takeover.take_if(|plan| plan.cluster_id != cluster_id);
        let plan = place.host.takeover.clone();
        let is_short_listed = place.host.max_learners.is_some() && plan.is_none();
        if let Some(plan) = plan
            && self.two_sites.moved.insert((cluster_id, node))
        {
            self.check_takeover(node, process, &plan);
        }
        self.focus_on(node);
        if is_short_listed {
            self.observer.short_listed.insert(process.id);
        }
        self.check_return(node);
    }

    /// Whether a process exits because of what the operator of a run with standbys has done.
    pub(crate) fn is_caused_by_operator(&self, node: usize, exit: &Exit) -> bool {
        match exit {
            Exit::Removed => self.has_standbys(),
            // The leader refers to entries that the earlier directory does not have.
            Exit::Fatal(_) => self.nodes[node].host.loss == Some(Loss::Earlier),
            _ => false,
        }
    }
}
