//! Formats the records of etcd's buckets.

use api::authpb::{Permission, Role, User};
use api::key_value::KeyValueRef;
use api::leasepb::Lease;
use gotext::quote;
use mvcc::Rev;
use prost::Message as _;

use crate::command::list;
use crate::prototext;

pub(super) fn quoted(key: &[u8], value: &[u8]) -> String {
    format!("key={}, value={}", quote(key), quote(value))
}

/// Formats a record by the type that its bucket holds. Text and malformed records are quoted.
pub(super) fn decoded(bucket: &[u8], key: &[u8], value: &[u8]) -> String {
    let with_key = |value: String| format!("key={}, value={value}", quote(key));
    let text = match (bucket, key) {
        (b"key", _) => key_value(key, value),
        (b"lease", _) => lease(key, value),
        (b"authRoles", _) => role(value),
        (b"authUsers", _) => user(value),
        (b"auth", b"authRevision") | (b"meta", b"consistent_index" | b"term") => {
            value.first_chunk().map(|bytes| with_key(u64::from_be_bytes(*bytes).to_string()))
        }
        (b"auth", _) => Some(with_key(list(value.iter().map(u8::to_string)))),
        (b"meta", b"scheduledCompactRev" | b"finishedCompactRev") => {
            Rev::from_key(value).map(|(rev, _)| with_key(format!("{{{} {}}}", rev.main, rev.sub)))
        }
        _ => None,
    };
    text.unwrap_or_else(|| quoted(key, value))
}

fn key_value(key: &[u8], value: &[u8]) -> Option<String> {
    let (Rev { main, sub }, is_tombstone) = Rev::from_key(key)?;
    let KeyValueRef { key, value, create_revision, mod_revision, version, .. } =
        KeyValueRef::decode(value).ok()?;
    let key = quote(key);
    let value = quote(value);
    Some(format!(
        "rev={{Revision:{{Main:{main} Sub:{sub}}} tombstone:{is_tombstone}}}, \
         value=[key {key} | val {value} | created {create_revision} | mod {mod_revision} | ver {version}]"
    ))
}

fn lease(key: &[u8], value: &[u8]) -> Option<String> {
    let id = match i64::from_be_bytes(key.try_into().ok()?) {
        id @ ..0 => format!("-{:015x}", id.unsigned_abs()),
        id => format!("{id:016x}"),
    };
    let Lease { ttl, remaining_ttl, .. } = Lease::decode(value).ok()?;
    Some(format!("lease ID={id}, TTL={ttl}s, remaining TTL={remaining_ttl}s"))
}

fn role(value: &[u8]) -> Option<String> {
    let role = Role::decode(value).ok()?;
    let permissions = list(role.key_permission.iter().map(permission));
    Some(format!("role={}, keyPermission={permissions}", quote(&role.name)))
}

fn permission(permission: &Permission) -> String {
    let mut fields = Vec::new();
    if permission.perm_type != 0 {
        fields.push(format!("permType:{}", permission.perm_type().as_str_name()));
    }
    for (name, bytes) in [("key", &permission.key), ("range_end", &permission.range_end)] {
        if !bytes.is_empty() {
            fields.push(format!("{name}:{}", prototext::quote(bytes)));
        }
    }
    fields.join(" ")
}

fn user(value: &[u8]) -> Option<String> {
    let user = User::decode(value).ok()?;
    let roles = list(user.roles.iter().map(|role| quote(role)));
    let options = match user.options {
        Some(options) if options.no_password => "no_password:true",
        Some(_) => "",
        None => "<nil>",
    };
    Some(format!("user={}, roles={roles}, option={options}", quote(&user.name)))
}
