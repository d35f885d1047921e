//! `Debug` output that leaves out the secrets in messages, because requests are written to logs and
//! to the errors of tests.

use std::fmt::{Debug, Formatter, Result};

use crate::authpb::User;
use crate::etcdserverpb::{
    AuthUserAddRequest, AuthUserChangePasswordRequest, AuthenticateRequest, AuthenticateResponse,
    InternalAuthenticateRequest,
};

/// Implements `Debug` so that it shows these fields of a message, and that there are others.
macro_rules! redacted_debug {
    ($($message:ident { $($field:ident),+ })+) => {
        $(impl Debug for $message {
            fn fmt(&self, f: &mut Formatter<'_>) -> Result {
                f.debug_struct(stringify!($message))
                    $(.field(stringify!($field), &self.$field))+
                    .finish_non_exhaustive()
            }
        })+
    };
}

redacted_debug! {
    AuthenticateRequest { name }
    AuthenticateResponse { header }
    AuthUserAddRequest { name, options }
    AuthUserChangePasswordRequest { name }
    InternalAuthenticateRequest { name }
    User { name, roles, options }
}

#[cfg(test)]
mod tests {
    use crate::authpb::User;
    use crate::etcdserverpb as pb;

    #[test]
    fn debug_output_redacts_secrets() {
        const SECRET: &str = "swordfish";
        let name = "ann".to_owned();
        let password = SECRET.to_owned();
        let hashed_password = SECRET.to_owned();
        let auth_request =
            pb::AuthenticateRequest { name: name.clone(), password: password.clone() };
        let add = pb::AuthUserAddRequest {
            name: name.clone(),
            password: password.clone(),
            hashed_password: hashed_password.clone(),
            options: None,
        };
        let change = pb::AuthUserChangePasswordRequest {
            name: name.clone(),
            password: password.clone(),
            hashed_password,
        };
        let internal = pb::InternalAuthenticateRequest {
            name: name.clone(),
            password: password.clone(),
            simple_token: SECRET.to_owned(),
        };
        let user =
            User { name: name.into(), password: password.into(), roles: Vec::new(), options: None };
        let response = pb::AuthenticateResponse { header: None, token: SECRET.to_owned() };
        let entry = pb::InternalRaftRequest {
            authenticate: Some(internal),
            auth_user_add: Some(add),
            auth_user_change_password: Some(change),
            ..pb::InternalRaftRequest::default()
        };
        let debug_output = format!("{entry:?} {auth_request:?} {user:?} {response:?}");
        assert!(!debug_output.contains(SECRET) && debug_output.contains("ann"), "{debug_output}");
        assert!(!debug_output.contains(&format!("{:?}", SECRET.as_bytes())), "{debug_output}");
    }
}
