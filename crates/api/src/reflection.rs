//! The data of the reflection service: the files that define the server's services, as
//! described by protobuf.

include!(concat!(env!("OUT_DIR"), "/reflection_table.rs"));

/// A `.proto` file.
#[derive(Debug)]
pub struct File {
    /// The name under which others import it.
    pub name: &'static str,
    /// The files that it imports, as positions in [`FILES`].
    pub imports: &'static [usize],
    /// A serialized `google.protobuf.FileDescriptorProto`.
    pub descriptor: &'static [u8],
}

/// Returns the position in [`FILES`] of the file with this name.
#[must_use]
pub fn file(name: &str) -> Option<usize> {
    FILES.iter().position(|file| file.name == name)
}

/// Returns the position in [`FILES`] of the file that defines a service, method, message, field,
/// enum, value or extension with this full name.
#[must_use]
pub fn file_of_symbol(name: &str) -> Option<usize> {
    let index = SYMBOLS.binary_search_by_key(&name, |(symbol, _)| symbol).ok()?;
    SYMBOLS.get(index).map(|(_, file)| *file)
}

/// Returns the position in [`FILES`] of the file that defines the extension of a message
/// with this number.
#[must_use]
pub fn file_of_extension(message: &str, number: u32) -> Option<usize> {
    let extension =
        EXTENSIONS.iter().find(|(extendee, field, _)| *extendee == message && *field == number);
    extension.map(|(_, _, file)| *file)
}

/// The numbers of all extensions of a message, in order.
pub fn extensions(message: &str) -> impl Iterator<Item = u32> {
    EXTENSIONS
        .iter()
        .filter(move |(extendee, _, _)| *extendee == message)
        .map(|(_, number, _)| *number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_come_after_their_imports() {
        assert!(
            FILES
                .iter()
                .enumerate()
                .all(|(file_index, file)| file.imports.iter().all(|i| *i < file_index))
        );
        assert!(SYMBOLS.is_sorted_by_key(|(name, _)| *name));
    }

    #[test]
    fn symbols_resolve_to_their_files() {
        let name = |file_index: Option<usize>| file_index.map(|file_index| FILES[file_index].name);
        for symbol in [
            "etcdserverpb.KV",
            "etcdserverpb.KV.Put",
            "etcdserverpb.PutRequest",
            "etcdserverpb.PutRequest.key",
            "etcdserverpb.WatchRequest.request_union",
        ] {
            assert_eq!(name(file_of_symbol(symbol)), Some("rpc.proto"), "{symbol}");
        }
        assert_eq!(name(file_of_symbol("mvccpb.KeyValue")), Some("kv.proto"));
        // The full name of a value does not contain the name of its enum.
        assert_eq!(name(file_of_symbol("mvccpb.Event.PUT")), Some("kv.proto"));
        assert_eq!(file_of_symbol("mvccpb.Event.EventType.PUT"), None);
        assert_eq!(file_of_symbol("etcdserverpb.KV.Nope"), None);
        // Messages that only occur in the Raft log are not included.
        assert_eq!(file_of_symbol("etcdserverpb.InternalRaftRequest"), None);
        let options = "google.protobuf.MethodOptions";
        let numbers: Vec<u32> = extensions(options).collect();
        assert_eq!(numbers, [72_295_728]);
        assert_eq!(
            name(file_of_extension(options, 72_295_728)),
            Some("google/api/annotations.proto")
        );
    }
}
