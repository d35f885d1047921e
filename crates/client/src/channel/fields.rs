//! The header fields of requests.

use api::{Code, Status};
use grpc::Field;

use super::Failure;
use crate::secret::Secret;

/// The `user-agent` of this client.
pub(crate) const USER_AGENT: &str = concat!("quorate/", env!("CARGO_PKG_VERSION"));

/// The settings of an RPC. All but the size limit are sent as header fields.
#[derive(Clone, Debug, Default)]
pub(crate) struct Metadata {
    pub(crate) token: Option<Secret>,
    pub(crate) require_leader: bool,
    pub(crate) receive_bytes_max: Option<usize>,
}

/// The header fields of a request: those of every call, followed by the metadata.
pub(super) struct Fields<'a> {
    fields: [Field<'a>; 7],
    count: usize,
}

impl<'a> Fields<'a> {
    pub(super) fn new(metadata: &'a Metadata, accepts_outdated: bool) -> Result<Self, Failure> {
        const NONE: Field<'static> = Field::literal("", b"");
        let [content_type, te] = grpc::REQUIRED_FIELDS;
        let mut fields = [
            content_type,
            Field::indexed("user-agent", USER_AGENT.as_bytes()),
            te,
            Field::indexed("client-api-version", crate::API_VERSION.as_bytes()),
            NONE,
            NONE,
            NONE,
        ];
        let mut count = 4;
        let mut add = |field| {
            if let Some(slot) = fields.get_mut(count) {
                *slot = field;
            }
            count += 1;
        };
        if metadata.require_leader {
            add(Field::indexed("hasleader", b"true"));
        }
        if accepts_outdated {
            add(Field::indexed("accept-outdated", b"true"));
        }
        if let Some(token) = metadata.token.as_ref().map(Secret::reveal) {
            if !token.bytes().all(|byte| matches!(byte, b' '..=b'~')) {
                let text = "a token with characters that can't be sent";
                let status = Status::fixed(Code::Internal, text);
                return Err(Failure { status, is_unsent: false });
            }
            add(Field::indexed("token", token.as_bytes()));
        }
        Ok(Self { fields, count })
    }

    pub(super) fn list(&self) -> &[Field<'a>] {
        self.fields.get(..self.count).unwrap_or_default()
    }
}
