//! An S3 server on the loopback address, with one bucket and with faults.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::thread;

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

#[derive(Default)]
pub(crate) struct State {
    pub(crate) fault: Fault,
    pub(crate) requests: usize,
    pub(crate) blocked_reads: usize,
    /// As with Object Lock, writes need a checksum and make versions.
    pub(crate) is_locked: bool,
    /// As with R2, only the response to a write names a version.
    pub(crate) returns_version_on_write_only: bool,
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
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let url = format!("http://{}", listener.local_addr().expect("an address"));
        setup.store = "s3://bucket/some/prefix";
        setup.env_vars = vec![
            ("AWS_ENDPOINT_URL", url.clone()),
            // Even with a bug, no request leaves this machine.
            ("AWS_METADATA_ENDPOINT", url),
            ("AWS_ACCESS_KEY_ID", "id".to_owned()),
            ("AWS_SECRET_ACCESS_KEY", "secret".to_owned()),
        ];
        let mock = Self::default();
        let handles = std::iter::repeat(mock.clone());
        thread::spawn(move || {
            for (socket, mock) in listener.incoming().flatten().zip(handles) {
                thread::spawn(move || mock.serve(&socket));
            }
        });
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
        let after =
            parameter("continuation-token=").or(parameter("start-after=")).unwrap_or_default();
        let mut page = Vec::from_iter(
            self.objects.iter().filter(|(key, _)| key.starts_with(prefix) && key.as_str() > after),
        );
        let mut token = String::new();
        if parameter("delimiter=").is_none() {
            let limit =
                parameter("max-keys=").map_or(1000, |value| value.parse().expect("a number"));
            if page.len() > limit {
                page.truncate(limit);
                token =
                    format!("<NextContinuationToken>{}</NextContinuationToken>", page[limit - 1].0);
            }
            self.accessed_keys.extend(page.iter().map(|(key, _)| (*key).clone()));
        }
        let entries = page.into_iter().filter_map(|(key, body)| {
            Some(match key.strip_prefix(prefix)?.split_once('/') {
                Some((dir, _)) => format!("<CommonPrefixes><Prefix>{prefix}{dir}/</Prefix></CommonPrefixes>"),
                None => format!(
                    "<Contents><Key>{key}</Key><Size>{}</Size><LastModified>2000-01-01T00:00:00Z</LastModified></Contents>",
                    body.len()
                ),
            })
        });
        format!(
            "<ListBucketResult>{}{token}</ListBucketResult>",
            String::from_iter(BTreeSet::from_iter(entries))
        )
    }
}
