//! Tests etcd 3.5.1 in a cluster with ours. As long as it has a member of 3.5.1, the cluster and
//! its data must stay at version 3.5, so that members can roll back.

use harness::server::http_get;

use super::{Fixture, Kind, ensure};
use crate::database;

impl Fixture<'_> {
    /// Migrates a cluster from 3.5.1 to ours, one member at a time, while writers run. The first
    /// member rolls back once.
    pub(super) fn migrate_from_old(&mut self) -> Result<(), String> {
        self.bootstrap(&[Kind::Etcd351; 3])?;
        let record = self.dir.join("record");
        let writers = self.start_writers(&record)?;
        self.restart_as(0, Kind::Ours, &writers)?;
        self.expect_version_35("one of ours")?;
        // A restart of ours must not change the version of the data either.
        self.restart_as(0, Kind::Ours, &writers)?;
        self.restart_as(0, Kind::Etcd351, &writers)?;
        self.restart_as(0, Kind::Ours, &writers)?;
        self.restart_as(1, Kind::Ours, &writers)?;
        self.transfer_leadership(1)?;
        self.expect_version_35("one of 3.5.1")?;
        self.restart_as(2, Kind::Ours, &writers)?;
        self.reaches_version("all are ours", "3.7.0");
        self.finish_migration(writers, &record)
    }

    /// Adds a case: all members report that the cluster has version 3.5. Ours also report this
    /// version for the storage.
    fn expect_version_35(&mut self, title: &str) -> Result<(), String> {
        let result = self.cluster.running().into_iter().try_for_each(|index| {
            let port = self.cluster.member(index).client_port;
            let body = http_get(port, "/version").map_err(|e| e.to_string())?;
            let versions = match self.kinds[index] {
                Kind::Etcd351 => "\"etcdcluster\":\"3.5.0\"",
                _ => "\"etcdcluster\":\"3.5.0\",\"storage\":\"3.5.0\"",
            };
            ensure(body.contains(versions), || body)
        });
        self.cases.add(&format!("{title}: the version is 3.5"), result);
        Ok(())
    }

    /// The version that the database of a stopped member contains; 3.5 stores none.
    pub(super) fn storage_version(&self, index: usize) -> Result<Option<Vec<u8>>, String> {
        let rows = database::rows(&self.cluster.member(index).dir, b"meta")?;
        Ok(rows.into_iter().find(|(key, _)| key == b"storageVersion").map(|(_, value)| value))
    }
}
