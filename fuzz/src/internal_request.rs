//! Decodes the data of a Raft log entry.

pub fn run(data: &[u8]) {
    let _ = api::internal::InternalRequestRef::decode(data);
}
