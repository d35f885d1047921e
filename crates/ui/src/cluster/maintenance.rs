//! The three steps that free space: compacting, defragmenting a member, and disarming the alarm
//! `NOSPACE`.

use std::time::Duration;

use client::EtcdError;
use client::maintenance::{AlarmMember, AlarmType};
use serde::Deserialize;
use serde_json::{Value, json};

use super::overview::{OverviewReceiver, await_fresh, latest};
use crate::error::{Code, Error, Result};
use crate::store::Store;
use crate::wire::Id;

/// The timeout for compaction and defragmentation. Both scan the whole database.
const TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Debug, Deserialize)]
pub(crate) struct CompactRequest {
    revision: i64,
}

#[derive(Debug, Deserialize)]
pub(crate) struct MemberRequest {
    member: Id,
}

#[derive(Debug, Deserialize)]
pub(crate) struct DisarmRequest {
    members: Vec<Id>,
}

pub(crate) async fn compact(store: &Store, request: CompactRequest) -> Result<Value> {
    if request.revision < 1 {
        return Err(Code::Invalid.with_message("The revision must be at least 1."));
    }
    // The compaction is physical, so that a following defragmentation frees the space.
    match store.client.with_timeout(TIMEOUT).compact(request.revision, true).await {
        Ok(_) => Ok(json!({})),
        Err(error) if error.is(EtcdError::Compacted) => {
            Err(Code::Compacted
                .with_message("The history up to this revision is compacted already."))
        }
        Err(error) => Err(Error::from_admin_error(error)),
    }
}

pub(crate) async fn defragment(
    store: &Store,
    overviews: &OverviewReceiver,
    request: MemberRequest,
) -> Result<Value> {
    let overview = latest(overviews).await?;
    let member = overview.members.iter().find(|member| member.id == request.member);
    let member =
        member.ok_or_else(|| Code::NotFound.with_message("The cluster has no such member."))?;
    let Some(status) = &member.status else {
        return Err(Code::Unavailable.with_message(member.error.clone().unwrap_or_default()));
    };
    store
        .client
        .with_timeout(TIMEOUT)
        .defragment(&status.endpoint)
        .await
        .map_err(Error::from_admin_error)?;
    // The user chooses the next member by the sizes in the overview.
    await_fresh(overviews).await;
    Ok(json!({}))
}

/// Leaves the alarm `CORRUPT` alone: disarming it lets a corrupted member serve its data again.
pub(crate) async fn disarm(store: &Store, request: DisarmRequest) -> Result<Value> {
    for Id(member_id) in request.members {
        let alarm = AlarmMember { member_id, alarm: AlarmType::Nospace.into() };
        store.client.alarm_disarm(alarm).await.map_err(Error::from_admin_error)?;
    }
    Ok(json!({}))
}
