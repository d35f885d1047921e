//! Reads and writes the objects of a backup, in a directory or in an S3 bucket.

mod bucket;
mod directory;
mod list;
mod location;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use object_store::{ObjectStore, ObjectStoreExt};
use prost::Message;

use self::location::Clients;
use crate::block::Block;
use crate::format::{PART_BYTES, Segment, fingerprint};
use crate::listing::ScratchSpace;
use crate::name::ObjectName;
use crate::object::{Object, parse};
use crate::{Discontinuity, Encryption, Error, Loss, Result, TimelineId};
use list::Lister;
pub(crate) use list::ObjectRange;

/// The largest object, which is protobuf's limit. Only a revision that deletes millions of keys
/// comes near it.
const OBJECT_BYTES_MAX: u64 = 2 << 30;
const MESSAGE_BYTES_MAX: u64 = OBJECT_BYTES_MAX / 2;
/// The size of a part with its tag and length.
const PART_MESSAGE_BYTES_MAX: u64 = PART_BYTES + 16;

/// How a store is opened.
#[derive(Clone, Debug)]
pub struct StoreOptions {
    /// Whether a missing directory is created.
    pub create: bool,
    /// The request timeout.
    pub timeout: Duration,
    /// The URL of an S3-compatible server. It overrides `AWS_ENDPOINT_URL`.
    pub s3_endpoint: Option<String>,
    /// Whether the cloud's metadata and token services may be queried for credentials.
    pub s3_role_credentials: bool,
    /// The keys for writing and reading.
    pub encryption: Arc<Encryption>,
}

/// The place where the backups of one cluster are kept. Each write is atomic and durable.
#[derive(Debug)]
pub struct Store {
    name: String,
    arguments: String,
    clients: Clients,
    scratch: Arc<ScratchSpace>,
    timeout: Duration,
    encryption: Arc<Encryption>,
    /// Whether the bucket has rejected a write without a checksum, and accepted it with one.
    needs_checksums: AtomicBool,
    /// Whether the bucket has versioning enabled, once a read has shown it.
    is_versioned: OnceLock<bool>,
    #[cfg(test)]
    cost: std::sync::Mutex<tests::Cost>,
}

impl Store {
    /// Opens a directory, or `s3://BUCKET/PREFIX` with the settings in the variables `AWS_*`.
    pub fn open(location: &std::path::Path, options: &StoreOptions) -> Result<Self> {
        let name = location::describe(location);
        let clients = location::open(location, options).map_err(|error| {
            Error::Rejected(format!("cannot open the store {location:?}: {error}"))
        })?;
        let (needs_checksums, is_versioned) = Default::default();
        let encryption = Arc::clone(&options.encryption);
        Ok(Self {
            name,
            arguments: "STORE".to_owned(),
            clients,
            scratch: ScratchSpace::new(std::env::temp_dir()),
            timeout: options.timeout,
            encryption,
            needs_checksums,
            is_versioned,
            #[cfg(test)]
            cost: std::sync::Mutex::default(),
        })
    }

    /// Keeps long listings in this directory, instead of the system's temporary one.
    #[must_use]
    pub fn with_work_dir(self, work_dir: PathBuf) -> Self {
        Self { scratch: ScratchSpace::new(work_dir), ..self }
    }

    /// Sets the quoted words that open this store in the commands that errors suggest.
    #[must_use]
    pub fn with_arguments(self, arguments: String) -> Self {
        Self { arguments, ..self }
    }

    pub(crate) fn arguments(&self) -> &str {
        &self.arguments
    }

    /// The absolute path or the URL.
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn is_directory(&self) -> bool {
        matches!(self.clients.lister, Lister::Directory(_))
    }

    /// The keys with which the store was opened.
    #[must_use]
    pub fn encryption(&self) -> &Encryption {
        &self.encryption
    }

    /// Whether a write has shown that the bucket has versioning enabled. Then a deletion frees no
    /// space.
    #[must_use]
    pub fn is_versioned(&self) -> bool {
        self.is_versioned.get() == Some(&true)
    }

    /// Writes a message. Segments and parts are compressed and encrypted; all else is readable
    /// without a key.
    pub(crate) async fn put(&self, name: &str, message: &impl Message) -> Result {
        if message.encoded_len() as u64 > MESSAGE_BYTES_MAX {
            return Err(Discontinuity::RevisionTooLarge.into());
        }
        let mut object = Object { recipients: self.encryption.labels(), ..Object::default() };
        let message = Bytes::from(message.encode_to_vec());
        match ObjectName::of_path(name) {
            Some(ObjectName::Part(..)) => object.blocks.push(self.pack_bytes(message).await?),
            Some(ObjectName::Segment(segment_range)) => {
                let mut segment = parse::<Segment>(name, message.clone())?;
                let mut block = self.pack_bytes(message).await?;
                if !block.recipients.is_empty() {
                    let mask = |put_hash| self.encryption.mask_put_hash(put_hash);
                    block.put_hashes = segment.put_hashes().map(mask).collect();
                }
                let last = segment.revisions.pop().unwrap_or_default();
                object.fingerprint = self.encryption.mask(&fingerprint(&last.changes));
                object.blocks.push(Block { last_revision: segment_range.last.revision, ..block });
            }
            _ => object.message = message,
        }
        self.write(name, &object).await
    }

    /// Reads a message in either format.
    pub(crate) async fn get<M: Message + Default>(&self, name: &str) -> Result<M> {
        self.unpack(name, self.read(name).await?).await
    }

    /// Like [`Self::get`], for an object that may be missing or corrupted.
    pub(crate) async fn get_unless_lost<M: Message + Default>(
        &self,
        name: &str,
    ) -> Result<Option<M>> {
        match self.get(name).await {
            Err(error) if error.is_loss() => Ok(None),
            result => result.map(Some),
        }
    }

    /// Compresses and encrypts a message, for a field of an object that is readable without a key.
    pub(crate) async fn pack(&self, message: &impl Message) -> Result<Block> {
        self.pack_bytes(message.encode_to_vec().into()).await
    }

    /// Reverses [`Self::pack`] for a block of the object `name`.
    pub(crate) async fn unpack_block<M: Message + Default>(
        &self,
        name: &str,
        block: Block,
    ) -> Result<M> {
        self.unpack(name, Object { blocks: vec![block], ..Object::default() }).await
    }

    async fn pack_bytes(&self, message: Bytes) -> Result<Block> {
        self.run_blocking(move |encryption| Block::pack(&message, encryption)).await
    }

    pub(crate) async fn unpack<M: Message + Default>(
        &self,
        name: &str,
        object: Object,
    ) -> Result<M> {
        if object.blocks.is_empty() {
            // A small field would otherwise keep the connection's whole buffer alive.
            return parse(name, Bytes::copy_from_slice(&object.message));
        }
        let is_part = matches!(ObjectName::of_path(name), Some(ObjectName::Part(..)));
        let bytes_max = if is_part { PART_MESSAGE_BYTES_MAX } else { MESSAGE_BYTES_MAX };
        let owned_name = name.to_owned();
        let plaintext = self.run_blocking(move |encryption| {
            let mut plaintext = Vec::new();
            for block in &object.blocks {
                block.open(&owned_name, encryption, &mut plaintext, bytes_max)?;
            }
            Ok(plaintext)
        });
        parse(name, plaintext.await?.into())
    }

    /// Runs `work` on another thread, so that it does not delay the backup process's probes.
    async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Encryption) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let encryption = Arc::clone(&self.encryption);
        tokio::task::spawn_blocking(move || work(&encryption))
            .await
            .map_err(std::io::Error::other)?
    }

    pub(crate) async fn write(&self, name: &str, object: &Object) -> Result {
        let bytes = object.to_bytes(name);
        #[cfg(test)]
        self.cost().add_bytes(bytes.len() as u64);
        let _guard = WriteGuard { store: self, name };
        let Clients { objects, with_checksums, .. } = &self.clients;
        let Some(with_checksums) = with_checksums else {
            return self.write_with(objects, name, bytes).await;
        };
        if !self.needs_checksums.load(Ordering::Relaxed) {
            match self.write_with(objects, name, bytes.clone()).await {
                Err(Error::Store { reason, .. }) if requires_checksum(&reason) => {}
                result => return result,
            }
        }
        self.write_with(with_checksums, name, bytes).await?;
        self.needs_checksums.store(true, Ordering::Relaxed);
        Ok(())
    }

    async fn write_with(&self, client: &impl ObjectStore, name: &str, bytes: Bytes) -> Result {
        let written = self.request("write", name, client.put(&name.into(), bytes.into())).await?;
        if !is_version(written.version.as_deref()) || self.is_versioned.get().is_some() {
            return Ok(());
        }
        // Cloudflare R2 has no versioning. It returns a version ID for a write, but not for a read.
        let Ok(read) = self.request("read", name, client.get(&name.into())).await else {
            return Ok(());
        };
        let is_versioned = is_version(read.meta.version.as_deref());
        let is_first_check = self.is_versioned.set(is_versioned).is_ok();
        if is_first_check && is_versioned {
            tracing::warn!(
                "the bucket keeps versions, so objects that are replaced or removed still take space. \
                 Add a lifecycle rule that expires noncurrent versions"
            );
        }
        Ok(())
    }

    /// Reads an object and checks its checksum. It counts as corrupted only if the store itself has
    /// the bad bytes.
    pub(crate) async fn read(&self, name: &str) -> Result<Object> {
        let first = self.read_bytes(name).await?;
        match Object::from_bytes(name, &first) {
            Err(Error::Corrupted(..)) => {}
            result => return result,
        }
        let second = self.read_bytes(name).await?;
        let corruption = match Object::from_bytes(name, &second) {
            Err(corruption @ Error::Corrupted(..)) => corruption,
            result => return result,
        };
        let reason = match Box::pin(self.listed_size(name)).await? {
            Some(size) if size > second.len() as u64 => {
                format!("the answer was cut short after {} of {size} bytes", second.len())
            }
            _ if first != second => "two reads gave different bytes".to_owned(),
            _ => return Err(corruption),
        };
        Err(Error::Store { action: format!("read {name}"), reason })
    }

    async fn read_bytes(&self, name: &str) -> Result<Bytes> {
        let path = name.into();
        let response =
            self.request("read", name, if_found(self.clients.objects.get(&path))).await?;
        let response = response.ok_or_else(|| Error::Missing(Loss::Object(name.to_owned())))?;
        if response.meta.size > OBJECT_BYTES_MAX {
            return Err(Error::Corrupted(name.to_owned(), "it is too large"));
        }
        #[cfg(test)]
        self.cost().add_bytes(response.meta.size);
        self.request("read", name, response.bytes()).await
    }

    pub(crate) async fn exists(&self, name: &str) -> Result<bool> {
        let path = name.into();
        Ok(self.request("read", name, if_found(self.clients.objects.get(&path))).await?.is_some())
    }

    async fn listed_size(&self, name: &str) -> Result<Option<u64>> {
        // A read ahead may be suspended while its caller lists, so it must not lock the index of a
        // directory.
        if self.is_directory() {
            let path = name.into();
            let file =
                self.request("read", name, if_found(self.clients.objects.head(&path))).await?;
            return Ok(file.map(|file| file.size));
        }
        if let Some((id, name)) = TimelineId::of_path(name).zip(ObjectName::of_path(name)) {
            let revisions = name.revision()..=name.revision();
            let listing = match name.kind() {
                Some(kind) if !name.is_marker() => {
                    self.list_ranges(id, &[ObjectRange::new(kind, revisions)]).await?
                }
                _ => self.list(id).await?,
            };
            let entry = listing.entries(name).next().transpose()?;
            return Ok(entry.filter(|entry| entry.name == name).map(|entry| entry.bytes));
        }
        Ok(Box::pin(self.list_root(name)).await?.sizes.get(name).copied())
    }

    pub(crate) async fn delete(&self, name: &str) -> Result {
        self.record_change(name, false);
        match self
            .request("delete", name, if_found(self.clients.objects.delete(&name.into())))
            .await
        {
            Err(Error::Store { reason, .. }) => {
                self.record_change(name, true);
                Err(Error::DeleteFailed(name.to_owned(), reason))
            }
            result => result.map(drop),
        }
    }

    pub(crate) async fn directories(&self) -> Result<BTreeSet<String>> {
        Ok(Box::pin(self.list_root("the timelines")).await?.directories)
    }

    /// Makes the next listings include what other processes have added.
    pub(crate) fn forget_listings(&self) {
        if let Lister::Directory(directory) = &self.clients.lister {
            directory.invalidate_indexes();
        }
    }

    fn record_change(&self, name: &str, exists: bool) {
        if let Lister::Directory(directory) = &self.clients.lister {
            directory.record_change(name, exists);
        }
    }

    /// Removes the temporary files that killed writers have left in the directories that were
    /// listed. A bucket has none.
    pub(crate) async fn remove_temporary_files(&self) -> Result {
        let Lister::Directory(directory) = &self.clients.lister else { return Ok(()) };
        let directory = Arc::clone(directory);
        let removing = blocking(move || directory.remove_temporary_files());
        self.request("delete", "temporary files", removing).await
    }

    /// Runs a step of the listing of a directory.
    async fn on_disk<T: Send + 'static>(
        &self,
        id: TimelineId,
        step: impl FnOnce() -> std::io::Result<T> + Send + 'static,
    ) -> Result<T> {
        self.request("list", &id.to_string(), blocking(step)).await
    }

    async fn request<T, E: std::error::Error>(
        &self,
        verb: &str,
        name: &str,
        request: impl Future<Output = Result<T, E>>,
    ) -> Result<T> {
        #[cfg(test)]
        self.cost().add_request(verb);
        let reason = match tokio::time::timeout(self.timeout, request).await {
            Ok(Ok(response)) => return Ok(response),
            Ok(Err(error)) => describe(&error),
            Err(_) => format!("no answer within {}", gotext::std_duration(self.timeout)),
        };
        Err(Error::Store { action: format!("{verb} {name}"), reason })
    }
}

/// Records a write when it finishes. A failed or cancelled write may still have taken effect.
struct WriteGuard<'a> {
    store: &'a Store,
    name: &'a str,
}

impl Drop for WriteGuard<'_> {
    fn drop(&mut self) {
        self.store.record_change(self.name, true);
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> std::io::Result<T> + Send + 'static,
) -> std::io::Result<T> {
    tokio::task::spawn_blocking(work).await?
}

async fn if_found<T>(
    request: impl Future<Output = object_store::Result<T>>,
) -> object_store::Result<Option<T>> {
    match request.await {
        Err(object_store::Error::NotFound { .. }) => Ok(None),
        result => result.map(Some),
    }
}

/// Describes an error on one line, with the root cause, which the HTTP client's own message leaves
/// out.
fn describe(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let cause = std::iter::successors(error.source(), |error| error.source()).last();
    if let Some(cause) = cause.map(ToString::to_string).filter(|cause| !text.contains(cause)) {
        text = format!("{text}: {cause}");
    }
    without_details(&text).replace(char::is_control, " ")
}

/// Keeps only the code and the message of a server's error in XML. The other elements repeat the
/// request, with its session token.
fn without_details(text: &str) -> String {
    let Some(start) = ["<?xml", "<Error"].iter().filter_map(|tag| text.find(tag)).min() else {
        return text.to_owned();
    };
    let element = |name| text.split_once(&format!("<{name}>"))?.1.split('<').next();
    let elements: Vec<&str> = ["Code", "Message"].into_iter().filter_map(element).collect();
    format!("{}{}", &text[..start], elements.join(": "))
}

fn is_version(id: Option<&str>) -> bool {
    id.is_some_and(|id| !["", "null"].contains(&id))
}

/// Whether the reason for a rejected write may be that the bucket has Object Lock, and the request
/// had no checksum.
fn requires_checksum(reason: &str) -> bool {
    let reason = reason.to_ascii_lowercase();
    ["400 bad request", "content-md5", "x-amz-checksum"]
        .iter()
        .any(|pattern| reason.contains(pattern))
}
