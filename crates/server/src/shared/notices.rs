//! Notifies the application that launched a member.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use shell::MemberWords;
use tracing::warn;

/// What a member reports to the application that launched it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberNotice {
    /// The member is ready: the cluster knows its name and has a version.
    Ready,
    /// It was removed from the cluster, and must be stopped.
    Removed,
}

fn rejoin_advice(MemberWords { peer_urls, name, id, .. }: &MemberWords) -> String {
    format!(
        "to bring this member back, run `etcdctl member add --learner --peer-urls={peer_urls} -- {name}`, start it with an empty data directory and the flags that are printed, then run `etcdctl member promote {id}` unless it is a standby. If it has been added again already, only empty its data directory once more, and start it with --initial-cluster-state=existing"
    )
}

/// Passes notices to the application that launched the member.
#[derive(Clone)]
pub(crate) struct Notices {
    notify: Arc<dyn Fn(MemberNotice) + Send + Sync>,
    is_removed: Arc<AtomicBool>,
    /// What to do after a removal.
    advice: Arc<str>,
}

impl Notices {
    pub(crate) fn new(
        words: &MemberWords,
        notify: impl Fn(MemberNotice) + Send + Sync + 'static,
    ) -> Self {
        Self {
            notify: Arc::new(notify),
            is_removed: Arc::default(),
            advice: rejoin_advice(words).into(),
        }
    }

    pub(crate) fn report_ready(&self) {
        (self.notify)(MemberNotice::Ready);
    }

    /// Reports, once, that the member was removed from the cluster.
    pub(crate) fn report_removed(&self) {
        if !self.is_removed.swap(true, Ordering::Relaxed) {
            let error = "the member has been permanently removed from the cluster";
            warn!(error, "server error");
            warn!(advice = &*self.advice, "data-dir used by this member must be removed");
            (self.notify)(MemberNotice::Removed);
        }
    }
}
