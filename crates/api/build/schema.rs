//! Generates `schema_table.rs`: the paths and messages of the JSON gateway, and the message type of
//! Raft log entries, which is needed for logging them.

use protox::prost_reflect::{
    Cardinality, DescriptorPool, DynamicMessage, EnumDescriptor, FieldDescriptor, Kind,
    MessageDescriptor,
};
use std::collections::BTreeMap;
use std::fmt::{self, Write as _};

/// The option of a method that contains its HTTP paths.
const HTTP_OPTION: &str = "google.api.http";

/// The message that is the data of a Raft log entry.
const ENTRY_MESSAGE: &str = "etcdserverpb.InternalRaftRequest";

/// The routes, and all messages and enums that they need.
#[derive(Default)]
struct Schema {
    routes: Vec<String>,
    messages: BTreeMap<String, MessageDescriptor>,
    enums: BTreeMap<String, EnumDescriptor>,
}

/// The contents of `schema_table.rs`.
pub(crate) fn generate(
    pool: &DescriptorPool,
    variant_name: impl Fn(&str, &str) -> String,
) -> Result<String, fmt::Error> {
    let http_option = pool.get_extension_by_name(HTTP_OPTION).expect("the option is compiled");
    let mut schema = Schema::default();
    for service in pool.services() {
        for method in service.methods() {
            let options = method.options();
            if !options.has_extension(&http_option) {
                continue;
            }
            let rpc = variant_name(service.name(), method.name());
            let input = method.input();
            let output = method.output();
            let rule = options.get_extension(&http_option);
            for path in paths(rule.as_message().expect("a rule")) {
                schema.routes.push(format!(
                    "    Route {{ path: {path:?}, rpc: Rpc::{rpc}, input: &{}, output: &{} }},",
                    constant_name(input.full_name()),
                    constant_name(output.full_name())
                ));
            }
            schema.collect(input);
            schema.collect(output);
        }
    }
    schema.collect(pool.get_message_by_name(ENTRY_MESSAGE).expect("the message is compiled"));
    schema.write()
}

/// All paths of a rule.
fn paths(rule: &DynamicMessage) -> Vec<String> {
    let text = |name: &str| {
        let value = rule.get_field_by_name(name).expect("a field of the rule");
        value.as_str().expect("a string").to_owned()
    };
    assert_eq!(text("body"), "*", "the body is the whole request");
    let mut paths = vec![text("post")];
    let bindings = rule.get_field_by_name("additional_bindings").expect("a field of the rule");
    for rule in bindings.as_list().expect("a list") {
        paths.extend(self::paths(rule.as_message().expect("a rule")));
    }
    paths
}

impl Schema {
    /// Adds a message, and all messages and enums inside it.
    fn collect(&mut self, message: MessageDescriptor) {
        if self.messages.insert(message.full_name().to_owned(), message.clone()).is_some() {
            return;
        }
        for field in message.fields() {
            match field.kind() {
                Kind::Message(inner) => self.collect(inner),
                Kind::Enum(values) => {
                    self.enums.insert(values.full_name().to_owned(), values);
                }
                _ => {}
            }
        }
    }

    fn write(&self) -> Result<String, fmt::Error> {
        let mut out = String::new();
        let count = self.routes.len();
        writeln!(out, "/// The paths of the JSON gateway, in the order of the services.")?;
        writeln!(out, "pub static ROUTES: [Route; {count}] = [\n{}\n];\n", self.routes.join("\n"))?;
        for (name, message) in &self.messages {
            writeln!(out, "static {}: Message = Message {{", constant_name(name))?;
            writeln!(out, "    name: {name:?},\n    fields: &[")?;
            // The fields are in the order of their declaration, as in the JSON that is written.
            for declared in &message.descriptor_proto().field {
                let number = u32::try_from(declared.number()).expect("positive");
                write_field(&mut out, &message.get_field(number).expect("declared"))?;
            }
            writeln!(out, "    ],\n}};\n")?;
        }
        for (name, values) in &self.enums {
            writeln!(out, "static {}: Enum = Enum {{ values: &[", constant_name(name))?;
            for value in values.values() {
                writeln!(out, "    ({:?}, {}),", value.name(), value.number())?;
            }
            writeln!(out, "] }};\n")?;
        }
        Ok(out)
    }
}

fn write_field(out: &mut String, field: &FieldDescriptor) -> fmt::Result {
    assert!(!field.is_map(), "no message of the gateway has a map");
    let kind = match field.kind() {
        Kind::Bool => "Bool".to_owned(),
        Kind::Int32 => "Int32".to_owned(),
        Kind::Int64 => "Int64".to_owned(),
        Kind::Uint32 => "Uint32".to_owned(),
        Kind::Uint64 => "Uint64".to_owned(),
        Kind::String => "String".to_owned(),
        Kind::Bytes => "Bytes".to_owned(),
        Kind::Enum(values) => format!("Enum(&{})", constant_name(values.full_name())),
        Kind::Message(message) => format!("Message(&{})", constant_name(message.full_name())),
        other => panic!("{} is {other:?}", field.full_name()),
    };
    let oneof = field.containing_oneof().map(|oneof| oneof.full_name().to_owned());
    writeln!(
        out,
        "        Field {{ number: {}, name: {:?}, json_name: {:?}, kind: Kind::{kind}, \
         is_list: {}, oneof: {oneof:?} }},",
        field.number(),
        field.name(),
        field.json_name(),
        field.cardinality() == Cardinality::Repeated,
    )
}

/// Returns the name of a message's constant: `ETCDSERVERPB_PUTREQUEST` for
/// `etcdserverpb.PutRequest`.
fn constant_name(full_name: &str) -> String {
    full_name.replace('.', "_").to_uppercase()
}
