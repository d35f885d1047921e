//! The protobuf format: serialized messages, for programs.

use api::etcdserverpb as pb;
use prost::Message;

use crate::command_output::{CommandOutput, WatchOutput};

/// Why upstream etcdctl cannot print a response as protobuf.
#[derive(Debug)]
pub(super) enum Unsupported {
    /// The command does not have this format.
    Format,
    /// The response cannot be marshalled, with this error message.
    Message(String),
}

/// Serializes the response.
pub(super) fn print(output: &CommandOutput<'_>) -> Result<Vec<u8>, Unsupported> {
    let message: &dyn Encode = match *output {
        CommandOutput::Put(message) => message,
        CommandOutput::Get(message) => message,
        CommandOutput::Delete(message) => message,
        CommandOutput::Txn(message) => message,
        CommandOutput::Watch(response) => return Ok(watch(response).encode_to_vec()),
        CommandOutput::MemberAdd(message) => message,
        CommandOutput::MemberRemove(_, message) => message,
        CommandOutput::MemberUpdate(_, message) => message,
        CommandOutput::MemberPromote(_, message) => message,
        CommandOutput::MemberList(message) => message,
        CommandOutput::MoveLeader { response: message, .. } => message,
        CommandOutput::Downgrade(_, message) => message,
        CommandOutput::Alarm(message) => message,
        CommandOutput::RoleGet(_, message) => message,
        CommandOutput::RoleList(message) => message,
        CommandOutput::UserGet(_, message) => message,
        CommandOutput::UserList(message) => message,
        CommandOutput::AuthStatus(message) => message,
        // All messages that have only a header are encoded in the same way.
        CommandOutput::Done(_, header) => {
            return Ok(pb::AuthRoleAddResponse { header }.encode_to_vec());
        }
        // In etcd's client library, these types are not messages, but have the methods of the
        // embedded header, and therefore serialize to its bytes.
        CommandOutput::Grant(output) => return Ok(header(output.header.as_ref())),
        CommandOutput::KeepAlive(output) => return Ok(header(output.header.as_ref())),
        CommandOutput::TimeToLive { response: output, .. } => {
            return Ok(header(output.header.as_ref()));
        }
        CommandOutput::Leases(output) => return Ok(header(output.header.as_ref())),
        CommandOutput::Revoke(_, output) => return Err(Unsupported::Message(unsupported(output))),
        CommandOutput::Health(_) | CommandOutput::Status(_) | CommandOutput::HashKv(_) => {
            return Err(Unsupported::Format);
        }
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

fn watch(watch: &WatchOutput) -> pb::WatchResponse {
    pb::WatchResponse {
        header: Some(watch.header),
        events: watch.events.clone(),
        compact_revision: watch.compact_revision,
        canceled: watch.canceled,
        created: watch.created,
        ..pb::WatchResponse::default()
    }
}

fn header(header: Option<&pb::ResponseHeader>) -> Vec<u8> {
    header.copied().unwrap_or_default().encode_to_vec()
}

/// The error for the response to a lease revocation. It is a message, but upstream etcdctl does not
/// support it, and prints the response in Go's notation. The pointer in that text differs on each
/// run.
fn unsupported(response: &pb::LeaseRevokeResponse) -> String {
    let header = response.header.unwrap_or_default();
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
