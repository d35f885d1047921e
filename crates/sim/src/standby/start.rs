//! What the flags and the data directory of a site decide at the start of its process, and at its end.

use replica::boot::accepts_learners;
use replica::heal::Start;
use replica::standby::StandbyFiles;

use super::Loss;
use crate::healing::url;
use crate::mistakes::member_at;

use crate::process::{Death, Process};
use crate::world::World;

impl World {
    /// The `--max-learners` of a site.
    pub(crate) fn max_learners(&self, site: usize) -> usize {
        self.sites[site].host.max_learners.unwrap_or(self.plan.settings.max_learners)
    }

    /// Executes a failover that the member has accepted. Every start begins with this.
    pub(crate) fn complete_takeover(&mut self, site: usize) -> Result<(), Death> {
        if self.has_standbys() {
            let segment_bytes = self.plan.settings.segment_bytes;
            let options = wal::Options { segment_bytes, ..wal::Options::default() };
            let plan = StandbyFiles(self.sites[site].files()).complete(options, |_| ());
            self.sites[site].host.takeover = plan.map_err(|err| Death::Disk(err.to_string()))?;
        }
        Ok(())
    }

    /// Gives a standby without a WAL the IDs that the first response to `--initial-cluster` has, as
    /// the server's `join` does.
    pub(crate) fn ask_for_ids(&mut self, site: usize, start: &Start) -> Result<(), Death> {
        let place = &self.sites[site];
        let Some(named) = &place.machine.initial_sites else { return Ok(()) };
        let has_log = wal::exists(&place.disk, &place.files().wal_dir);
        if has_log.map_err(|err| Death::Disk(err.to_string()))?
            || matches!(start, Start::Successor(_))
        {
            return Ok(());
        }
        let mut asked = self.reachable(site).into_iter().filter(|other| named.contains(other));
        let first = asked.find_map(|other| self.sites[other].process.as_ref());
        let urls: Vec<String> = named.iter().map(|other| url(*other)).collect();
        let list = first.map(|it| it.applier.cluster()).filter(|list| list.peer_urls() == urls);
        let refuse = |why: &str| Death::Refused(why.to_owned());
        let list = list.ok_or_else(|| refuse("no answer has the members of --initial-cluster"))?;
        let member = member_at(list, site).filter(|member| !member.is_published());
        let node_id = member.ok_or_else(|| refuse("already bootstrapped"))?.id;
        if !accepts_learners(list, self.max_learners(site)) {
            return Err(refuse("too many learners"));
        }
        let ids = wal::Metadata { node_id, cluster_id: list.id() };
        self.sites[site].identity.metadata = ids;
        Ok(())
    }

    /// Records the IDs under which a process is about to run, and puts its cluster in focus.
    pub(crate) fn note_boot(&mut self, site: usize, process: &Process) {
        let cluster_id = process.applier.cluster().id();
        let place = &mut self.sites[site];
        place.identity.metadata = wal::Metadata { node_id: process.id, cluster_id };
        place.host.takeover.take_if(|plan| plan.cluster_id != cluster_id);
        let plan = place.host.takeover.clone();
        let is_short_listed = place.host.max_learners.is_some() && plan.is_none();
        if let Some(plan) = plan
            && self.two_sites.moved.insert((cluster_id, site))
        {
            self.check_takeover(site, process, &plan);
        }
        self.focus_on(site);
        if is_short_listed {
            self.observer.short_listed.insert(process.id);
        }
        self.check_return(site);
    }

    /// Whether a process exits because of what the operator of a run with standbys has done.
    pub(crate) fn is_caused_by_operator(&self, site: usize, death: &Death) -> bool {
        match death {
            Death::Removed => self.has_standbys(),
            // The leader refers to entries that the earlier directory does not have.
            Death::Fatal(_) => self.sites[site].host.loss == Some(Loss::Earlier),
            _ => false,
        }
    }
}
