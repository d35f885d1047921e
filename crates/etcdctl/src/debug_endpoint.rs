//! Requests a member's JSON endpoints under `/debug`, and explains each failure in one line that
//! says what to do.

use client::{Client, Error, HttpResponse};
use serde::de::DeserializeOwned;

use crate::exit::Exit;
use crate::log::authority;
use crate::printable::{escape, shorten};

/// The maximum width of an explanation, which may quote a server.
const EXPLANATION_COLUMNS_MAX: usize = 600;

/// An HTTP endpoint that upstream etcd does not have.
#[derive(Debug)]
pub(crate) struct DebugEndpoint {
    pub(crate) path: &'static str,
    /// The largest accepted body.
    pub(crate) bytes_max: usize,
    /// What the user can do if a member lacks the endpoint.
    pub(crate) alternative: &'static str,
}

impl DebugEndpoint {
    /// Sends the request, with POST if there is a `json_body`.
    ///
    /// # Errors
    /// A printable line, without the endpoint.
    pub(crate) async fn query<T: DeserializeOwned>(
        &self,
        client: &Client,
        endpoint: &str,
        json_body: Option<&str>,
    ) -> Result<T, String> {
        match client.http(endpoint, self.path, json_body).await {
            Err(error) if json_body.is_some() && error.may_have_taken_effect() => {
                let reason = explain(&error, endpoint);
                Err(one_line(&format!("{reason}; the change may have taken effect")))
            }
            result => self.interpret(result, endpoint),
        }
    }

    /// Reads the response. The errors are those of [`Self::query`].
    pub(crate) fn interpret<T: DeserializeOwned>(
        &self,
        result: Result<HttpResponse, Error>,
        endpoint: &str,
    ) -> Result<T, String> {
        let parsed = result
            .map_err(|error| explain(&error, endpoint))
            .and_then(|response| self.read(&response));
        parsed.map_err(|reason| one_line(&reason))
    }

    fn read<T: DeserializeOwned>(&self, response: &HttpResponse) -> Result<T, String> {
        let Self { path, bytes_max, alternative } = self;
        let text = || String::from_utf8_lossy(&response.body).trim().to_owned();
        let invalid = |reason: String| {
            format!("{path} is not valid ({reason}): use the etcdctl of this member's release")
        };
        Err(match response.status {
            200 if response.body.len() > *bytes_max => {
                invalid(format!("larger than {bytes_max} bytes"))
            }
            200 => {
                let body = serde_json::from_slice(&response.body);
                return body.map_err(|error| invalid(error.to_string()));
            }
            // Go's response to plaintext on a TLS port.
            400 if text().contains("HTTPS server") => {
                "speaks TLS: use https:// in its endpoint, and --cacert".to_owned()
            }
            400 => format!("refused: {}", text()),
            401 => "wants a login (401): give --user root, or root's --cert and --key".to_owned(),
            403 if text().contains("permission denied") => {
                format!("denies access (403: {}): log in as a user with the role root", text())
            }
            // The member's message says what to do.
            403 => format!("denies access (403): {}", text()),
            404 => format!(
                "has no {path} (404), like Go's etcd: {alternative}. Quorate has none with --enable-debug-pages=false, or on a port without the KV API"
            ),
            status => format!("answers {status} ({}): see the member's log", text()),
        })
    }
}

/// Explains why there is no client for a member.
pub(crate) fn without_client(exit: &Exit) -> String {
    let reason = exit.message.as_deref().unwrap_or_default();
    one_line(&format!(
        "cannot connect or log in ({reason}): check that the member runs, --user and the TLS flags; a port for HTTP alone takes no logins"
    ))
}

fn explain(error: &Error, endpoint: &str) -> String {
    match error {
        // The reason begins with the address and ends with advice.
        Error::Unreachable { reason } => {
            let address = format!("{}: ", authority(endpoint));
            format!("cannot be reached: {}", reason.strip_prefix(&address).unwrap_or(reason))
        }
        Error::DeadlineExceeded { .. } => {
            "does not answer in time: check that the member runs, or raise --command-timeout"
                .to_owned()
        }
        Error::Http(_) => format!(
            "{error}: check that this is a client port, and the TLS flags; with --listen-client-http-urls, use that port"
        ),
        Error::Etcd(_) => format!("the login failed ({error}): check --user"),
        error => error.to_string(),
    }
}

fn one_line(text: &str) -> String {
    shorten(&escape(text), EXPLANATION_COLUMNS_MAX)
}
