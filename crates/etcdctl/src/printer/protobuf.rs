//! The protobuf format: serialized messages, for programs.

use api::etcdserverpb as pb;
use prost::Message;

use crate::answer::{Answer, Watched};

/// Serializes the response. The error has the reason, if upstream etcdctl prints one.
pub(super) fn print(answer: &Answer<'_>) -> Result<Vec<u8>, Option<String>> {
    let message: &dyn Encode = match *answer {
        Answer::Put(message) => message,
        Answer::Get(message) => message,
        Answer::Delete(message) => message,
        Answer::Txn(message) => message,
        Answer::Watch(watched) => return Ok(watch(watched).encode_to_vec()),
        Answer::MemberAdd(message) => message,
        Answer::MemberRemove(_, message) => message,
        Answer::MemberUpdate(_, message) => message,
        Answer::MemberPromote(_, message) => message,
        Answer::MemberList(message) => message,
        Answer::MoveLeader(_, _, message) => message,
        Answer::Downgrade(_, message) => message,
        Answer::Alarm(message) => message,
        Answer::RoleGet(_, message) => message,
        Answer::RoleList(message) => message,
        Answer::UserGet(_, message) => message,
        Answer::UserList(message) => message,
        Answer::AuthStatus(message) => message,
        // All messages that have only a header are encoded in the same way.
        Answer::Done(_, header) => return Ok(pb::AuthRoleAddResponse { header }.encode_to_vec()),
        // In etcd's client library, these types are not messages, but have the methods of the embedded header, and
        // therefore serialize to its bytes.
        Answer::Grant(answer) => return Ok(header(answer.header.as_ref())),
        Answer::KeepAlive(answer) => return Ok(header(answer.header.as_ref())),
        Answer::TimeToLive(answer, _) => return Ok(header(answer.header.as_ref())),
        Answer::Leases(answer) => return Ok(header(answer.header.as_ref())),
        Answer::Revoke(_, answer) => return Err(Some(unsupported(answer))),
        Answer::Health(_) | Answer::Status(_) | Answer::HashKv(_) => return Err(None),
    };
    Ok(message.encode())
}

/// A protobuf message of any type.
trait Encode {
    fn encode(&self) -> Vec<u8>;
}

impl<M: Message> Encode for M {
    fn encode(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
}

fn watch(watched: &Watched) -> pb::WatchResponse {
    pb::WatchResponse {
        header: Some(watched.header),
        events: watched.events.clone(),
        compact_revision: watched.compact_revision,
        canceled: watched.canceled,
        created: watched.created,
        ..pb::WatchResponse::default()
    }
}

fn header(header: Option<&pb::ResponseHeader>) -> Vec<u8> {
    header.copied().unwrap_or_default().encode_to_vec()
}

/// The error for the response to a lease revocation. It is a message, but upstream etcdctl does not
/// support it, and prints the response in Go's notation. The pointer in that text differs on each
/// run.
fn unsupported(answer: &pb::LeaseRevokeResponse) -> String {
    let header = answer.header.unwrap_or_default();
    let fields = [
        ("cluster_id", header.cluster_id),
        ("member_id", header.member_id),
        ("revision", header.revision.cast_unsigned()),
        ("raft_term", header.raft_term),
    ];
    let fields = fields.iter().filter(|(_, value)| *value != 0);
    let fields: Vec<String> = fields.map(|(name, value)| format!("{name}:{value}")).collect();
    let value = format!("&{{{{{{}} [] [] 0xc000000000}} {} [] 0}}", fields.join(" "));
    format!("marshal unsupported for type *clientv3.LeaseRevokeResponse ({value})")
}
