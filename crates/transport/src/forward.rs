//! Requests to a peer that a proxy forwards one by one.

use std::io;

use http::header::{CONTENT_TYPE, PROXY_AUTHORIZATION};
use http::{HeaderMap, HeaderValue, Response};

use crate::headers::{self, CLUSTER_ID};
use crate::url::PeerUrl;

/// A proxy that forwards requests to one peer.
#[derive(Debug)]
pub(crate) struct Forward {
    proxy: String,
    peer: String,
    authorization: Option<HeaderValue>,
}

impl Forward {
    pub(crate) fn new(proxy: dial::proxy::Forward<'_>, peer: &PeerUrl) -> io::Result<Self> {
        let authorization = proxy.authorization().map(HeaderValue::try_from).transpose();
        let mut authorization = authorization.map_err(io::Error::other)?;
        if let Some(value) = &mut authorization {
            value.set_sensitive(true);
        }
        Ok(Self { proxy: proxy.address(), peer: peer.address().to_owned(), authorization })
    }

    /// Adds the proxy's credentials to a request, and returns its absolute target.
    pub(crate) fn prepare(&self, path: &str, headers: &mut HeaderMap) -> String {
        headers.extend(self.authorization.clone().map(|value| (PROXY_AUTHORIZATION, value)));
        format!("http://{}{path}", self.peer)
    }

    /// Fails if the response is an error of the proxy. From a peer, the status 403 means that this
    /// member was removed. A proxy's error page may also quote the password.
    pub(crate) fn check<B>(&self, response: &Response<B>) -> io::Result<()> {
        let status = response.status().as_u16();
        let is_page = headers::text(response.headers(), &CONTENT_TYPE).starts_with("text/html");
        let is_error = matches!(status, 403 | 407 | 502..=504) || (status >= 400 && is_page);
        if is_error && !response.headers().contains_key(CLUSTER_ID) {
            return Err(io::Error::other(format!("proxy {}: status {status}", self.proxy)));
        }
        Ok(())
    }
}
