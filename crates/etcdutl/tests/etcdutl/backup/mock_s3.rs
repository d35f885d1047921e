//! An S3 server on the loopback address, with one bucket and with faults.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::thread;
use std::time::{Duration, Instant};

use testkit::listen;

use super::support::Setup;

#[derive(Clone, Copy, Default, PartialEq)]
pub(crate) enum Fault {
    #[default]
    None,
    /// Rejects writes until an object is deleted.
    Full,
    /// Rejects writes, and repeats the session token as S3 does.
    Expired,
    /// Closes each connection without a response.
    Unreachable,
    /// Stores segments, but never confirms them.
    Slow,
    /// Rejects deletions after this many more.
    DeletesLeft(u32),
    /// Confirms deletions, but keeps the objects.
    IgnoresDeletes,
    /// Sends only half of each object with this in its name, and announces that length.
    Truncated(&'static str),
    /// Never responds to a read of a segment, and counts those in [`State::blocked_reads`].
    BlocksSegmentReads,
    /// Delays the requests with this in their first line until [`MockS3::release`], and counts them
    /// in [`State::blocked`].
    Blocks(&'static str),
}

/// How the server truncates and continues a listing.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) enum Paging {
    /// Version 2 of ListObjects.
    #[default]
    Token,
    /// Version 2, but without a token, so that only `start-after` continues.
    StartAfter,
    /// Version 1, with `NextMarker`.
    NextMarker,
    /// Version 1, where the client takes the last name as the marker.
    LastName,
    /// The rest send the first page again and again: with the same token, with a new token each
    /// time, with the same marker, or with neither.
    SameToken,
    NewTokens,
    SameMarker,
    Stuck,
    /// Truncates before the first name, and does not say where to continue.
    Empty,
    /// Sends an error with the status 200.
    Error,
}

#[derive(Default)]
pub(crate) struct State {
    pub(crate) paging: Paging,
    /// The most names in a page of a listing with a delimiter.
    pub(crate) directory_page_max: Option<usize>,
    /// The same without a delimiter.
    pub(crate) object_page_max: Option<usize>,
    pub(crate) fault: Fault,
    pub(crate) requests: usize,
    pub(crate) blocked_reads: usize,
    /// As with Object Lock, writes need a checksum and make versions.
    pub(crate) is_locked: bool,
    /// As with R2, only the response to a write names a version.
    pub(crate) returns_version_on_write_only: bool,
    /// As with R2, a name can be written once a second. This has the time of each last write.
    pub(crate) write_times: Option<BTreeMap<String, Instant>>,
    pub(crate) blocked: usize,
    /// The keys that were listed or requested.
    pub(crate) accessed_keys: BTreeSet<String>,
    pub(crate) objects: BTreeMap<String, Vec<u8>>,
}

#[derive(Clone, Default)]
pub(crate) struct MockS3 {
    state: Arc<Mutex<State>>,
    released: Arc<Condvar>,
}

impl MockS3 {
    /// Starts a server, and makes it the store of `setup`.
    pub(crate) fn attach(setup: &mut Setup) -> Self {
        let mock = Self::default();
        let server = mock.clone();
        let address = listen(move |socket| {
            let server = server.clone();
            thread::spawn(move || server.serve(&socket));
            Ok(())
        });
        let url = format!("http://{address}");
        setup.store = "s3://bucket/some/prefix";
        setup.env_vars = vec![
            ("AWS_ENDPOINT_URL", url.clone()),
            // Even with a bug, no request leaves this machine.
            ("AWS_METADATA_ENDPOINT", url),
            ("AWS_ACCESS_KEY_ID", "id".to_owned()),
            ("AWS_SECRET_ACCESS_KEY", "secret".to_owned()),
        ];

        mock
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic")
    }

    pub(crate) fn release(&self) {
        self.state().fault = Fault::None;
        self.released.notify_all();
    }

    fn serve(&self, mut socket: &TcpStream) -> io::Result<()> {
        let mut reader = BufReader::new(socket);
        loop {
            let lines = reader.by_ref().lines().map_while(Result::ok);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            let length =
                head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
            let mut body = vec![0; length.unwrap_or(0)];
            reader.read_exact(&mut body)?;
            let fault = self.state().fault;
            let Some(line) = head.first().filter(|_| fault != Fault::Unreachable) else {
                return Ok(());
            };
            if matches!(fault, Fault::Blocks(text) if line.contains(text)) {
                self.state().blocked += 1;
                drop(self.released.wait_while(self.state(), |state| state.fault == fault));
            }
            let is_locked = self.state().is_locked;
            let has_checksum = head.iter().any(|line| line.starts_with("x-amz-checksum-"));
            let (status, mut body) = if is_locked && line.starts_with("PUT") && !has_checksum {
                (400, b"InvalidRequest".into())
            } else {
                self.state().respond(line, body)
            };
            if matches!(fault, Fault::Truncated(name) if line.starts_with("GET") && line.contains(name))
            {
                body.truncate(body.len() / 2);
            }
            let has_version =
                is_locked || self.state().returns_version_on_write_only && line.starts_with("PUT");
            let version = if has_version { "x-amz-version-id: 1\r\n" } else { "" };
            if fault == Fault::Slow && line.starts_with("PUT") && line.contains("/segment-") {
                continue;
            }
            if fault == Fault::BlocksSegmentReads
                && line.starts_with("GET")
                && line.contains("/segment-")
            {
                self.state().blocked_reads += 1;
                continue;
            }
            let head = format!(
                "HTTP/1.1 {status} \r\nETag: \"1\"\r\n{version}Content-Length: {}\r\n\r\n",
                body.len()
            );
            socket.write_all(&[head.into_bytes(), body].concat())?;
        }
    }
}

impl State {
    fn respond(&mut self, line: &str, body: Vec<u8>) -> (u16, Vec<u8>) {
        self.requests += 1;
        let args: Vec<&str> = line.split(' ').collect();
        if let Some((_, query)) = args[1].split_once('?') {
            return (200, self.list(&query.replace("%2F", "/")).into());
        }
        let Some(key) = args[1].strip_prefix("/bucket/") else { return (404, Vec::new()) };
        self.accessed_keys.insert(key.to_owned());
        if args[0] == "PUT"
            && let Some(write_times) = &mut self.write_times
        {
            if write_times.get(key).is_some_and(|time| time.elapsed() < Duration::from_secs(1)) {
                return (429, b"SlowDown".into());
            }
            write_times.insert(key.to_owned(), Instant::now());
        }
        match (args[0], self.fault) {
            ("GET", _) => {
                return self
                    .objects
                    .get(key)
                    .map_or((404, Vec::new()), |value| (200, value.clone()));
            }
            ("PUT", Fault::Full) => return (403, b"QuotaExceeded".into()),
            ("PUT", Fault::Expired) => {
                return (
                    400,
                    b"<Error><Code>ExpiredToken</Code><Token-0>of the session</Token-0></Error>"
                        .into(),
                );
            }
            ("PUT", _) => drop(self.objects.insert(key.to_owned(), body)),
            (_, Fault::IgnoresDeletes) => {}
            (_, Fault::DeletesLeft(0)) => return (403, b"AccessDenied".into()),
            (_, fault) => {
                self.objects.remove(key);
                self.fault = match fault {
                    Fault::DeletesLeft(remaining) => Fault::DeletesLeft(remaining - 1),
                    _ => Fault::None,
                };
            }
        }
        (200, Vec::new())
    }

    fn list(&mut self, query: &str) -> String {
        let parameter = |name| query.split('&').find_map(|value| value.strip_prefix(name));
        let prefix = parameter("prefix=").unwrap_or_default();
        let after = match self.paging {
            Paging::Token => parameter("continuation-token=").or(parameter("start-after=")),
            Paging::StartAfter => parameter("start-after="),
            Paging::NextMarker | Paging::LastName => parameter("marker="),
            Paging::Error => return "<Error><Code>SlowDown</Code></Error>".to_owned(),
            _ => None,
        };
        let has_delimiter = parameter("delimiter=").is_some();
        // The size of each object, and `None` for each directory.
        let names = self.objects.iter().filter_map(|(key, body)| {
            Some(match key.strip_prefix(prefix)?.split_once('/') {
                Some((dir, _)) if has_delimiter => (format!("{prefix}{dir}/"), None),
                _ => (key.clone(), Some(body.len())),
            })
        });
        let names = BTreeMap::from_iter(names.filter(|(name, _)| Some(name.as_str()) > after));
        let page_max = if has_delimiter { self.directory_page_max } else { self.object_page_max };
        let limit = parameter("max-keys=").map_or(1000, |value| value.parse().expect("a number"));
        let limit =
            if self.paging == Paging::Empty { 0 } else { page_max.unwrap_or(1000).min(limit) };
        let page = Vec::from_iter(names.iter().take(limit));
        if !has_delimiter {
            self.accessed_keys.extend(page.iter().map(|(key, _)| (*key).clone()));
        }
        let is_truncated = names.len() > limit;
        let last = page.last().map_or("", |(name, _)| name.as_str());
        let token = |token| format!("<NextContinuationToken>{token}</NextContinuationToken>");
        let next = match self.paging {
            _ if !is_truncated => String::new(),
            Paging::Token | Paging::SameToken => token(last.to_owned()),
            Paging::NewTokens => token(self.requests.to_string()),
            Paging::NextMarker | Paging::SameMarker => format!("<NextMarker>{last}</NextMarker>"),
            _ => String::new(),
        };
        let entries = String::from_iter(page.iter().map(|(name, size)| match size {
            None => format!("<CommonPrefixes><Prefix>{name}</Prefix></CommonPrefixes>"),
            Some(size) => format!(
                "<Contents><Key>{name}</Key><Size>{size}</Size><LastModified>2000-01-01T00:00:00Z</LastModified></Contents>"
            ),
        }));
        format!(
            "<ListBucketResult><IsTruncated>{is_truncated}</IsTruncated>{next}{entries}</ListBucketResult>"
        )
    }
}
