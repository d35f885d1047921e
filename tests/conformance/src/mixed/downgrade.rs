//! Migrates a cluster from etcd 3.6 to ours and back, while writers run.

use super::{Fixture, Kind, WAIT};

impl Fixture<'_> {
    pub(super) fn upgrade_and_downgrade(&mut self) -> Result<(), String> {
        self.bootstrap(&[Kind::Etcd36; 3])?;
        self.reaches_version("founded", "3.6.0");
        let record = self.dir.join("record");
        let writers = self.start_writers(&record)?;
        for index in 0..self.kinds.len() {
            self.restart_as(index, Kind::Ours, &writers)?;
        }
        self.reaches_version("upgraded", "3.7.0");
        self.etcdctl(0, &["downgrade", "enable", "3.6"])?;
        self.reaches_version("downgrade enabled", "3.6.0");
        for index in 0..self.kinds.len() {
            self.restart_as(index, Kind::Etcd36, &writers)?;
        }
        let result = WAIT.until("end of the downgrade", || {
            let statuses = self.etcdctl_json(&["endpoint", "status"])?;
            let enabled =
                statuses.iter().find(|status| status["Status"]["downgradeInfo"]["enabled"] == true);
            enabled.map_or(Ok(()), |status| Err(status.to_string()))
        });
        self.cases.add("the downgrade ends by itself", result);
        self.finish_migration(writers, &record)
    }
}
