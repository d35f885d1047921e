//! The command `make-mirror`.

mod extra_keys;
mod record;

use std::cell::Cell;
use std::collections::VecDeque;
use std::time::Duration;

use client::mirror::Syncer;
use client::{Client, Delete, EtcdError, Event, EventType, Put};
use cobra::{Flag, Kind};

use crate::exit::{ERROR, Exit};
use crate::session::Session;
use crate::{output, printable};
use extra_keys::Policy;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(30);

#[rustfmt::skip]
pub(crate) const FLAGS: &[Flag] = &[
    Flag::text("prefix", "Key-value prefix to mirror"),
    Flag::new("rev", Kind::Int, "0", "Specify the kv revision to start to mirror"),
    Flag::new("max-txn-ops", Kind::Uint, "128", "Maximum number of operations permitted in a transaction during syncing updates."),
    Flag::text("dest-prefix", "destination prefix to mirror a prefix to a different prefix in the destination cluster"),
    Flag::switch("no-dest-prefix", "mirror key-values to the root of the destination cluster"),
    Flag::text("extra-keys", "What to do at startup with keys that only the destination has: keep or delete (default: delete those that the source has deleted)").choices(&["keep", "delete"]),
    Flag::text("dest-cert", "Identify secure client using this TLS certificate file for the destination cluster"),
    Flag::text("dest-key", "Identify secure client using this TLS key file"),
    Flag::text("dest-cacert", "Verify certificates of TLS enabled secure servers using this CA bundle"),
    Flag::new("dest-insecure-transport", Kind::Bool, "true", "Disable transport security for client connections"),
    Flag::text("dest-user", "Destination username[:password] for authentication (prompt if password is not supplied)"),
    Flag::text("dest-password", "Destination password for authentication (if this option is used, --user option shouldn't include password)"),
];

pub(crate) fn run(session: &mut Session) -> Result<(), Exit> {
    session.expect_args(1, "make-mirror takes one destination argument")?;
    let policy = Policy::read(&session.input)?;
    let access = session.destination_access()?;
    let destination = session.connect_as(&[session.arg(0)], &access)?;
    let source = session.client()?;
    let input = &session.input;
    if input.bool("no-dest-prefix") && !input.bytes("dest-prefix").is_empty() {
        return Err(Exit::arguments(
            "`--dest-prefix` and `--no-dest-prefix` cannot be set at the same time, choose one",
        ));
    }
    let prefix = input.bytes("prefix").to_vec();
    // DIFF(etcd): with `--rev`, upstream etcdctl removes the prefix unless another one is given.
    let dest_prefix = match input.bytes("dest-prefix") {
        b"" if input.bool("no-dest-prefix") => Vec::new(),
        b"" => prefix.clone(),
        new => new.to_vec(),
    };
    let mirror = Mirror {
        destination,
        prefix,
        dest_prefix,
        max_txn_ops: usize::try_from(input.uint("max-txn-ops")).unwrap_or(usize::MAX).max(1),
        policy,
        timeout: session.timeout(),
        mirrored_keys: Cell::new(0),
    };
    let start_revision = (input.int("rev") - 1).max(0);
    session.wait(async {
        tokio::select! {
            result = mirror.run(&source, start_revision) => result,
            never = mirror.report_progress() => never,
        }
    })
}

/// A running copy.
struct Mirror {
    destination: Client,
    prefix: Vec<u8>,
    dest_prefix: Vec<u8>,
    max_txn_ops: usize,
    policy: Policy,
    /// The timeout for finding out why the destination is full, or what the source has deleted.
    timeout: Duration,
    /// Number of keys written or deleted so far.
    mirrored_keys: Cell<u64>,
}

impl Mirror {
    /// Copies all keys, and then every change. If `start_revision` is a revision, it copies only
    /// the changes after it.
    async fn run(&self, source: &Client, start_revision: i64) -> Result<(), Exit> {
        let mut syncer = Syncer::new(source, self.prefix.clone()).revision(start_revision);
        if start_revision == 0 {
            let response = source.get(self.prefix.clone()).prefix().count_only().await?;
            let header = response.header.unwrap_or_default();
            extra_keys::delete(self, source, header, self.policy).await?;
            syncer = syncer.revision(header.revision);
            let mut initial_sync = syncer.sync_base().await?;
            while let Some(chunk) = initial_sync.next().await? {
                for kv in chunk.kvs {
                    if let Err(error) = self.destination.put(self.dest_key(&kv.key), kv.value).await
                    {
                        let missing_data = format!("the keys from {} on", gotext::quote(&kv.key));
                        return Err(self.explain(error, &missing_data, "without --rev").await);
                    }
                    self.add_mirrored_keys(1);
                }
            }
        }
        let mut updates = syncer.sync_updates().await?;
        while let Some(response) = updates.next().await {
            self.apply(response?.events).await?;
        }
        Err(Exit::new(ERROR, "the watch of the source has ended"))
    }

    /// Applies all changes of a revision in one transaction, unless they are too many or too large
    /// for one.
    async fn apply(&self, events: Vec<Event>) -> Result<(), Exit> {
        let revision = |event: &Event| event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
        for group in events.chunk_by(|a, b| revision(a) == revision(b)) {
            let mut batches = VecDeque::from_iter(group.chunks(self.max_txn_ops));
            while let Some(events) = batches.pop_front() {
                let mut txn = self.destination.txn();
                for event in events {
                    let kv = event.kv.clone().unwrap_or_default();
                    let key = self.dest_key(&kv.key);
                    txn = match event.r#type() {
                        EventType::Put => txn.then(Put::new(key, kv.value)),
                        EventType::Delete => txn.then(Delete::new(key)),
                    };
                }
                if let Err(error) = txn.await {
                    if error.is_too_large() && events.len() > 1 {
                        let (first, second) = events.split_at(events.len() / 2);
                        batches.push_front(second);
                        batches.push_front(first);
                        continue;
                    }
                    let first_revision = revision(&events[0]);
                    let missing_data = format!("the changes from revision {first_revision} on");
                    return Err(self
                        .explain(error, &missing_data, &format!("with --rev={first_revision}"))
                        .await);
                }
                self.add_mirrored_keys(events.len() as u64);
            }
        }
        Ok(())
    }

    /// Turns the error of a write into the command's failure. If the destination is full, it says
    /// why, and how to continue.
    ///
    /// DIFF(etcd): upstream etcdctl prints only the first line.
    async fn explain(&self, error: client::Error, missing_data: &str, flags: &str) -> Exit {
        if !error.is(EtcdError::NoSpace) {
            return error.into();
        }
        let mut lines = vec![
            error.to_string(),
            format!(
                "The mirror is incomplete: it may lack {missing_data}. Make room in the destination, and run the command again {flags}."
            ),
        ];
        let causes = doctor::no_space_causes(&self.destination.with_timeout(self.timeout)).await;
        lines.extend(causes.iter().map(|cause| format!("Cause: {}", printable::escape(cause))));
        Exit::new(ERROR, lines.join("\n"))
    }

    fn dest_key(&self, key: &[u8]) -> Vec<u8> {
        let rest = key.strip_prefix(self.prefix.as_slice()).unwrap_or(key);
        [self.dest_prefix.as_slice(), rest].concat()
    }

    fn add_mirrored_keys(&self, keys: u64) {
        self.mirrored_keys.set(self.mirrored_keys.get() + keys);
    }

    /// Prints the number of copied keys every 30 seconds.
    async fn report_progress(&self) -> Result<(), Exit> {
        loop {
            tokio::time::sleep(PROGRESS_INTERVAL).await;
            output::line(&self.mirrored_keys.get().to_string());
        }
    }
}
