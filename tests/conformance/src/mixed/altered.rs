//! Checks that changed data is detected: a member whose database was changed while it was down must
//! refuse to start if it compares itself with the others, and otherwise a leader of the other kind
//! must find the difference.

use std::path::Path;

use api::mvccpb::KeyValue;
use prost::Message as _;

use super::{Fixture, Kind, TIMEOUT, WAIT, ensure};
use crate::database;

/// Flags that make a member compare its data with the others' before it starts.
const AT_START: [&str; 2] = ["--feature-gates", "InitialCorruptCheck=true"];
const CORRUPT: &str = "etcdserver: corrupt cluster";
/// The error of one of our members that has found its own data to differ.
const OUTVOTED: &str = "data differs from that of a majority";

/// The event at which a leader compares the members' data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Check {
    Periodic,
    Compaction,
}

impl Check {
    pub(super) fn flags(self) -> [&'static str; 2] {
        match self {
            Self::Periodic => ["--corrupt-check-time=500ms", "--compact-hash-check-time=1m"],
            Self::Compaction => {
                ["--feature-gates=CompactHashCheck=true", "--compact-hash-check-time=500ms"]
            }
        }
    }

    /// The leader's log message about a difference.
    fn finding(self) -> &'static str {
        match self {
            Self::Periodic => "same compact revision then hashes must match",
            Self::Compaction => "Detected compaction hash mismatch",
        }
    }
}

impl Fixture<'_> {
    /// Lets each kind lead while a member of the other kind has changed data.
    pub(super) fn detect_corruption(&mut self, check: Check) -> Result<(), String> {
        let kinds = [Kind::Etcd37, Kind::Ours, Kind::Etcd37];
        self.bootstrap(&kinds)?;
        for (leader, altered) in [(0, 1), (1, 0)] {
            self.corrupt_and_repair(check, leader, altered)?;
        }
        Ok(())
    }

    fn corrupt_and_repair(
        &mut self,
        check: Check,
        leader: usize,
        altered: usize,
    ) -> Result<(), String> {
        let names = [leader, altered].map(|index| self.kinds[index].name());
        let title = format!("{} leads, data of {} altered", names[0], names[1]);
        self.transfer_leadership(leader)?;
        self.write_and_read("before")?;
        let id = self.id(altered)?;
        self.cluster.stop(altered)?;
        alter(&self.cluster.member(altered).dir)?;
        let result = self.expect_startup_failure(altered, id);
        self.cases.add(&format!("{title}: it does not start if it compares"), result);

        // The healthy members finish first. With only two hashes there is no majority, and the
        // alarm names no member.
        if check == Check::Compaction {
            self.compact(leader)?;
        }
        self.cluster.launch(altered, &[])?;
        let alarm = format!("memberID:{id} alarm:CORRUPT");
        let result = self.cluster.running().into_iter().try_for_each(|via| {
            WAIT.until("alarm", || {
                let list = self.etcdctl(via, &["alarm", "list"])?;
                // Go's text format puts one space or two between fields, at random.
                let list = list.split_whitespace().collect::<Vec<_>>().join(" ");
                ensure(list == alarm, || format!("alarms: {list:?}"))
            })
        });
        self.cases.add(&format!("{title}: all list the alarm"), result);
        let server = self.cluster.try_server(leader)?;
        let result = server.wait_for_log(check.finding());
        self.cases.add(&format!("{title}: the leader has found it"), result);
        let result = self.cluster.running().into_iter().try_for_each(|via| {
            match self.etcdctl(via, &["put", "k", "v"]) {
                Err(reason) if reason.contains(CORRUPT) => Ok(()),
                Err(reason) if via == altered && reason.contains(OUTVOTED) => Ok(()),
                other => Err(format!("a write through member {via}: {other:?}")),
            }
        });
        self.cases.add(&format!("{title}: all refuse writes"), result);

        self.cluster.stop(altered)?;
        alter(&self.cluster.member(altered).dir)?;
        self.cluster.launch(altered, &[])?;
        let result = WAIT.until("write", || {
            self.etcdctl(leader, &["alarm", "disarm"])?;
            self.write_and_read("healed")
        });
        self.cases.add(&format!("{title}: what was undone is forgotten"), result);
        self.check_hashes(&title)
    }

    /// Compacts to the current revision, and waits until all running members have finished.
    fn compact(&self, via: usize) -> Result<(), String> {
        let revision = self.revision()?.to_string();
        WAIT.until("compaction", || {
            self.etcdctl(via, &["compaction", &revision, "--physical"]).or_else(|reason| {
                // The previous attempt has compacted.
                if reason.contains("has been compacted") { Ok(String::new()) } else { Err(reason) }
            })
        })?;
        let end = format!(r#""finished scheduled compaction","compact-revision":{revision},"#);
        self.cluster
            .servers()
            .try_for_each(|server| WAIT.until("end of the compaction", || server.has_logged(&end)))
    }

    fn expect_startup_failure(&mut self, index: usize, id: u64) -> Result<(), String> {
        self.cluster.launch(index, &AT_START)?;
        let mut server = self.cluster.try_take(index)?;
        let code = server.wait(TIMEOUT)?;
        let expected = format!("{id:x} found data inconsistency with peers");
        let has_failed = code == 1 && server.log().contains(&expected);
        ensure(has_failed, || format!("ended with {code}: {}", server.log_tail()))
    }
}

/// Changes each value in a database that is not in use. A second call restores the values.
pub(crate) fn alter(dir: &Path) -> Result<(), String> {
    let mut rows = database::rows(dir, b"key")?;
    for (_, value) in &mut rows {
        let mut kv = KeyValue::decode(&value[..]).map_err(|err| err.to_string())?;
        kv.value = kv.value.iter().map(|byte| byte ^ 1).collect();
        *value = kv.encode_to_vec();
    }
    database::put_keys(dir, &rows)
}
