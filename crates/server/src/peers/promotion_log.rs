//! Writes an access log line for each promotion requested on the peer port.

use api::Error;
use rpc::{AccessLog, Requester};
use transport::Caller;

use super::requests::PeerRequests;

/// Writes its line on drop, so that a promotion is logged even if the member stops while it is in
/// flight.
pub(super) struct PromotionLogEntry<'a> {
    /// `None` if the access log is off.
    log: Option<(&'a AccessLog, Requester)>,
    member_id: u64,
    result: Result<(), Error>,
}

impl<'a> PromotionLogEntry<'a> {
    pub(super) fn start(
        requests: &'a PeerRequests,
        member_id: u64,
        caller: &Caller,
        token: Option<&str>,
    ) -> Self {
        let requester = || {
            Requester::peer(caller.address, caller.common_name.as_deref(), token, &requests.state)
        };
        let log = requests.access_log.as_deref().map(|log| (log, requester()));
        Self { log, member_id, result: Err(Error::Stopped) }
    }

    pub(super) fn finish(mut self, result: Result<(), Error>) {
        self.result = result;
    }
}

impl Drop for PromotionLogEntry<'_> {
    fn drop(&mut self) {
        if let Some((log, requester)) = &self.log {
            log.record_promotion(requester, self.member_id, self.result);
        }
    }
}
