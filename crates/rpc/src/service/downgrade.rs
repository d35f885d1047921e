//! The `Downgrade` RPC: validates, enables or cancels a cluster's downgrade to the previous
//! release.
//!
//! The handler only records the target in the Raft log. The leader's version monitor then lowers
//! the cluster version, and ends the downgrade when all members run the previous release.

use api::Error;
use api::etcdserverpb as pb;
use api::etcdserverpb::downgrade_request::DowngradeAction;
use api::internal::OpRef;
use api::membershippb::DowngradeInfoSetRequest;
use cluster::{Cluster, Version};
use prost::Message as _;
use tracing::warn;

use super::{Next, Result, decode_for_voter, submit, write_response};
use crate::call::CallInfo;
use crate::reactor_state::{Downgrade, ReactorState, ReadOp};

/// Reads the request. It then waits for a read index, since another member may just have enabled a
/// downgrade.
pub(crate) fn downgrade(
    reactor: &mut ReactorState,
    call: &CallInfo,
    request: &[u8],
) -> Result<Next> {
    let request: pb::DowngradeRequest = decode_for_voter(reactor, request)?;
    let target =
        Version::parse_downgrade_target(&request.version).ok_or(Error::WrongDowngradeVersionFormat);
    let action =
        match DowngradeAction::try_from(request.action).map_err(|_| Error::UnknownMethod)? {
            DowngradeAction::Validate => Downgrade::Validate(target?),
            DowngradeAction::Enable => Downgrade::Enable(target.inspect_err(log_rejection)?),
            DowngradeAction::Cancel => Downgrade::Cancel,
        };
    Ok(submit::read(reactor, call, ReadOp::Downgrade(action)))
}

/// Serves the request, once this member knows the current state of the cluster.
pub(crate) fn serve(
    reactor: &mut ReactorState,
    call: &CallInfo,
    action: Downgrade,
) -> Result<Next> {
    let cluster = reactor.link.state.cluster();
    let change = match action {
        Downgrade::Validate(target) => {
            check_target(&cluster, target)?;
            return respond(reactor);
        }
        Downgrade::Enable(target) => {
            check_target(&cluster, target).inspect_err(log_rejection)?;
            DowngradeInfoSetRequest { enabled: true, ver: target.to_string() }
        }
        // DIFF(etcd): etcd reports success even if this change is not committed.
        Downgrade::Cancel if cluster.downgrade().enabled => DowngradeInfoSetRequest::default(),
        Downgrade::Cancel => {
            warn!(error = %Error::NoInflightDowngrade, "failed to cancel downgrade");
            return respond(reactor);
        }
    };
    submit::propose(reactor, call, OpRef::DowngradeInfoSet(&change.encode_to_vec()))
}

/// Responds with the current cluster version.
pub(crate) fn respond(reactor: &mut ReactorState) -> Result<Next> {
    let version = reactor.link.state.cluster().version().ok_or(Error::ClusterVersionUnavailable)?;
    let header = Some(reactor.header(reactor.link.reader.current_revision()));
    write_response(reactor, &pb::DowngradeResponse { header, version: version.major_minor() })
}

fn check_target(cluster: &Cluster, target: Version) -> std::result::Result<(), Error> {
    if !cluster.version().ok_or(Error::ClusterVersionUnavailable)?.is_safe_downgrade(target) {
        return Err(Error::InvalidDowngradeTargetVersion);
    }
    if cluster.downgrade().enabled {
        return Err(Error::DowngradeInProcess);
    }
    Ok(())
}

fn log_rejection(error: &Error) {
    warn!(%error, "reject downgrade request");
}
