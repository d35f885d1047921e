//! The scenario in which the database reaches its quota while writes are in flight.

use api::etcdserverpb as pb;
use harness::network::Link;
use pb::alarm_request::AlarmAction;

use super::cluster::WAIT;
use super::scenario::Scenario;

/// How much the database may still grow, in bytes.
const ROOM: i64 = 1 << 20;
/// The number of writes that must be rejected.
const REJECTIONS: u64 = 30;

impl Scenario {
    /// Lowers the quota until writes are rejected, and raises it again. A compaction would free
    /// space, too, but the checks need the whole history.
    pub(super) async fn reach_quota(&mut self) -> Result<(), String> {
        let members = self.cluster.members();
        let size =
            WAIT.until_async("a status", async || self.cluster.status(0).await).await?.db_size;
        // On slow links, more writes are between their proposal and their apply.
        self.network()?.set(&members, &members, Link { delay_ms: (10, 40), ..Link::default() });
        self.restart_with_quota(size + ROOM).await?;
        let is_full = async || self.load.record.rejected_for_space() >= REJECTIONS;
        WAIT.until_async("writes that are rejected for space", is_full).await?;
        self.heal(false)?;
        self.restart_with_quota(0).await?;
        WAIT.until_async("the end of all alarms", async || self.disarm().await).await
    }

    async fn restart_with_quota(&mut self, bytes: i64) -> Result<(), String> {
        self.log_step(&format!("all restart with the quota {bytes}"));
        for member in self.cluster.members() {
            self.cluster.kill(member);
            self.cluster.add_flag(member, &format!("--quota-backend-bytes={bytes}"));
            self.cluster.add_flag(member, "--auto-free-retention=0");
        }
        for member in self.cluster.members() {
            self.cluster.spawn(member).await?;
        }
        Ok(())
    }

    async fn disarm(&self) -> Result<(), String> {
        let list = pb::AlarmRequest::default();
        let active: pb::AlarmResponse =
            self.cluster.call_as_root(0, "Maintenance/Alarm", &list).await?;
        for pb::AlarmMember { member_id, alarm } in active.alarms {
            let request =
                pb::AlarmRequest { action: AlarmAction::Deactivate.into(), member_id, alarm };
            self.cluster.call_as_root::<()>(0, "Maintenance/Alarm", &request).await?;
        }
        Ok(())
    }
}
