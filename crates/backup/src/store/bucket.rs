//! Reads the pages of a bucket's listing.
//!
//! `object_store` knows only version 2 of ListObjects, and takes a page without a continuation
//! token for the last. A server that has only version 1 sends no token, but sets `IsTruncated` and
//! expects the parameter `marker`. So [`Connector`] keeps each page's XML, and adds that parameter.

use std::collections::HashSet;
use std::sync::Arc;

use bytes::Bytes;
use object_store::aws::{AmazonS3, AwsAuthorizer, AwsCredential};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
    ReqwestConnector,
};
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::{ClientOptions, ListResult};
use serde::Deserialize;

#[derive(Debug)]
pub(crate) struct Bucket {
    /// It was built with [`Connector`].
    pub(crate) client: AmazonS3,
    pub(crate) region: String,
    /// Empty, or with a slash at its end.
    pub(crate) prefix: String,
    /// S3 Express lists only whole directories, and in no order.
    pub(crate) lists_ranges: bool,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum ListError {
    #[error(transparent)]
    Request(#[from] object_store::Error),
    #[error("the S3 server's listing is malformed: {0}")]
    Malformed(#[from] quick_xml::DeError),
    #[error("the S3 server has sent the error {0} instead of a listing")]
    Rejected(String),
    #[error(
        "the S3 server truncates the listing, and does not continue it. It must support the \
         continuation token or the marker of ListObjects"
    )]
    Truncated,
}

/// One listing, page by page.
pub(super) struct Pages<'a> {
    bucket: &'a Bucket,
    prefix: &'a str,
    /// The options of the next request.
    pub(super) options: PaginatedListOptions,
    previous: Option<Page>,
    /// Where the earlier pages have ended. A server that repeats one makes no progress.
    seen: HashSet<Position>,
}

#[derive(PartialEq, Eq, Hash)]
enum Position {
    Token(String),
    Marker(String),
    LastName(String),
}

/// The elements of a response that say whether and where the listing continues.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Page {
    is_truncated: String,
    next_continuation_token: String,
    next_marker: String,
    contents: Vec<Content>,
    common_prefixes: Vec<CommonPrefix>,
    /// Only an error has it.
    code: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Content {
    key: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct CommonPrefix {
    prefix: String,
}

impl Page {
    fn is_last(&self) -> bool {
        let is_truncated = match self.is_truncated.trim().to_ascii_lowercase().as_str() {
            "" => !self.next_marker.is_empty(),
            "false" | "0" => false,
            _ => true,
        };
        !is_truncated && self.next_continuation_token.is_empty()
    }

    /// The name after which the listing continues. A page that is not sorted has none.
    fn last_name(&self) -> Option<&String> {
        let keys = self.contents.iter().map(|content| &content.key);
        let prefixes = self.common_prefixes.iter().map(|common| &common.prefix);
        let is_sorted = keys.clone().is_sorted() && prefixes.clone().is_sorted();
        if is_sorted { keys.chain(prefixes).max() } else { None }
    }
}

impl<'a> Pages<'a> {
    pub(super) fn new(bucket: &'a Bucket, prefix: &'a str, options: PaginatedListOptions) -> Self {
        Self { bucket, prefix, options, previous: None, seen: HashSet::new() }
    }

    /// Returns the next page, or `None` after the last. Pages may overlap.
    pub(super) async fn next(&mut self) -> Result<Option<ListResult>, ListError> {
        let marker = match self.previous.take() {
            Some(previous) if previous.is_last() => return Ok(None),
            Some(previous) => self.continue_after(previous).await?,
            None => None,
        };
        self.options.extensions.insert(ListRequest { marker });
        let prefix = Some(self.prefix).filter(|prefix| !prefix.is_empty());
        let mut result =
            self.bucket.client.list_paginated(prefix, self.options.clone()).await?.result;
        let ListResponse(xml) = result.extensions.remove().expect("the connector keeps the XML");
        let page: Page = quick_xml::de::from_reader(&xml[..])?;
        if !page.code.is_empty() {
            return Err(ListError::Rejected(page.code));
        }
        self.previous = Some(page);
        Ok(Some(result))
    }

    /// Sets the options for the page after `page`. Without a token, the request has both
    /// `start-after` and `marker`, since the server may know either version.
    async fn continue_after(&mut self, page: Page) -> Result<Option<Marker>, ListError> {
        let last_name = page.last_name().cloned();
        if let Some(name) = &last_name {
            self.advance_to(Position::LastName(name.clone()))?;
        }
        if !page.next_continuation_token.is_empty() {
            self.advance_to(Position::Token(page.next_continuation_token.clone()))?;
            self.options.page_token = Some(page.next_continuation_token);
            self.options.offset = None;
            return Ok(None);
        }
        let next_marker = Some(page.next_marker).filter(|marker| !marker.is_empty());
        let name = next_marker.or(last_name.clone()).ok_or(ListError::Truncated)?;
        self.advance_to(Position::Marker(name.clone()))?;
        self.options.page_token = None;
        self.options.offset = last_name;
        let credential = self.bucket.client.credentials().get_credential().await?;
        Ok(Some(Marker { name, credential, region: self.bucket.region.clone() }))
    }

    fn advance_to(&mut self, position: Position) -> Result<(), ListError> {
        if self.seen.insert(position) { Ok(()) } else { Err(ListError::Truncated) }
    }
}

/// The extension that marks a request as one of [`Pages`].
#[derive(Clone)]
struct ListRequest {
    marker: Option<Marker>,
}

/// The extension with the body of the response to a [`ListRequest`].
#[derive(Clone)]
struct ListResponse(Bytes);

/// The parameter `marker`, and what is needed to sign a request again.
#[derive(Clone)]
struct Marker {
    name: String,
    credential: Arc<AwsCredential>,
    region: String,
}

impl Marker {
    fn add_to(
        &self,
        request: &mut HttpRequest,
    ) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        let name = String::from_iter(url::form_urlencoded::byte_serialize(self.name.as_bytes()));
        *request.uri_mut() = format!("{}&marker={name}", request.uri()).parse()?;
        if request.headers_mut().remove(http::header::AUTHORIZATION).is_some() {
            AwsAuthorizer::new(&self.credential, "s3", &self.region)
                .try_authorize(request, None)?;
        }
        Ok(())
    }
}

/// Makes `object_store`'s usual HTTP client, with support for [`Pages`].
#[derive(Debug)]
pub(crate) struct Connector;

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(Service(ReqwestConnector::default().connect(options)?)))
    }
}

#[derive(Debug)]
struct Service(HttpClient);

impl Service {
    /// Errors quote the body of a response. It is dropped if it repeats a proxy's credentials, as
    /// the error page of a proxy may.
    async fn execute(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let response = self.0.execute(request).await?;
        if response.status().as_u16() < 400 {
            return Ok(response);
        }
        let (parts, body) = response.into_parts();
        let mut body = body.bytes().await.unwrap_or_default();
        if String::from_utf8_lossy(&body).to_lowercase().contains("proxy-authorization") {
            body.clear();
        }
        Ok(HttpResponse::from_parts(parts, body.into()))
    }
}

#[async_trait::async_trait]
impl HttpService for Service {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let Some(ListRequest { marker }) = request.extensions_mut().remove() else {
            return self.execute(request).await;
        };
        if let Some(marker) = marker {
            let added = marker.add_to(&mut request);
            added.map_err(|error| HttpError::new_boxed(HttpErrorKind::Unknown, error))?;
        }
        let (mut parts, body) = self.execute(request).await?.into_parts();
        let xml = body.bytes().await?;
        parts.extensions.insert(ListResponse(xml.clone()));
        Ok(HttpResponse::from_parts(parts, xml.into()))
    }
}
