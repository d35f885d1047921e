//! `grpc.reflection.v1.ServerReflection`. The messages of `v1alpha` are the same byte for byte.

use api::reflection::{self, FILES};
use api::reflectionpb as pb;
use api::{Code, Status};
use pb::server_reflection_request::MessageRequest;
use pb::server_reflection_response::MessageResponse;

use super::{Next, Result, decode, write_response};
use crate::reactor_state::ReactorState;

/// The state of a stream of requests.
#[derive(Debug, Default)]
pub(crate) struct Reflection {
    /// Which of the [`FILES`] the client has.
    sent_files: [bool; FILES.len()],
}

impl Reflection {
    /// Writes the response to a request into the reactor's frame.
    pub(crate) fn request(&mut self, reactor: &mut ReactorState, message: &[u8]) -> Result<Next> {
        let request: pb::ServerReflectionRequest = decode(message)?;
        let response = match &request.message_request {
            Some(MessageRequest::FileByFilename(name)) => self.file(reflection::file(name)),
            Some(MessageRequest::FileContainingSymbol(name)) => {
                self.file(reflection::file_of_symbol(name))
            }
            Some(MessageRequest::FileContainingExtension(extension)) => {
                let number = u32::try_from(extension.extension_number).ok();
                self.file(number.and_then(|number| {
                    reflection::file_of_extension(&extension.containing_type, number)
                }))
            }
            Some(MessageRequest::AllExtensionNumbersOfType(name)) => extensions(name),
            Some(MessageRequest::ListServices(_)) => services(),
            None => {
                return Err(Status::fixed(Code::InvalidArgument, "invalid MessageRequest: <nil>"));
            }
        };
        let response = pb::ServerReflectionResponse {
            valid_host: request.host.clone(),
            original_request: Some(request),
            message_response: Some(response),
        };
        write_response(reactor, &response)
    }

    /// Returns a file, and those of its imports that the client does not have yet.
    fn file(&mut self, index: Option<usize>) -> MessageResponse {
        let Some(index) = index else { return not_found() };
        let mut stack = vec![index];
        let mut descriptors = Vec::new();
        while let Some(index) = stack.pop() {
            let (Some(file), Some(sent)) = (FILES.get(index), self.sent_files.get_mut(index))
            else {
                continue;
            };
            if std::mem::replace(sent, true) && !descriptors.is_empty() {
                continue;
            }
            descriptors.push(file.descriptor.into());
            stack.extend(file.imports);
        }
        MessageResponse::FileDescriptorResponse(pb::FileDescriptorResponse {
            file_descriptor_proto: descriptors,
        })
    }
}

fn not_found() -> MessageResponse {
    MessageResponse::ErrorResponse(pb::ErrorResponse {
        error_code: Code::NotFound as i32,
        error_message: "not found".to_owned(),
    })
}

fn extensions(name: &str) -> MessageResponse {
    if reflection::file_of_symbol(name).is_none() {
        return not_found();
    }
    MessageResponse::AllExtensionNumbersResponse(pb::ExtensionNumberResponse {
        base_type_name: name.to_owned(),
        extension_number: reflection::extensions(name).map(u32::cast_signed).collect(),
    })
}

fn services() -> MessageResponse {
    let names = api::service::SERVICES.iter().map(|service| service.name.to_owned());
    let mut names: Vec<String> = names.collect();
    names.sort_unstable();
    let service = names.into_iter().map(|name| pb::ServiceResponse { name }).collect();
    MessageResponse::ListServicesResponse(pb::ListServiceResponse { service })
}
