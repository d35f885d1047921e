//! The checks that keep other users of the machine and other web pages away from the cluster.

use std::io;

use aws_lc_rs::{constant_time, rand};
use data_encoding::HEXLOWER;
use hyper::HeaderMap;
use hyper::header::{AUTHORIZATION, HOST, ORIGIN};

use crate::error::{Code, Result};

const TOKEN_BYTES: usize = 16;

/// The port and the token that requests must name.
pub(crate) struct Guard {
    port: u16,
    token: String,
}

impl Guard {
    pub(crate) fn new(port: u16) -> io::Result<Self> {
        let mut token = [0; TOKEN_BYTES];
        rand::fill(&mut token).map_err(|_| io::Error::other("the system has no random numbers"))?;
        Ok(Self { port, token: HEXLOWER.encode(&token) })
    }

    /// The token is in the fragment, which browsers send neither to servers nor as a referrer.
    pub(crate) fn link(&self) -> String {
        format!("http://127.0.0.1:{}/#token={}", self.port, self.token)
    }

    /// Rejects a request from another site, and one for a foreign name that resolves to loopback
    /// (DNS rebinding).
    pub(super) fn check_origin(&self, headers: &HeaderMap) -> Result<()> {
        let host = headers.get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
        let (name, port) = host.split_once(':').unwrap_or((host, "80"));
        let is_local_host =
            matches!(name, "127.0.0.1" | "localhost") && port == self.port.to_string();
        let origin = format!("http://{host}");
        if is_local_host && headers.get_all(ORIGIN).iter().all(|value| *value == origin) {
            return Ok(());
        }
        Err(Code::Origin.with_message(format!(
            "This server answers only its own page, at http://127.0.0.1:{}. A tunnel must use the same port.",
            self.port
        )))
    }

    pub(super) fn check_token(&self, headers: &HeaderMap) -> Result<()> {
        let token =
            headers.get(AUTHORIZATION).and_then(|value| value.as_bytes().strip_prefix(b"Bearer "));
        constant_time::verify_slices_are_equal(token.unwrap_or_default(), self.token.as_bytes())
            .map_err(|_| {
                Code::Token.with_message(
                    "The token is missing or wrong. Open the link that etcdctl ui printed.",
                )
            })
    }
}
