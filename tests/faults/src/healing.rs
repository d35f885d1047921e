//! The scenarios of `--self-heal`: a member loses data under load, and returns without a manual
//! step.

use std::fs;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use api::etcdserverpb as pb;
use tokio::time::sleep;

use super::cluster::{POLL_INTERVAL, WAIT};
use super::scenario::Scenario;
use super::watchers::{Placement, Watcher};

/// The revision of the first write, and the key of its row in the database.
const FIRST_REVISION: i64 = 2;
const FIRST_ROW: &[u8] = b"\0\0\0\0\0\0\0\x02_\0\0\0\0\0\0\0\0";
/// The number of revisions after which the first page is full, and no commit copies it any more.
const PAGE_FILLED: i64 = 200;
/// The flags in the header of a leaf page.
const LEAF_FLAGS: [u8; 2] = [2, 0];

/// What happens to a member's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Loss {
    /// A page of the running member is overwritten, and a client reads it.
    PageOfRead,
    /// A page of the running member is overwritten, and a watcher needs it.
    PageOfWatch,
    /// The member is killed, and starts with the same flags and an empty disk.
    Disk,
}

impl Scenario {
    /// Makes a member lose data, and waits until it is repaired, or has its vote back under a new
    /// ID. `has_donors` is false if the others run etcd, which gives no rows.
    pub(super) async fn lose_data(
        &mut self,
        member: usize,
        loss: Loss,
        has_donors: bool,
    ) -> Result<(), String> {
        self.wait_for_revisions(PAGE_FILLED - self.load.record.revision()).await?;
        let old_id = self.wait_for_voter(member, 0).await?;
        let is_repaired = loss != Loss::Disk && has_donors;
        self.log_step(&format!("m{member} suffers {loss:?}"));
        match loss {
            Loss::Disk => {
                self.cluster.kill(member);
                fs::remove_dir_all(self.cluster.dir(member)).map_err(|e| e.to_string())?;
                self.cluster.spawn(member).await?;
            }
            Loss::PageOfRead => self.overwrite_page(member).await?,
            Loss::PageOfWatch => {
                self.overwrite_page(member).await?;
                let addresses = self.cluster.addresses();
                let placement = Placement::Fixed(member);
                let name = format!("from-the-start-m{member}");
                self.watchers.push(Watcher::start(name, &addresses, placement, false));
            }
        }
        tokio::select! {
            healed = self.wait_until_healed(member, old_id, is_repaired) => healed?,
            () = self.keep_reading_first_row(member), if loss == Loss::PageOfRead => {}
        }
        let quarantined = self.cluster.dir(member).join("member/damaged/snap/db");
        if loss != Loss::Disk && !is_repaired && !quarantined.exists() {
            return Err(format!("m{member} has not kept its damaged database"));
        }
        self.wait_serving(&self.cluster.members()).await
    }

    async fn wait_until_healed(
        &self,
        member: usize,
        old_id: u64,
        is_repaired: bool,
    ) -> Result<(), String> {
        if !is_repaired {
            return self.wait_for_voter(member, old_id).await.map(drop);
        }
        // The file is read, since a request would be another way to meet the corruption.
        let path = self.cluster.dir(member).join("member/snap/db");
        let size = rustix::param::page_size();
        WAIT.until_async("a mended page", async || {
            fs::read(&path).ok()?.chunks_exact(size).any(is_first_leaf).then_some(())
        })
        .await?;
        match self.wait_for_voter(member, 0).await? == old_id {
            true => Ok(()),
            false => Err(format!("m{member} was replaced, although its log was intact")),
        }
    }

    async fn overwrite_page(&mut self, member: usize) -> Result<(), String> {
        // This call returns when the file has all rows up to the revision in its response.
        WAIT.until_async("a file with a full page", async || {
            let response: pb::HashResponse =
                self.cluster.call_as_root(member, "Maintenance/Hash", &()).await.ok()?;
            (response.header?.revision >= PAGE_FILLED).then_some(())
        })
        .await?;
        let path = self.cluster.dir(member).join("member/snap/db");
        // Otherwise the member could reuse a free page between the search and the write.
        self.cluster.pause(member);
        let result = overwrite_first_leaf(&path);
        self.cluster.resume(member);
        result.map_err(|e| format!("{}: {e}", path.display()))
    }

    async fn keep_reading_first_row(&self, member: usize) {
        let key = vec![0].into();
        let range_end = vec![0].into();
        let request =
            pb::RangeRequest { key, range_end, revision: FIRST_REVISION, ..Default::default() };
        loop {
            let _: Result<pb::RangeResponse, _> =
                self.cluster.call_as_root(member, "KV/Range", &request).await;
            sleep(5 * POLL_INTERVAL).await;
        }
    }

    /// Waits until a member is a voter with an ID other than `excluded_id`, in a cluster of the
    /// original size. Returns its ID.
    async fn wait_for_voter(&self, member: usize, excluded_id: u64) -> Result<u64, String> {
        WAIT.until_async(&format!("m{member} as a voter"), async || {
            let request = pb::MemberListRequest { linearizable: true };
            let list: pb::MemberListResponse =
                self.cluster.call_as_root(member, "Cluster/MemberList", &request).await.ok()?;
            let is_complete = list.members.len() == self.cluster.members().len()
                && list.members.iter().all(|entry| !entry.is_learner && entry.id != excluded_id);
            is_complete.then_some(list.header?.member_id)
        })
        .await
    }
}

fn is_first_leaf(page: &[u8]) -> bool {
    page[8..10] == LEAF_FLAGS && page.windows(FIRST_ROW.len()).any(|window| window == FIRST_ROW)
}

/// Overwrites the leaf with the first revision, and its outdated copies in free pages.
fn overwrite_first_leaf(path: &Path) -> io::Result<()> {
    let size = rustix::param::page_size();
    let file = fs::OpenOptions::new().write(true).open(path)?;
    for (page, offset) in fs::read(path)?.chunks_exact(size).zip((0..).step_by(size)) {
        if is_first_leaf(page) {
            file.write_all_at(&vec![0xa5; size], offset)?;
        }
    }
    Ok(())
}
