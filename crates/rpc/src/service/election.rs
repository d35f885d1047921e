//! `v3electionpb.Election`: the client that has created the oldest key under a name is the leader.
//! The key's value is what other clients see.

use api::etcdserverpb as pb;
use api::mvccpb::KeyValue;
use api::mvccpb::event::EventType;
use api::range::prefix_end;
use api::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
    ProclaimResponse, ResignRequest, ResignResponse,
};
use api::{Code, Error, Status};
use bytes::Bytes;

use super::concurrency::{self, Client, FirstKeyValue, NO_REVISION, Win};
use super::spawn::{self, ResponseSender};
use super::{Next, Result, decode_for_voter};
use crate::call::CallInfo;
use crate::reactor_state::ReactorState;

/// `Campaign`: returns when the client has become the leader.
pub(crate) fn campaign(
    reactor: &mut ReactorState,
    call: &CallInfo,
    request: &[u8],
) -> Result<Next> {
    let request: CampaignRequest = decode_for_voter(reactor, request)?;
    Ok(spawn::unary(reactor, call, |internal_client, cancelled| async move {
        let CampaignRequest { name, lease, value } = request;
        let won =
            concurrency::contend(Client::new(internal_client), cancelled, &name, lease, value);
        let Win { key, lease, create_revision, first_header, .. } =
            won.await?.ok_or(Status::fixed(Code::Unknown, "election: session is expired"))?;
        let leader = LeaderKey { name, key, rev: create_revision, lease };
        Ok(CampaignResponse { header: Some(first_header), leader: Some(leader) })
    }))
}

/// `Proclaim`: changes the value of the leader's key.
pub(crate) fn proclaim(
    reactor: &mut ReactorState,
    call: &CallInfo,
    request: &[u8],
) -> Result<Next> {
    let request: ProclaimRequest = decode_for_voter(reactor, request)?;
    Ok(spawn::unary(reactor, call, |internal_client, _| async move {
        let client = Client::new(internal_client);
        let leader = request.leader.ok_or(Error::MissingLeaderKey)?;
        let header = proclaim_value(&client, leader, request.value).await?;
        Ok(ProclaimResponse { header: Some(header) })
    }))
}

/// `Leader`: returns the oldest key.
pub(crate) fn leader(reactor: &mut ReactorState, call: &CallInfo, request: &[u8]) -> Result<Next> {
    let request: LeaderRequest = decode_for_voter(reactor, request)?;
    Ok(spawn::unary(reactor, call, |internal_client, _| async move {
        let prefix = concurrency::prefix_of(&request.name);
        let oldest = Client::new(internal_client).winner(&prefix).await?;
        match oldest.kv {
            Some(kv) => Ok(LeaderResponse { header: Some(oldest.header), kv: Some(kv) }),
            None => Err(Error::ElectionNoLeader.into()),
        }
    }))
}

/// `Observe`: sends each leader, and each value that it proclaims.
pub(crate) fn observe(reactor: &mut ReactorState, call: &CallInfo, request: &[u8]) -> Result<Next> {
    let request: LeaderRequest = decode_for_voter(reactor, request)?;
    Ok(spawn::stream(reactor, call, |internal_client, messages| async move {
        let prefix = concurrency::prefix_of(&request.name);
        let client = Client::new(internal_client);
        // If the first read fails, the stream ends as if it had succeeded, as in etcd.
        let Ok(oldest) = client.winner(&prefix).await else { return };
        // DIFF(etcd): etcd hides later errors, too.
        if let Err(status) = observe_leaders(&client, &prefix, oldest, &messages).await {
            messages.fail(status).await;
        }
    }))
}

/// `Resign`: deletes the leader's key.
pub(crate) fn resign(reactor: &mut ReactorState, call: &CallInfo, request: &[u8]) -> Result<Next> {
    let request: ResignRequest = decode_for_voter(reactor, request)?;
    Ok(spawn::unary(reactor, call, |internal_client, cancelled| async move {
        let client = Client::new(internal_client);
        let leader = request.leader.ok_or(Error::MissingLeaderKey)?;
        let header = client.release(cancelled, &leader.key, Some(leader.rev)).await?;
        Ok(ResignResponse { header: Some(header) })
    }))
}

/// Changes the value of a leader's key, unless the key was deleted or created again, or does not
/// lead.
// DIFF(etcd): etcd also accepts a candidate that waits, creates the key for the revision 0, and
// moves it to a new lease without keep-alives if the request names none.
async fn proclaim_value(
    client: &Client,
    leader: LeaderKey,
    value: Bytes,
) -> Result<pb::ResponseHeader> {
    let LeaderKey { key, rev, lease, .. } = leader;
    let create_revision = if rev == 0 { NO_REVISION } else { rev };
    if let Some(slash) = key.iter().rposition(|byte| *byte == b'/')
        && client.has_predecessor(&key.slice(..=slash), create_revision).await?
    {
        return Err(Error::ElectionNotLeader.into());
    }
    let compare = vec![concurrency::created_at(&key, create_revision)];
    let put = pb::PutRequest { key, value, lease, ignore_lease: lease == 0, ..Default::default() };
    let response = client.txn(&concurrency::put_if(compare, put)).await?;
    if !response.succeeded {
        return Err(Error::ElectionNotLeader.into());
    }
    Ok(response.header.unwrap_or_default())
}

/// Sends each leader and its values until the client is gone. `oldest` is the oldest key with the
/// prefix.
async fn observe_leaders(
    client: &Client,
    prefix: &Bytes,
    mut oldest: FirstKeyValue,
    messages: &ResponseSender,
) -> Result<()> {
    loop {
        let (header, kv) = match oldest {
            FirstKeyValue { header, kv: Some(kv) } => (header, kv),
            FirstKeyValue { header, kv: None } => {
                wait_for_first_put(client, prefix, header.revision).await?
            }
        };
        let key = kv.key.clone();
        let next_revision = header.revision + 1;
        if !send(messages, header, kv).await {
            return Ok(());
        }
        let mut watch = client.watch(key, Bytes::new(), next_revision).await;
        'leadership: loop {
            let response = watch.next().await?;
            let header = response.header.unwrap_or_default();
            for event in response.events {
                if event.r#type() == EventType::Delete {
                    break 'leadership;
                }
                if !send(messages, header, event.kv.unwrap_or_default()).await {
                    return Ok(());
                }
            }
        }
        drop(watch);
        oldest = client.winner(prefix).await?;
    }
}

/// Waits until there is a first key under a name.
async fn wait_for_first_put(
    client: &Client,
    prefix: &Bytes,
    revision: i64,
) -> Result<(pb::ResponseHeader, KeyValue)> {
    let mut watch = client.watch(prefix.clone(), prefix_end(prefix), revision).await;
    loop {
        let response = watch.next().await?;
        let puts = response.events.into_iter().filter(|event| event.r#type() == EventType::Put);
        let mut kvs = puts.filter_map(|event| event.kv);
        if let Some(kv) = kvs.find(|kv| concurrency::is_contender(prefix, &kv.key)) {
            let header = response.header.unwrap_or_default();
            return Ok((pb::ResponseHeader { revision: kv.mod_revision, ..header }, kv));
        }
    }
}

async fn send(messages: &ResponseSender, header: pb::ResponseHeader, kv: KeyValue) -> bool {
    messages.send(&LeaderResponse { header: Some(header), kv: Some(kv) }).await
}
