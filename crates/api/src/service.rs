//! The services and methods of this server, generated from the `.proto` files, and their lookup.

include!(concat!(env!("OUT_DIR"), "/service_table.rs"));

/// Whether the client, the server or both send a stream of messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// One request, one response.
    Unary,
    /// One request, many responses.
    ServerStream,
    /// Many requests, one response.
    ClientStream,
    /// Many requests, many responses.
    Bidi,
}

/// A gRPC service.
#[derive(Debug)]
pub struct Service {
    /// The full name, `etcdserverpb.KV`.
    pub name: &'static str,
    /// The methods in the order of their definition.
    pub methods: &'static [Method],
}

/// A method of a service.
#[derive(Debug)]
pub struct Method {
    /// The method as an enum, to match on.
    pub rpc: Rpc,
    /// The full name of its service, `etcdserverpb.KV`.
    pub service: &'static str,
    /// The name alone, `Put`.
    pub name: &'static str,
    /// The `:path` of its requests, `/etcdserverpb.KV/Put`.
    pub path: &'static str,
    /// Whether requests, responses or both are streams.
    pub kind: Kind,
    /// The full name of the request message, `etcdserverpb.PutRequest`.
    pub input: &'static str,
    /// The full name of the response message, `etcdserverpb.PutResponse`.
    pub output: &'static str,
}

impl Rpc {
    /// The row of the table that describes this method.
    #[must_use]
    pub fn method(self) -> &'static Method {
        &METHODS[self as usize]
    }
}

/// Why there is no method with a path; the parts of the path are those that the status text shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unknown<'a> {
    /// Not of the form `/service/method`.
    Malformed {
        /// The whole path.
        path: &'a [u8],
    },
    /// No such service here.
    Service {
        /// The name up to the last slash.
        service: &'a [u8],
    },
    /// The service is known, but it has no such method.
    Method {
        /// The full name of the service.
        service: &'static str,
        /// The name after the last slash.
        method: &'a [u8],
    },
}

/// Finds the method for the `:path` of a request, without allocating memory.
///
/// # Errors
///
/// [`Unknown`] says which part of the path is not known, by the rules of grpc-go: a leading slash
/// is required, and the last slash separates the service from the method.
pub fn lookup(path: &[u8]) -> Result<Rpc, Unknown<'_>> {
    find(path).ok_or_else(|| unknown(path))
}

fn unknown(path: &[u8]) -> Unknown<'_> {
    let Some((b'/', name)) = path.split_first() else {
        return Unknown::Malformed { path };
    };
    let Some(slash) = name.iter().rposition(|byte| *byte == b'/') else {
        return Unknown::Malformed { path };
    };
    let (service, method) = name.split_at(slash);
    match SERVICES.iter().find(|candidate| candidate.name.as_bytes() == service) {
        Some(candidate) => Unknown::Method {
            service: candidate.name,
            method: method.strip_prefix(b"/").unwrap_or(method),
        },
        None => Unknown::Service { service },
    }
}

#[cfg(test)]
mod tests;
