//! Generates `reflection_table.rs`: the files that the services need, and the file that defines
//! each name.

use protox::prost_reflect::{DescriptorPool, FileDescriptor};
use std::collections::BTreeMap;
use std::fmt::{self, Write as _};

/// The contents of `reflection_table.rs`.
pub(crate) fn generate(pool: &DescriptorPool) -> Result<String, fmt::Error> {
    let mut files = Vec::new();
    for service in pool.services() {
        collect(service.parent_file(), &mut files);
    }
    let index = |file: &FileDescriptor| files.iter().position(|candidate| candidate == file);
    let mut symbols = BTreeMap::new();
    let mut add = |name: &str, file: &FileDescriptor| {
        if let Some(index) = index(file) {
            symbols.insert(name.to_owned(), index);
        }
    };
    for service in pool.services() {
        add(service.full_name(), &service.parent_file());
        for method in service.methods() {
            add(method.full_name(), &service.parent_file());
        }
    }
    for message in pool.all_messages() {
        let file = message.parent_file();
        add(message.full_name(), &file);
        message.fields().for_each(|field| add(field.full_name(), &file));
        message.oneofs().for_each(|oneof| add(oneof.full_name(), &file));
    }
    for enumeration in pool.all_enums() {
        let file = enumeration.parent_file();
        add(enumeration.full_name(), &file);
        enumeration.values().for_each(|value| add(value.full_name(), &file));
    }
    let mut extensions = BTreeMap::new();
    for extension in pool.all_extensions() {
        add(extension.full_name(), &extension.parent_file());
        if let Some(index) = index(&extension.parent_file()) {
            let message = extension.containing_message().full_name().to_owned();
            extensions.insert((message, extension.number()), index);
        }
    }
    write(&files, &symbols, &extensions)
}

/// Adds a file, after the files that it imports.
fn collect(file: FileDescriptor, into: &mut Vec<FileDescriptor>) {
    if into.contains(&file) {
        return;
    }
    for import in file.dependencies() {
        collect(import, into);
    }
    into.push(file);
}

fn write(
    files: &[FileDescriptor],
    symbols: &BTreeMap<String, usize>,
    extensions: &BTreeMap<(String, u32), usize>,
) -> Result<String, fmt::Error> {
    let mut out = String::new();
    writeln!(
        out,
        "/// The `.proto` files that define the services, and all files that those import. Each file comes after its imports."
    )?;
    writeln!(out, "pub static FILES: [File; {}] = [", files.len())?;
    for file in files {
        let imports = file.dependencies();
        let imports: Vec<usize> = imports
            .filter_map(|import| files.iter().position(|candidate| *candidate == import))
            .collect();
        let descriptor = file.encode_to_vec();
        writeln!(
            out,
            "    File {{ name: {:?}, imports: &{imports:?}, descriptor: b\"{}\" }},",
            file.name(),
            descriptor.escape_ascii()
        )?;
    }
    writeln!(out, "];\n")?;
    writeln!(
        out,
        "/// The full names of all services, methods, messages, fields, enums, values and extensions, sorted, each with the index in [`FILES`] of the file that defines it."
    )?;
    writeln!(
        out,
        "static SYMBOLS: &[(&str, usize)] = &{:?};\n",
        symbols.iter().collect::<Vec<_>>()
    )?;
    writeln!(
        out,
        "/// All extensions, sorted by the message that they extend and their number, each with the index in [`FILES`] of the file that defines it."
    )?;
    let extensions: Vec<_> =
        extensions.iter().map(|((message, number), index)| (message, number, index)).collect();
    writeln!(out, "static EXTENSIONS: &[(&str, u32, usize)] = &{extensions:?};")?;
    Ok(out)
}
