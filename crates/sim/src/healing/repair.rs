//! Transfers records and databases to corrupted members, and drops Raft messages from diverged
//! histories.

use std::io;

use audit::History;
use backend::PageRepairer;
use bytes::Bytes;
use heal::{HealFiles, Step};
use platform::File;

use super::peer_queries::QueryRound;
use super::{HealingTask, url};
use crate::process::catch_panic;
use crate::world::{Node, World};

impl Node {
    /// A reader for the records that it serves to peers.
    pub(super) fn records(&self) -> Option<backend::Reader> {
        match &self.healing.task {
            Some(HealingTask::Recovery { recovery, .. }) => recovery.records(),
            _ if self.simulates_etcd => None,
            _ => Some(self.process.as_ref()?.reader.backend().clone()),
        }
    }
}

impl World {
    /// The URL and a backend reader of each peer that a node can reach.
    fn repair_sources(&self, node: usize) -> Vec<(String, backend::Reader)> {
        let others = self.reachable(node).into_iter().filter(|other| *other != node);
        others.filter_map(|other| Some((url(other), self.nodes[other].records()?))).collect()
    }

    /// Checks and repairs the pages of a member that runs. Returns the corruption that is left.
    pub(crate) fn check_and_repair(&mut self, node: usize) -> io::Result<Option<String>> {
        if self.check_pages(node).is_none() {
            return Ok(None);
        }
        self.repair_running(node)?;
        Ok(self.check_pages(node))
    }

    fn check_pages(&self, node: usize) -> Option<String> {
        let reader = &self.nodes[node].process.as_ref()?.reader;
        let checked = catch_panic(|| Ok(audit::check_pages(reader)));
        checked.unwrap_or_else(|panic| Err(format!("{panic:?}"))).err()
    }

    fn repair_running(&mut self, node: usize) -> io::Result<()> {
        let Some(backend_reader) = self.nodes[node].records() else { return Ok(()) };
        let mut repairer = PageRepairer::new(bolt::ReadTx::clone(&backend_reader.snapshot()));
        for (_, source_peer) in self.repair_sources(node) {
            let repaired = repairer.repair(|query| Some(source_peer.records_for(&query)));
            self.record_repaired_pages(node, repaired.map_err(io::Error::other)?.len());
        }
        Ok(())
    }

    /// Repairs the pages of a member that waits for its startup recovery.
    pub(super) fn repair_during_recovery(&mut self, node: usize) -> io::Result<()> {
        let source_peers = self.repair_sources(node);
        let Some(HealingTask::Recovery { recovery, .. }) = &mut self.nodes[node].healing.task
        else {
            return Ok(());
        };
        let repaired = recovery.repair(|url, query| {
            source_peers
                .iter()
                .find(|(at, _)| at == url)
                .map(|(_, backend_reader)| backend_reader.records_for(&query))
        })?;
        self.record_repaired_pages(node, repaired.len());
        Ok(())
    }

    fn record_repaired_pages(&mut self, node: usize, pages: usize) {
        if pages > 0 {
            self.count_event("page repaired");
            self.trace.log(self.now, || format!("m{node} has mended {pages} pages"));
        }
    }

    /// Executes [`Step::Copy`].
    pub(super) fn copy_database(
        &mut self,
        node: usize,
        from: &str,
        query_round: &QueryRound,
    ) -> io::Result<Step> {
        let source_peer = self.reachable(node).into_iter().find(|other| url(*other) == from);
        let file = source_peer
            .and_then(|source_peer| self.nodes[source_peer].records())
            .map(|backend_reader| backend_reader.snapshot());
        let revision = file.as_deref().and_then(heal::revision_to_compare);
        let database = file.and_then(|file| {
            let mut database = vec![0; file.size() as usize];
            file.image().read_at(0, &mut database).ok().map(|_| Bytes::from(database))
        });
        if let Some((source_peer, database)) = source_peer.zip(database) {
            self.record_snapshot(source_peer, node, &database);
            let database = self.maybe_corrupt_copy(database);
            let file = HealFiles(self.nodes[node].files()).receive_copy(database.len() as u64)?;
            file.write_all_at(&database, 0)?;
            file.sync_all()?;
        }
        let responses = self.collect_responses(node, query_round, revision);
        self.maybe_interrupt_copy(node);
        let Some(HealingTask::Recovery { recovery, .. }) = &mut self.nodes[node].healing.task
        else {
            unreachable!("a clearance has asked for the copy");
        };
        let step = recovery.take_copy(&responses)?;
        self.count_event(if matches!(step, Step::Start(_)) {
            "database copied"
        } else {
            "database copy rejected"
        });
        Ok(step)
    }

    /// Records the handshake that a member's transport sends before a message.
    pub(crate) fn record_handshake(&mut self, node: usize) {
        let Node { process, healing, .. } = &mut self.nodes[node];
        if let Some(process) = process {
            let history = process.history.as_ref().map(History::introduction).unwrap_or_default();
            let with_origin = process.origin.map(|origin| origin.introduction(&history));
            healing.handshake = with_origin.unwrap_or(history);
        } else if healing.task.is_some() {
            healing.handshake.clear();
        }
    }

    /// Whether the receiver of a message rejects it because of the sender's history or origin.
    pub(crate) fn rejects_history(&mut self, from: usize, to: usize) -> bool {
        let Some(process) = &self.nodes[to].process else { return false };
        let handshake = &self.nodes[from].healing.handshake;
        let has_diverged =
            process.history.as_ref().is_some_and(|history| !history.admits(handshake));
        let conflict = process.origin.and_then(|origin| origin.conflict(handshake));
        let rejects = has_diverged || conflict.is_some();
        self.nodes[to].healing.has_rejected_message |= has_diverged;
        if rejects {
            self.count_event("message from a diverged history");
            if !self.has_operator_errors() {
                self.observer
                    .violation(format!("m{to} refuses m{from}, which has the same history"));
            }
        }
        rejects
    }
}
