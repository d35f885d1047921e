//! Reads and writes the objects of a backup, in a directory or in an S3 bucket.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::time::Duration;

use futures_util::TryStreamExt;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{ClientConfigKey, ObjectStore, ObjectStoreExt, RetryConfig};
use prost::Message;

use crate::{Error, Result, format};

/// The largest object, which is protobuf's limit. Only a revision that deletes millions of keys comes near it.
const OBJECT_BYTES_MAX: u64 = 2 << 30;
/// How often a request to S3 is repeated before the caller sees the error.
const RETRIES: usize = 3;

/// How a store is opened.
#[derive(Clone, Debug)]
pub struct StoreOptions {
    /// Whether a missing directory is created.
    pub create: bool,
    /// How long one request may take.
    pub timeout: Duration,
    /// The URL of an S3-compatible server. It overrides `AWS_ENDPOINT_URL`.
    pub s3_endpoint: Option<String>,
    /// Whether the cloud's metadata and token services may be asked for credentials.
    pub s3_role_credentials: bool,
}

/// The place where the backups of one cluster are kept. Each write is atomic and durable.
#[derive(Debug)]
pub struct Store {
    objects: Box<dyn ObjectStore>,
    timeout: Duration,
}

impl Store {
    /// Opens a directory, or `s3://BUCKET/PREFIX` with the settings in the variables `AWS_*`.
    pub fn open(location: &std::path::Path, options: &StoreOptions) -> Result<Self> {
        let objects = match location.to_str().and_then(|text| text.split_once("://")) {
            None => open_directory(location, options),
            Some(("file", path)) => open_directory(path.as_ref(), options),
            Some(("s3", path)) => open_bucket(path, options),
            Some(_) => Err("name a directory, or s3://BUCKET/PREFIX".into()),
        };
        let objects = objects.map_err(|error| {
            Error::Refused(format!("cannot open the store {location:?}: {error}"))
        })?;
        Ok(Self { objects, timeout: options.timeout })
    }

    pub(crate) async fn put(&self, name: &str, message: &impl Message) -> Result {
        if message.encoded_len() as u64 > OBJECT_BYTES_MAX / 2 {
            return Err(Error::Discontinuity("a revision is too large for a segment".to_owned()));
        }
        let object = format::encode(name, message).into();
        self.request("write", name, self.objects.put(&name.into(), object)).await.map(drop)
    }

    pub(crate) async fn get<M: Message + Default>(&self, name: &str) -> Result<M> {
        let path = name.into();
        let response = self.request("read", name, if_found(self.objects.get(&path))).await?;
        let response = response.ok_or_else(|| Error::Missing(name.to_owned()))?;
        if response.meta.size > OBJECT_BYTES_MAX {
            return Err(Error::Damaged(name.to_owned(), "it is too large"));
        }
        format::decode(name, &self.request("read", name, response.bytes()).await?)
    }

    pub(crate) async fn delete(&self, name: &str) -> Result {
        self.request("delete", name, if_found(self.objects.delete(&name.into()))).await.map(drop)
    }

    pub(crate) async fn folders(&self) -> Result<Vec<String>> {
        let list = self.request("list", "the timelines", self.objects.list_with_delimiter(None));
        Ok(list.await?.common_prefixes.into_iter().map(String::from).collect())
    }

    /// The names and sizes of the objects in a folder.
    pub(crate) async fn list(&self, folder: &str) -> Result<Vec<(String, u64)>> {
        let (mut objects, mut found) = (self.objects.list(Some(&folder.into())), Vec::new());
        let prefix = format!("{folder}/");
        while let Some(object) = self.request("list", folder, objects.try_next()).await? {
            let name = object.location.as_ref().strip_prefix(&prefix);
            found.extend(name.map(|name| (name.to_owned(), object.size)));
        }
        Ok(found)
    }

    async fn request<T>(
        &self,
        verb: &str,
        name: &str,
        request: impl Future<Output = object_store::Result<T>>,
    ) -> Result<T> {
        let reason = match tokio::time::timeout(self.timeout, request).await {
            Ok(Ok(response)) => return Ok(response),
            Ok(Err(error)) => describe(&error),
            Err(_) => format!("no answer within {}", gotext::std_duration(self.timeout)),
        };
        Err(Error::Store { action: format!("{verb} {name}"), reason })
    }
}

async fn if_found<T>(
    request: impl Future<Output = object_store::Result<T>>,
) -> object_store::Result<Option<T>> {
    match request.await {
        Err(object_store::Error::NotFound { .. }) => Ok(None),
        result => result.map(Some),
    }
}

/// Describes an error on one line, with the root cause, which the HTTP client's own text leaves out.
fn describe(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let cause = std::iter::successors(error.source(), |error| error.source()).last();
    if let Some(cause) = cause.map(ToString::to_string).filter(|cause| !text.contains(cause)) {
        text = format!("{text}: {cause}");
    }
    text.replace(char::is_control, " ")
}

type Opened = Result<Box<dyn ObjectStore>, Box<dyn std::error::Error>>;

fn open_directory(path: &std::path::Path, options: &StoreOptions) -> Opened {
    if options.create && !path.exists() {
        DirBuilder::new().recursive(true).mode(0o700).create(path)?;
        std::fs::File::open(path.join(".."))?.sync_all()?;
    }
    // This names the reason if the path is missing, unreadable or a file.
    path.read_dir()?;
    Ok(Box::new(
        LocalFileSystem::new_with_prefix(path)?.with_fsync(true).with_automatic_cleanup(true),
    ))
}

fn open_bucket(path: &str, options: &StoreOptions) -> Opened {
    let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
    if bucket.is_empty() || !bucket.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c))
    {
        return Err("the name of a bucket consists of letters, digits, dots and hyphens".into());
    }
    let mut builder = AmazonS3Builder::from_env();
    let setting = |key| builder.get_config_value(&key).filter(|value| !value.is_empty());
    // Without keys, `object_store` would ask the metadata service of the cloud.
    let has_keys = setting(Key::AccessKeyId).and(setting(Key::SecretAccessKey)).is_some();
    if !has_keys && !options.s3_role_credentials {
        return Err("no credentials. Set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or pass \
                    --s3-role-credentials to use the role of this machine or pod"
            .into());
    }
    // These go into headers, and `object_store` panics if they don't fit there.
    for key in [Key::AccessKeyId, Key::Token, Key::Region] {
        if setting(key).is_some_and(|value| !value.bytes().all(|byte| byte.is_ascii_graphic())) {
            let variable = key.as_ref().to_uppercase();
            return Err(
                format!("{variable} has a space, a line break or a special character").into()
            );
        }
    }
    let endpoint =
        options.s3_endpoint.clone().or(setting(Key::S3Endpoint)).or(setting(Key::Endpoint));
    if let Some(endpoint) = endpoint {
        let is_plain = is_plain_http(&endpoint).ok_or_else(|| {
            format!("the endpoint {endpoint:?} is not a URL like https://HOST:PORT")
        })?;
        builder = builder.with_allow_http(is_plain).with_config(Key::S3Endpoint, endpoint);
        if is_plain && has_keys {
            // Nothing uses TLS then, and a container may have no root certificates.
            builder =
                builder.with_config(Key::Client(ClientConfigKey::NoSystemCertificates), "true");
        }
    }
    // The timeout in `Store::request` comes first.
    let timeout = format!("{}s", options.timeout.as_secs() + 1);
    let builder = builder
        .with_bucket_name(bucket)
        .with_disable_bulk_delete(true)
        .with_config(Key::Client(ClientConfigKey::Timeout), timeout)
        .with_retry(RetryConfig { max_retries: RETRIES, ..RetryConfig::default() });
    Ok(Box::new(PrefixStore::new(builder.build()?, Path::parse(prefix)?)))
}

/// Returns `None` for an endpoint that is malformed. `object_store` uses two parsers, and panics if either fails.
fn is_plain_http(endpoint: &str) -> Option<bool> {
    endpoint.parse::<http::Uri>().ok()?;
    match url::Url::parse(endpoint).ok()?.scheme() {
        "http" => Some(true),
        "https" => Some(false),
        _ => None,
    }
}
