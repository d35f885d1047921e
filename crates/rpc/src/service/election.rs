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

use super::concurrency::{self, Client, FirstKeyValue};
use super::spawn::{self, ResponseSender};
use super::{Next, Result, decode_for_voter};
use crate::call::CallInfo;
use crate::reactor_state::ReactorState;
use crate::task::Cancelled;

/// `Campaign`: returns when the client has become the leader.
pub(crate) fn campaign(
    reactor: &mut ReactorState,
    call: &CallInfo,
    request: &[u8],
) -> Result<Next> {
    let request: CampaignRequest = decode_for_voter(reactor, request)?;
    Ok(spawn::unary(reactor, call, |internal_client, cancelled| {
        run_campaign(Client::new(internal_client), cancelled, request)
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
        let leader = leader_key(&client, request.leader).await?;
        let header = proclaim_value(&client, &leader, request.value).await?;
        Ok(ProclaimResponse { header: Some(header) })
    }))
}

/// `Leader`: returns the oldest key.
pub(crate) fn leader(reactor: &mut ReactorState, call: &CallInfo, request: &[u8]) -> Result<Next> {
    let request: LeaderRequest = decode_for_voter(reactor, request)?;
    Ok(spawn::unary(reactor, call, |internal_client, _| async move {
        let prefix = concurrency::prefix_of(&request.name);
        let oldest =
            Client::new(internal_client).range(&concurrency::first_created(&prefix)).await?;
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
        let Ok(oldest) = client.range(&concurrency::first_created(&prefix)).await else { return };
        // DIFF(etcd): etcd hides later errors, too.
        if let Err(status) = observe_leaders(&client, &prefix, oldest, &messages).await {
            messages.fail(status).await;
        }
    }))
}

/// `Resign`: deletes the leader's key.
pub(crate) fn resign(reactor: &mut ReactorState, call: &CallInfo, request: &[u8]) -> Result<Next> {
    let request: ResignRequest = decode_for_voter(reactor, request)?;
    Ok(spawn::unary(reactor, call, |internal_client, _| async move {
        let client = Client::new(internal_client);
        let leader = leader_key(&client, request.leader).await?;
        let header = delete_leader_key(&client, &leader.key, leader.rev).await?;
        Ok(ResignResponse { header: Some(header) })
    }))
}

/// The key that a leader names in its request, with the lease of its session.
async fn leader_key(client: &Client, leader: Option<LeaderKey>) -> Result<LeaderKey> {
    let mut leader = leader.ok_or(Error::MissingLeaderKey)?;
    leader.lease = client.session(leader.lease).await?;
    Ok(leader)
}

async fn run_campaign(
    client: Client,
    mut cancelled: Cancelled,
    request: CampaignRequest,
) -> Result<CampaignResponse> {
    let lease = client.session(request.lease).await?;
    let prefix = concurrency::prefix_of(&request.name);
    let key = concurrency::key_of(&prefix, lease);
    let response = client
        .txn(&pb::TxnRequest {
            compare: vec![concurrency::created_at(&key, 0)],
            success: vec![concurrency::put_op(&key, request.value.clone(), lease)],
            failure: vec![concurrency::range_op(concurrency::get(&key))],
        })
        .await?;
    let header = response.header.unwrap_or_default();
    let mut leader = LeaderKey { name: request.name, key, rev: header.revision, lease };
    if !response.succeeded {
        // This lease has campaigned before, and may already be the leader.
        let kv = concurrency::first_key_value(&response, 0).cloned().unwrap_or_default();
        leader.rev = kv.create_revision;
        if kv.value != request.value
            && let Err(status) = proclaim_value(&client, &leader, request.value).await
        {
            let _ = delete_leader_key(&client, &leader.key, leader.rev).await;
            return Err(status);
        }
    }
    let status = tokio::select! {
        result = client.wait_for_predecessors(&prefix, &leader.key, leader.rev) => match result {
            Ok(Some(_)) => return Ok(CampaignResponse { header: Some(header), leader: Some(leader) }),
            Ok(None) => return Err(Status::fixed(Code::Unknown, "election: session is expired")),
            // An earlier call has created the key, and its client may rely on being the leader.
            Err(status) if !response.succeeded => return Err(status),
            // DIFF(etcd): etcd leaves the key, which then leads although its client was told
            // otherwise.
            Err(status) => status,
        },
        () = cancelled.wait() => Error::ContextCanceled.into(),
    };
    let _ = delete_leader_key(&client.for_cleanup(), &leader.key, leader.rev).await;
    Err(status)
}

/// Changes the value of a leader's key, unless the key was deleted or created again.
async fn proclaim_value(
    client: &Client,
    leader: &LeaderKey,
    value: Bytes,
) -> Result<pb::ResponseHeader> {
    // A missing key compares as created at revision 0, and none as created before that.
    // DIFF(etcd): etcd creates the key for a caller that names no revision, who may then lead.
    let revision = if leader.rev == 0 { -1 } else { leader.rev };
    let response = client
        .txn(&pb::TxnRequest {
            compare: vec![concurrency::created_at(&leader.key, revision)],
            success: vec![concurrency::put_op(&leader.key, value, leader.lease)],
            failure: Vec::new(),
        })
        .await?;
    if !response.succeeded {
        return Err(Error::ElectionNotLeader.into());
    }
    Ok(response.header.unwrap_or_default())
}

/// Deletes a leader's key, unless the key was deleted or created again.
async fn delete_leader_key(
    client: &Client,
    key: &Bytes,
    revision: i64,
) -> Result<pb::ResponseHeader> {
    let response = client
        .txn(&pb::TxnRequest {
            compare: vec![concurrency::created_at(key, revision)],
            success: vec![concurrency::delete_op(key)],
            failure: Vec::new(),
        })
        .await?;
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
        oldest = client.range(&concurrency::first_created(prefix)).await?;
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
        let put = response.events.into_iter().find(|event| event.r#type() == EventType::Put);
        if let Some(kv) = put.and_then(|event| event.kv) {
            let header = response.header.unwrap_or_default();
            return Ok((pb::ResponseHeader { revision: kv.mod_revision, ..header }, kv));
        }
    }
}

async fn send(messages: &ResponseSender, header: pb::ResponseHeader, kv: KeyValue) -> bool {
    messages.send(&LeaderResponse { header: Some(header), kv: Some(kv) }).await
}
