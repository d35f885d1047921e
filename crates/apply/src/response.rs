//! Converts outcomes into etcd's response messages.

use api::etcdserverpb as pb;
use api::etcdserverpb::ResponseHeader;
use api::response::{
    DeleteRangeResponseRef, PutResponseRef, RangeResponseRef, ResponseOpRef, TxnResponseRef,
};
use api::wire::Encode;
use prost::Message;

use crate::{DeleteOutcome, OpOutcome, Outcome, PutOutcome, TxnOutcome};

/// The response message of a put.
#[must_use]
pub fn put_response(outcome: &PutOutcome, header: ResponseHeader) -> PutResponseRef<'_> {
    PutResponseRef { header: Some(header), prev_kv: outcome.prev_kv.as_ref() }
}

/// The response message of a delete.
#[must_use]
pub fn delete_response(
    outcome: &DeleteOutcome,
    header: ResponseHeader,
) -> DeleteRangeResponseRef<'_> {
    let DeleteOutcome { deleted, prev_kvs, .. } = outcome;
    DeleteRangeResponseRef { header: Some(header), deleted: *deleted, prev_kvs }
}

/// The response message of a transaction.
#[must_use]
pub fn txn_response(outcome: &TxnOutcome, header: ResponseHeader) -> TxnResponseRef<'_> {
    TxnResponseRef {
        header: Some(header),
        succeeded: outcome.succeeded,
        responses: outcome.responses.iter().map(op_response).collect(),
    }
}

/// The size of a response at the point where etcd measures it for logging. `header` is the header
/// of the response. Responses about keys have only the revision in their header at that point; etcd
/// fills in the rest later.
#[must_use]
pub fn response_size(outcome: &Outcome, header: ResponseHeader) -> usize {
    let header_at = |revision: i64| ResponseHeader { revision, ..ResponseHeader::default() };
    let full_header = |revision: i64| Some(ResponseHeader { revision, ..header });
    match outcome {
        Outcome::Put(put) => put_response(put, header_at(put.revision)).encoded_len(),
        Outcome::DeleteRange(delete) => {
            delete_response(delete, header_at(delete.revision)).encoded_len()
        }
        Outcome::Txn(txn) => txn_response(txn, header_at(txn.revision)).encoded_len(),
        Outcome::Compact { revision } => {
            pb::CompactionResponse { header: Some(header_at(*revision)) }.encoded_len()
        }
        Outcome::LeaseGrant { revision, id, ttl } => {
            let error = String::new();
            let header = full_header(*revision);
            pb::LeaseGrantResponse { header, id: *id, ttl: *ttl, error }.encoded_len()
        }
        Outcome::Alarm { alarms, .. } => {
            let member = |alarm: &crate::Alarm| pb::AlarmMember {
                member_id: alarm.member_id,
                alarm: alarm.alarm,
            };
            let alarms = alarms.iter().map(member).collect();
            pb::AlarmResponse { header: None, alarms }.encoded_len()
        }
        Outcome::Auth { revision, auth_revision, answer: response } => {
            let header = full_header(*revision);
            match response.clone() {
                auth::Answer::Done => pb::AuthEnableResponse { header }.encoded_len(),
                auth::Answer::Authenticated { token, .. } => {
                    let token = token.as_str().to_owned();
                    pb::AuthenticateResponse { header, token }.encoded_len()
                }
                auth::Answer::Status { enabled } => {
                    let auth_revision = *auth_revision;
                    pb::AuthStatusResponse { header, enabled, auth_revision }.encoded_len()
                }
                auth::Answer::UserGet(roles) => {
                    pb::AuthUserGetResponse { header, roles }.encoded_len()
                }
                auth::Answer::UserList(users) => {
                    pb::AuthUserListResponse { header, users }.encoded_len()
                }
                auth::Answer::RoleGet(perm) => {
                    pb::AuthRoleGetResponse { header, perm }.encoded_len()
                }
                auth::Answer::RoleList(roles) => {
                    pb::AuthRoleListResponse { header, roles }.encoded_len()
                }
            }
        }
        Outcome::LeaseRevoke { revision } | Outcome::Done { revision } => {
            pb::LeaseRevokeResponse { header: full_header(*revision) }.encoded_len()
        }
    }
}

/// The response of one operation. Its header contains only the revision, and that of a nested
/// transaction is empty, as in etcd.
fn op_response(outcome: &OpOutcome) -> ResponseOpRef<'_> {
    let header_at = |revision: i64| ResponseHeader { revision, ..ResponseHeader::default() };
    match outcome {
        OpOutcome::Range(range) => ResponseOpRef::Range(RangeResponseRef {
            header: Some(header_at(range.revision)),
            kvs: &range.kvs,
            more: range.more,
            count: range.count,
        }),
        OpOutcome::Put(put) => ResponseOpRef::Put(put_response(put, header_at(put.revision))),
        OpOutcome::DeleteRange(delete) => {
            ResponseOpRef::DeleteRange(delete_response(delete, header_at(delete.revision)))
        }
        OpOutcome::Txn { succeeded, responses } => ResponseOpRef::Txn(TxnResponseRef {
            header: Some(ResponseHeader::default()),
            succeeded: *succeeded,
            responses: responses.iter().map(op_response).collect(),
        }),
    }
}
