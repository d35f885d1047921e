//! Resolves a store's name to a directory or bucket, and rejects ambiguous names and settings.

use std::collections::BTreeMap;
use std::path::{Component, Path};
use std::time::Duration;

use datadir::DataDir;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, Checksum};
use object_store::local::LocalFileSystem;
use object_store::prefix::PrefixStore;
use object_store::{BackoffConfig, ClientConfigKey, ObjectStore, RetryConfig};
use platform::fs::{self, Stat as _};
use platform::{Disk, OsDisk};
use url::{Host, Url};

use super::StoreOptions;
use super::bucket::{Bucket, Connector};
use super::directory::Directory;
use super::list::Lister;
use crate::name::OWNER;
use crate::{TimelineId, host_lookup};

/// How many times a request to S3 is retried before the caller sees the error.
const RETRIES: usize = 3;
/// The pause before a retry. Cloudflare R2 and Google Cloud Storage refuse a second write of one
/// name within a second, so an earlier retry would be wasted.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The region that `object_store` uses if none is set.
const DEFAULT_REGION: &str = "us-east-1";
/// The schemes by which other tools name remote storage.
const SCHEMES: [&str; 16] = [
    "s3", "s3a", "s3n", "gs", "gcs", "az", "abs", "oss", "b2", "r2", "http", "https", "ftp",
    "sftp", "ssh", "file",
];
/// The variables in which other tools expect the endpoint.
const UNSUPPORTED_ENDPOINT_VARIABLES: [&str; 3] =
    ["AWS_S3_ENDPOINT", "AWS_S3_ENDPOINT_URL", "AWS_ENDPOINTS"];
/// The `object_store` settings that disable certificate verification or let another server
/// impersonate the store.
const WEAKEN_TLS: [ClientConfigKey; 2] =
    [ClientConfigKey::AllowInvalidCertificates, ClientConfigKey::ProxyCaCertificate];
/// The domain of Amazon's regions in China, which `object_store` does not know.
const AWS_CHINA_DOMAIN: &str = "amazonaws.com.cn";

type Result<T, E = Box<dyn std::error::Error>> = std::result::Result<T, E>;
/// The non-empty `AWS_*` environment variables.
type Variables = BTreeMap<String, String>;

/// The clients of an opened store.
#[derive(Debug)]
pub(crate) struct Clients {
    pub(crate) objects: Box<dyn ObjectStore>,
    /// Adds a checksum to each write. Buckets with Object Lock demand that, and some other servers
    /// reject it.
    pub(crate) with_checksums: Option<Box<dyn ObjectStore>>,
    pub(crate) lister: Lister,
}

pub(crate) fn open(location: &Path, options: &StoreOptions) -> Result<Clients> {
    let text = location.to_string_lossy();
    match text.split_once("://") {
        Some(("s3", path)) => open_bucket(path, options),
        Some(("file", path)) => open_directory(path.as_ref(), options),
        Some(_) => Err("name a directory, or s3://BUCKET/PREFIX".into()),
        None => {
            // A backup that was already written to such a directory stays readable.
            let is_probably_remote = if location.is_directory() {
                options.create && has_scheme(&text)
            } else {
                looks_remote(&text)
            };
            // A prefix component is a Windows drive or network share.
            let first = location.components().next();
            if is_probably_remote
                && !matches!(first, Some(Component::CurDir | Component::Prefix(_)))
            {
                return Err("this looks like a remote location, but would be a local directory. Write \
                            s3://BUCKET/PREFIX for a bucket. For a directory, begin the name with ./ or file://"
                    .into());
            }
            let is_new = options.create && !location.join(OWNER).is_regular_file();
            if let Some(variable) = endpoint_variable().filter(|_| is_new)
                && matches!(first, Some(Component::Normal(_)))
                && !text.starts_with('~')
            {
                return Err(format!(
                    "{variable} is set, so this may be a bucket or a directory. Write s3://BUCKET/PREFIX for a \
                     bucket. For a directory, begin the name with ./ or /"
                )
                .into());
            }
            open_directory(location, options)
        }
    }
}

/// The absolute path or the URL of a store, as log messages report it.
pub(crate) fn describe(location: &Path) -> String {
    let text = location.to_string_lossy();
    if text.starts_with("s3://") {
        return text.into_owned();
    }
    let path = text.strip_prefix("file://").map_or(location, Path::new);
    fs::absolute(path).unwrap_or_else(|_| path.to_owned()).display().to_string()
}

/// A variable that names an endpoint for S3, if one is set.
fn endpoint_variable() -> Option<&'static str> {
    let mut names = ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"]
        .into_iter()
        .chain(UNSUPPORTED_ENDPOINT_VARIABLES);
    names.find(|name| std::env::var_os(name).is_some_and(|value| !value.is_empty()))
}

/// Fails if the directory for a new store is used for something else.
fn check_store_dir(path: &Path) -> Result<()> {
    let is_store = |dir: &Path| {
        let mut entries = fs::read_dir(dir).into_iter().flatten().flatten();
        dir.join(OWNER).is_regular_file()
            && entries
                .any(|entry| TimelineId::parse(&entry.file_name().to_string_lossy()).is_some())
    };
    if is_store(path) {
        return Ok(());
    }
    let absolute = fs::absolute(path)?;
    let existing = absolute
        .ancestors()
        .find_map(|ancestor| fs::canonicalize(ancestor).ok())
        .unwrap_or_default();
    if let Some(outer) = existing.ancestors().find(|dir| is_store(dir)) {
        return Err(format!(
            "it is inside the store {outer:?}. Name that store, or a directory outside it"
        )
        .into());
    }
    let files = |dir: &Path| DataDir::new(OsDisk, dir, None);
    let is_in_member = |dir: &Path| {
        files(dir).snap_dir().is_directory() && existing.starts_with(files(dir).member_dir())
    };
    if files(path).snap_dir().is_directory() || existing.ancestors().any(is_in_member) {
        return Err("it belongs to the data directory of a member, and would be lost with it. Name another directory".into());
    }
    Ok(())
}

/// Whether a path holds a URL that has lost a character, also after a library has made the path
/// absolute.
fn has_scheme(path: &str) -> bool {
    let is_scheme = |token: &str| SCHEMES.contains(&token.trim().to_ascii_lowercase().as_str());
    let mut possible_schemes =
        path.split('/').filter_map(|part| Some(part.split_once([':', ';'])?.0));
    possible_schemes.any(is_scheme)
        || path.split_once("//").is_some_and(|(head, _)| is_scheme(head))
}

/// Also finds `REMOTE:PATH`, `HOST:PORT/BUCKET`, `//HOST/SHARE`, the host names of clouds, and a
/// variable that was not expanded.
fn looks_remote(path: &str) -> bool {
    let first = path.split('/').next().unwrap_or_default();
    let is_cloud = [".amazonaws.com", ".googleapis.com", ".windows.net"]
        .iter()
        .any(|domain| first.ends_with(domain));
    let has_remote = first.starts_with('$')
        || first.starts_with("s3.")
        || first.contains(':')
        || path.contains(":/");
    has_scheme(path) || is_cloud || has_remote || path.starts_with("//") || path.starts_with("\\\\")
}

fn open_directory(path: &Path, options: &StoreOptions) -> Result<Clients> {
    if options.s3_endpoint.is_some() || options.s3_role_credentials {
        return Err("it is a local directory, but flags for S3 are given. Write s3://BUCKET/PREFIX, or leave out \
                    --s3-endpoint and --s3-role-credentials"
            .into());
    }
    if path.to_string_lossy().starts_with('~') && (options.create || !path.is_directory()) {
        return Err("no shell has expanded the ~. Write the whole path, or begin with ./ for a directory of that name".into());
    }
    if options.create {
        check_store_dir(path)?;
    }
    if options.create && !path.is_present() {
        OsDisk.create_dir_all(path, 0o700)?;
        OsDisk.sync_dir_if_possible(&path.join(".."))?;
    }
    // This names the reason if the path is missing, unreadable or a file.
    fs::read_dir(path)?;
    let files =
        LocalFileSystem::new_with_prefix(path)?.with_fsync(true).with_automatic_cleanup(true);
    let lister = Lister::Directory(Directory::new(fs::canonicalize(path)?).into());
    Ok(Clients { objects: Box::new(files), with_checksums: None, lister })
}

fn open_bucket(path: &str, options: &StoreOptions) -> Result<Clients> {
    let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
    // In a URL, a bucket named `.` or `..` would vanish, and the prefix would take its place.
    if !bucket.starts_with(|c: char| c.is_ascii_alphanumeric())
        || !is_alphanumeric_or(bucket, "-._")
    {
        return Err("the name of a bucket consists of letters, digits, dots and hyphens. \
                    The server belongs into --s3-endpoint"
            .into());
    }
    let all_variables = std::env::vars_os()
        .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
    let variables: Variables = all_variables
        .filter(|(name, value)| name.starts_with("AWS_") && !value.is_empty())
        .collect();
    let mut builder = AmazonS3Builder::new().with_client_options(host_lookup::client_options());
    for (name, value) in &variables {
        if let Ok(key) = name.to_ascii_lowercase().parse() {
            if matches!(key, Key::Client(key) if WEAKEN_TLS.contains(&key)) {
                tracing::warn!(
                    "{name} is set, so another than the S3 server may get the requests and the data"
                );
            }
            builder = builder.with_config(key, value);
        }
    }
    let has_keys = check_credentials(&builder, options)?;
    if !has_keys {
        check_role(&variables)?;
    }
    if let Some(region) = chinese_region(&variables)
        && !variables.contains_key("AWS_ENDPOINT_URL_STS")
    {
        builder = builder
            .with_config(Key::StsEndpoint, format!("https://sts.{region}.{AWS_CHINA_DOMAIN}"));
    }
    let endpoint = endpoint(bucket, options.s3_endpoint.as_ref(), &variables)?;
    if endpoint.as_ref().is_none_or(|endpoint| endpoint.scheme() != "http") {
        tls::check_process_godebug().map_err(|error| error.to_string())?;
    }
    if let Some(endpoint) = endpoint {
        let is_http = endpoint.scheme() == "http";
        builder = builder
            .with_allow_http(is_http)
            .with_config(Key::S3Endpoint, endpoint.as_str().trim_end_matches('/'));
        if is_http && has_keys {
            // Nothing uses TLS then, and a container may have no root certificates.
            builder =
                builder.with_config(Key::Client(ClientConfigKey::NoSystemCertificates), "true");
        }
    }
    // The timeout in `Store::request` comes first.
    let timeout = format!("{}s", options.timeout.as_secs() + 1);
    let backoff = BackoffConfig {
        init_backoff: RETRY_DELAY,
        max_backoff: RETRY_DELAY,
        ..BackoffConfig::default()
    };
    let builder = builder
        .with_bucket_name(bucket)
        .with_http_connector(Connector)
        .with_disable_bulk_delete(true)
        .with_config(Key::Client(ClientConfigKey::Timeout), timeout)
        .with_retry(RetryConfig { backoff, max_retries: RETRIES, ..RetryConfig::default() });
    let prefix = object_store::path::Path::parse(prefix)?;
    let with_checksums = builder.clone().with_checksum_algorithm(Checksum::SHA256).build()?;
    let region = builder.get_config_value(&Key::Region).unwrap_or(DEFAULT_REGION.to_owned());
    let client = builder.build()?;
    Ok(Clients {
        objects: Box::new(PrefixStore::new(client.clone(), prefix.clone())),
        with_checksums: Some(Box::new(PrefixStore::new(with_checksums, prefix.clone()))),
        lister: Lister::Bucket(Bucket {
            client,
            region,
            prefix: if prefix.as_ref().is_empty() { String::new() } else { format!("{prefix}/") },
            lists_ranges: !is_enabled(&variables, "AWS_S3_EXPRESS") && !bucket.ends_with("--x-s3"),
        }),
    })
}

fn is_enabled(variables: &Variables, name: &str) -> bool {
    let value = variables.get(name).map(|value| value.to_ascii_lowercase());
    matches!(value.as_deref(), Some("1" | "true" | "on" | "yes" | "y"))
}

/// Returns whether there are access keys.
fn check_credentials(builder: &AmazonS3Builder, options: &StoreOptions) -> Result<bool> {
    let setting = |key| builder.get_config_value(&key);
    // Without keys, `object_store` would query the cloud's metadata service.
    let has_keys = setting(Key::AccessKeyId).and(setting(Key::SecretAccessKey)).is_some();
    if !has_keys && !options.s3_role_credentials {
        return Err("no credentials. Set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or pass \
                    --s3-role-credentials to use the role of this machine or pod"
            .into());
    }
    // These go into headers, and `object_store` panics if they are not valid header values.
    for key in [Key::AccessKeyId, Key::Token, Key::Region] {
        if setting(key).is_some_and(|value| !value.bytes().all(|byte| byte.is_ascii_graphic())) {
            let variable = key.as_ref().to_uppercase();
            return Err(
                format!("{variable} has a space, a line break or a special character").into()
            );
        }
    }
    Ok(has_keys)
}

/// Rejects an incomplete IAM role configuration. `object_store` would silently fall back to the
/// instance role.
fn check_role(variables: &Variables) -> Result<()> {
    for (name, needed) in [
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"),
        ("AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"),
        ("AWS_ROLE_ARN", "AWS_WEB_IDENTITY_TOKEN_FILE"),
    ] {
        if variables.contains_key(name) && !variables.contains_key(needed) {
            return Err(format!("{name} counts only beside {needed}. Set that, too, or unset {name} to use the role of the instance").into());
        }
    }
    Ok(())
}

fn chinese_region(variables: &Variables) -> Option<&String> {
    let region = variables.get("AWS_REGION").or(variables.get("AWS_DEFAULT_REGION"));
    region.filter(|region| region.starts_with("cn-") && is_alphanumeric_or(region, "-"))
}

/// The URL with which every request names `bucket`; `None` for Amazon S3.
fn endpoint(bucket: &str, flag: Option<&String>, variables: &Variables) -> Result<Option<Url>> {
    let china_endpoint =
        chinese_region(variables).map(|region| format!("https://s3.{region}.{AWS_CHINA_DOMAIN}"));
    let Some(text) = chosen_endpoint(flag, variables)?.or(china_endpoint.as_ref()) else {
        return Ok(None);
    };
    // Error messages include the URL, and a request cannot carry both a password and a signature.
    if text.contains('@') {
        return Err("the endpoint has a user or a password. Leave that out, and set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY".into());
    }
    let mut url = parse_endpoint(text)
        .ok_or_else(|| format!("the endpoint {text:?} is not a URL like https://HOST:PORT"))?;
    if is_enabled(variables, "AWS_S3_EXPRESS") {
        return Err(
            "AWS_S3_EXPRESS contacts Amazon, but another endpoint is given. Unset one of them"
                .into(),
        );
    }
    let path = url.path().trim_matches('/');
    let is_virtual = is_enabled(variables, "AWS_VIRTUAL_HOSTED_STYLE_REQUEST");
    // Some services are mounted at `/s3` or at a longer path. Others treat the first path segment
    // as the bucket.
    if !path.is_empty() && (is_virtual || (path != "s3" && !path.contains('/'))) {
        return Err(format!(
            "the server would take the path of the endpoint {text:?} for a bucket or prefix. Leave it out"
        )
        .into());
    }
    if is_virtual {
        // With this style, `object_store` does not add the bucket to an endpoint.
        let Some(Host::Domain(host)) = url.host().map(|host| host.to_owned()) else {
            return Err("AWS_VIRTUAL_HOSTED_STYLE_REQUEST puts the bucket into the host name, but the endpoint is an \
                        IP address. Unset the variable, or use a host name"
                .into());
        };
        if !host.starts_with(&format!("{}.", bucket.to_ascii_lowercase())) {
            url.set_host(Some(&format!("{bucket}.{host}")))?;
        }
    }
    Ok(Some(url))
}

fn chosen_endpoint<'a>(
    flag: Option<&'a String>,
    variables: &'a Variables,
) -> Result<Option<&'a String>> {
    if let Some(endpoint) = flag.or(variables.get("AWS_ENDPOINT_URL_S3")) {
        return Ok(Some(endpoint));
    }
    match (variables.get("AWS_ENDPOINT_URL"), variables.get("AWS_ENDPOINT")) {
        (Some(first), Some(second)) if first != second => {
            return Err(
                "AWS_ENDPOINT_URL and AWS_ENDPOINT differ. Unset one, or pass --s3-endpoint".into(),
            );
        }
        (Some(endpoint), _) | (_, Some(endpoint)) => return Ok(Some(endpoint)),
        (None, None) => {}
    }
    if let Some(name) =
        UNSUPPORTED_ENDPOINT_VARIABLES.iter().find(|name| variables.contains_key(**name))
    {
        return Err(format!(
            "{name} is not read, so the requests would go to Amazon. Set AWS_ENDPOINT_URL, or unset {name}"
        )
        .into());
    }
    // The region becomes a part of Amazon's host name.
    for name in ["AWS_REGION", "AWS_DEFAULT_REGION"] {
        if variables.get(name).is_some_and(|region| !is_alphanumeric_or(region, "-")) {
            return Err(format!("{name} is not a region such as us-east-1").into());
        }
    }
    Ok(None)
}

/// `object_store` uses two parsers, and panics if either fails. It appends the bucket, also to a
/// query or fragment.
fn parse_endpoint(text: &str) -> Option<Url> {
    text.parse::<http::Uri>().ok()?;
    let url = Url::parse(text).ok()?;
    let is_valid = matches!(url.scheme(), "http" | "https") && !text.contains(['?', '#']);
    if is_valid { Some(url) } else { None }
}

fn is_alphanumeric_or(text: &str, punctuation: &str) -> bool {
    text.chars().all(|c| c.is_ascii_alphanumeric() || punctuation.contains(c))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn misspelled_remote_locations_are_not_directories() {
        let remote = r"s3:/b/x s3:b/x S3:/b s3//b s3;//b /srv/s3:/b /srv/s3:b minio:b me@host:x host:9000/b https:/h/b
                       arn:aws:s3:::b b.s3.amazonaws.com/x //host/share \\host\share s3:\\b /srv/minio:/b $(STORE) s3.test/b";
        remote.split_whitespace().for_each(|path| assert!(looks_remote(path), "{path}"));
        for path in ["store", "s3", "s3/x", "/mnt/s3/x", "/backups/12:00", "a//b", "example.com"] {
            assert!(!looks_remote(path), "{path}");
        }
    }

    #[test]
    fn half_of_the_settings_for_a_role_are_rejected() {
        let check = |names: &[&str]| {
            check_role(&names.iter().map(|name| (format!("AWS_{name}"), "a".to_owned())).collect())
        };
        assert!(check(&[]).is_ok() && check(&["ROLE_ARN", "WEB_IDENTITY_TOKEN_FILE"]).is_ok());
        assert!(
            check(&["CONTAINER_CREDENTIALS_FULL_URI", "CONTAINER_AUTHORIZATION_TOKEN"]).is_err()
        );
        assert!(check(&["ROLE_ARN"]).is_err() && check(&["WEB_IDENTITY_TOKEN_FILE"]).is_err());
    }

    #[test]
    fn requests_name_the_bucket_or_the_settings_are_rejected() {
        let hosted = "VIRTUAL_HOSTED_STYLE_REQUEST=True";
        for (settings, expected) in [
            (hosted.to_owned(), "Amazon S3"),
            (format!("{hosted} ENDPOINT_URL=https://s.test:1"), "https://one.s.test:1/"),
            (format!("{hosted} ENDPOINT=https://one.s.test"), "https://one.s.test/"),
            (format!("{hosted} ENDPOINT_URL_S3=http://127.0.0.1"), "IP address"),
            (format!("{hosted} ENDPOINT_URL=http://s.test/a/b"), "path of the endpoint"),
            ("ENDPOINT_URL=http://s.test/two/".to_owned(), "path of the endpoint"),
            ("ENDPOINT_URL=http://s.test/api/s3".to_owned(), "http://s.test/api/s3"),
            ("ENDPOINT_URL=http://s.test?a".to_owned(), "not a URL"),
            ("ENDPOINT_URL=http://a.test ENDPOINT=http://b.test".to_owned(), "differ"),
            ("ENDPOINT_URL=http://s.test S3_EXPRESS=1".to_owned(), "contacts Amazon"),
            ("S3_ENDPOINT=http://s.test".to_owned(), "is not read"),
            ("ENDPOINT_URL=http://a:b@s.test".to_owned(), "has a user or a password"),
            ("REGION=cn-north-1".to_owned(), "https://s3.cn-north-1.amazonaws.com.cn/"),
            ("REGION=s.test/two".to_owned(), "not a region"),
        ] {
            let pairs = settings.split(' ').filter_map(|pair| pair.split_once('='));
            let variables =
                pairs.map(|(name, value)| (format!("AWS_{name}"), value.to_owned())).collect();
            let result = match endpoint("one", None, &variables) {
                Ok(url) => url.map_or("Amazon S3".to_owned(), String::from),
                Err(error) => error.to_string(),
            };
            assert!(result.contains(expected), "{settings}: {result}");
        }
    }
}
