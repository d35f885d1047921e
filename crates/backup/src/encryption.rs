//! The age keys that encrypt and decrypt a store.
//!
//! The store never holds a whole public key, only its first characters, the *label*. A reader of
//! the store therefore lacks the secret that hides the fingerprints of revisions, which the backup
//! process must compare without a private key.

#![expect(
    deprecated,
    reason = "age-keygen made X25519 keys by default until 1.4, and stores use them"
)]

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Write};
use std::path::Path;

use age::{DecryptError, Decryptor, Encryptor, pq, x25519};

use crate::catalog::timeline_ids;
use crate::format::{DIGEST_BYTES, SHAPE_BYTES, fingerprint};
use crate::name::ObjectName;
use crate::object::sha256;
use crate::put_hash::{PutHash, short_hash};
use crate::{BaseSnapshot, Change, Error, Result, Store, Timeline};

/// The length of a label. It distinguishes keys, and leaves out about 190 bits of an X25519 key.
const LABEL_CHARS: usize = 16;
/// Each recipient adds up to 1.6 kB to each segment.
const RECIPIENTS_MAX: usize = 32;
const KEY_FILE_BYTES_MAX: u64 = 1 << 20;
/// The length of the field in a masked fingerprint that identifies the set of recipients.
const SECRET_ID_BYTES: usize = 8;

/// The public keys for writing and the private keys for reading. Without any, a store is only
/// compressed.
#[derive(Default)]
pub struct Encryption {
    /// Keyed by the encoded key, so that neither order nor duplicates count as a change.
    recipients: BTreeMap<String, Box<dyn age::Recipient + Send + Sync>>,
    /// With the label of each public key.
    identities: Vec<(String, Box<dyn age::Identity + Send + Sync>)>,
}

impl Encryption {
    /// Adds a public key to which new objects are encrypted.
    pub fn add_recipient(&mut self, text: &str) -> Result {
        let text = text.trim();
        if let Ok(key) = text.parse::<x25519::Recipient>() {
            self.recipients.insert(key.to_string(), Box::new(key));
        } else if let Ok(key) = text.parse::<pq::Recipient>() {
            self.recipients.insert(key.to_string(), Box::new(key));
        } else if text.to_ascii_uppercase().contains("AGE-SECRET-KEY-") {
            return Err(rejection(
                "this is a private key. Pass its public key, which `age-keygen -y FILE` prints",
            ));
        } else {
            return Err(rejection(
                "this is not a public key of age (age1... or age1pq1...), or it is mistyped",
            ));
        }
        if self.recipients.len() > RECIPIENTS_MAX {
            return Err(rejection(format!("there are more than {RECIPIENTS_MAX} recipients")));
        }
        self.encryptor().map(drop).map_err(|_| {
            rejection("post-quantum keys cannot be mixed with X25519 keys, which would undo their protection. \
                       `age-keygen -pq=false` makes an X25519 key, and `age-keygen -pq` a post-quantum one")
        })
    }

    /// Adds the public keys in a file, one on each line.
    pub fn add_recipients_file(&mut self, path: &Path) -> Result {
        for_each_key(path, |line| self.add_recipient(line))
    }

    /// Adds the private keys in a file, as `age-keygen` writes it.
    pub fn add_identity_file(&mut self, path: &Path) -> Result {
        for_each_key(path, |line| {
            if let Ok(key) = line.parse::<x25519::Identity>() {
                self.identities.push((label(&key.to_public().to_string()), Box::new(key)));
            } else if let Ok(key) = line.parse::<pq::Identity>() {
                self.identities.push((label(&key.to_public().to_string()), Box::new(key)));
            } else if line.starts_with("age1") {
                return Err(rejection(
                    "this is a public key. Reading needs the private key, AGE-SECRET-KEY-...",
                ));
            } else {
                return Err(rejection(
                    "this is not a private key of age (AGE-SECRET-KEY-...), or it is mistyped. \
                     SSH keys, plugins and files with a passphrase are not supported",
                ));
            }
            Ok(())
        })
    }

    /// The labels of the recipients, sorted. Empty if new objects are not encrypted.
    pub(crate) fn labels(&self) -> Vec<String> {
        self.recipients.keys().map(|key| label(key)).collect()
    }

    /// Whether an object with these labels is not encrypted, or one of the private keys decrypts
    /// it.
    #[must_use]
    pub fn can_read(&self, labels: &[String]) -> bool {
        labels.is_empty() || self.identities.iter().any(|(label, _)| labels.contains(label))
    }

    fn encryptor(&self) -> Result<Encryptor, age::EncryptError> {
        Encryptor::with_recipients(
            self.recipients.values().map(|key| &**key as &dyn age::Recipient),
        )
    }

    pub(crate) fn encrypt(&self, plaintext: Vec<u8>) -> io::Result<Vec<u8>> {
        if self.recipients.is_empty() {
            return Ok(plaintext);
        }
        let mut writer = self.encryptor().map_err(io::Error::other)?.wrap_output(Vec::new())?;
        writer.write_all(&plaintext)?;
        writer.finish()
    }

    /// Returns a reader of the plain content of the object `name`, which was encrypted to `labels`.
    pub(crate) fn decrypt<'a>(
        &self,
        name: &str,
        labels: &[String],
        body: &'a [u8],
    ) -> Result<Box<dyn Read + 'a>> {
        if labels.is_empty() {
            return Ok(Box::new(body));
        }
        let matching = self.identities.iter().filter(|(label, _)| labels.contains(label));
        let keys = matching.map(|(_, key)| &**key as &dyn age::Identity);
        match Decryptor::new_buffered(body).and_then(|decryptor| decryptor.decrypt(keys)) {
            Ok(reader) => Ok(Box::new(reader)),
            Err(DecryptError::NoMatchingKeys) => Err(self.missing_key(name, labels)),
            Err(_) => Err(Error::Corrupted(name.to_owned(), "it cannot be decrypted")),
        }
    }

    fn missing_key(&self, name: &str, labels: &[String]) -> Error {
        let identity_labels =
            Vec::from_iter(self.identities.iter().map(|(label, _)| label.clone()));
        let problem = match identity_labels.as_slice() {
            [] => "no private key was given".to_owned(),
            identity_labels => {
                format!("the given private key belongs to {}", format_labels(identity_labels))
            }
        };
        Error::Key(format!(
            "{name} is encrypted to {}, but {problem}. Pass the file with the matching key as --identity",
            format_labels(labels)
        ))
    }

    /// Prepares the metadata of a base snapshot for the store, where it is readable without a key.
    pub(crate) fn prepare_metadata(&self, base_snapshot: BaseSnapshot) -> BaseSnapshot {
        let put_hashes =
            base_snapshot.put_hashes.iter().map(|put_hash| self.mask_put_hash(*put_hash));
        BaseSnapshot {
            fingerprint: self.mask(&base_snapshot.fingerprint),
            put_hashes: put_hashes.collect(),
            recipients: self.labels(),
            ..base_snapshot
        }
    }

    /// Turns a put hash into its stored form. With recipients, that needs their whole public keys.
    pub(crate) fn mask_put_hash(&self, put_hash: PutHash) -> PutHash {
        if self.recipients.is_empty() {
            return put_hash;
        }
        let secret = sha256(self.recipients.keys());
        PutHash { hash: short_hash(&[&secret, &put_hash.hash.to_be_bytes()]), ..put_hash }
    }

    /// Whether the fingerprints and put hashes of an object with these labels can be compared
    /// exactly.
    pub(crate) fn can_compare(&self, labels: &[String]) -> bool {
        labels.is_empty() || labels == self.labels()
    }

    /// Turns a [`fingerprint`] into its stored form. Without recipients, that is the digest. With
    /// them it is the shape, an ID of the recipients, and a hash of the digest for which the whole
    /// public keys are needed.
    pub(crate) fn mask(&self, fingerprint: &[u8]) -> Vec<u8> {
        let Some((digest, shape)) = fingerprint.split_at_checked(DIGEST_BYTES) else {
            return Vec::new();
        };
        if self.recipients.is_empty() {
            return digest.to_vec();
        }
        let secret = sha256(self.recipients.keys());
        let keyed = sha256([&secret, digest]);
        [shape, &sha256([secret])[..SECRET_ID_BYTES], &keyed[..]].concat()
    }

    /// Whether a stored fingerprint matches these changes. If the recipients have changed, only the
    /// shape is compared.
    pub(crate) fn fingerprint_matches(&self, stored: &[u8], changes: &[Change]) -> bool {
        let actual = fingerprint(changes);
        let Some((digest, shape)) = actual.split_at_checked(DIGEST_BYTES) else {
            return stored.is_empty();
        };
        if stored.len() == DIGEST_BYTES {
            return stored == digest;
        }
        let masked = self.mask(&actual);
        let id = SHAPE_BYTES..SHAPE_BYTES + SECRET_ID_BYTES;
        if masked.get(id.clone()) == stored.get(id) {
            masked == stored
        } else {
            stored.starts_with(shape)
        }
    }
}

impl std::fmt::Debug for Encryption {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Encryption").field(&self.labels()).finish()
    }
}

/// Fails if an encrypted store would continue unencrypted. It only reads, so a backup process calls
/// it before it claims the store.
pub(crate) async fn check_recipients(store: &Store) -> Result {
    let ids = timeline_ids(store).await?;
    if !store.encryption().recipients.is_empty() {
        return Ok(());
    }
    for id in ids.into_iter().rev() {
        let timeline = Timeline::load_recent(store, id).await?;
        // Falls back on the other objects if the head is lost.
        let base_snapshot = timeline
            .base_snapshots
            .last()
            .map(|base_snapshot| ObjectName::BaseSnapshot(base_snapshot.restore_point));
        let segment = timeline
            .segments()
            .try_fold(None, |_, segment_range| segment_range.map(ObjectName::Segment).map(Some))?;
        for name in [Some(ObjectName::Head), segment, base_snapshot].into_iter().flatten() {
            match store.read(&id.path(name)).await {
                Ok(object) if object.recipients.is_empty() => return Ok(()),
                Ok(object) => {
                    return Err(rejection(format!(
                        "the store is encrypted to {}, and this follower would write plain text. Pass --recipient \
                         or --recipients-file, or use another store for a backup without encryption",
                        format_labels(&object.recipients)
                    )));
                }
                Err(error) if error.is_loss() => {}
                Err(error) => return Err(error),
            }
        }
    }
    Ok(())
}

fn label(public_key: &str) -> String {
    public_key.chars().take(LABEL_CHARS).collect()
}

fn format_labels(labels: &[String]) -> String {
    let abbreviated = labels
        .iter()
        .take(RECIPIENTS_MAX)
        .map(|recipient| format!("{}...", label(recipient).escape_debug()));
    Vec::from_iter(abbreviated).join(" or ")
}

fn rejection(text: impl Into<String>) -> Error {
    Error::Rejected(text.into())
}

/// Calls `add` with each line that is neither empty nor a comment. Errors never quote a line, which
/// may be secret.
fn for_each_key(path: &Path, mut add: impl FnMut(&str) -> Result) -> Result {
    if path.to_string_lossy().to_ascii_uppercase().starts_with("AGE-SECRET-KEY-") {
        return Err(rejection("pass the name of a file, not the key itself"));
    }
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| file.take(KEY_FILE_BYTES_MAX + 1).read_to_end(&mut bytes))
        .map_err(|error| rejection(format!("{path:?}: {}", gotext::os_error(&error))))?;
    if bytes.len() as u64 > KEY_FILE_BYTES_MAX {
        return Err(rejection(format!("{path:?} is too large for a file of keys")));
    }
    let text =
        stdio::encoding::decode(&bytes).map_err(|error| rejection(format!("{path:?}: {error}")))?;
    let mut count = 0;
    for (number, line) in (1..).zip(text.lines()) {
        let key = line.split('#').next().unwrap_or_default().trim();
        // `age-keygen` prints this line to the terminal, from where it is copied.
        let key = key.strip_prefix("Public key: ").unwrap_or(key);
        if !key.is_empty() {
            add(key).map_err(|error| rejection(format!("line {number} of {path:?}: {error}")))?;
            count += 1;
        }
    }
    if count == 0 { Err(rejection(format!("{path:?} holds no key"))) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use age::secrecy::ExposeSecret;
    use api::mvccpb::KeyValue;

    use super::*;

    fn to(recipient: &impl ToString) -> Encryption {
        let mut encryption = Encryption::default();
        encryption.add_recipient(&recipient.to_string()).expect("a key");
        encryption
    }

    #[test]
    fn keys_of_both_kinds_are_read_from_files_as_people_save_them() {
        let classic = x25519::Identity::generate();
        let quantum = pq::Identity::generate();
        let secrets = [classic.to_string(), quantum.to_string()];
        let [first, second] = secrets.each_ref().map(ExposeSecret::expose_secret);
        let text = format!("\u{feff}# created\r\n\r\n{first} \r\n{second} # new");
        let file = tempfile::NamedTempFile::new().expect("a file");
        for bytes in
            [text.clone().into_bytes(), text.encode_utf16().flat_map(u16::to_le_bytes).collect()]
        {
            std::fs::write(&file, bytes).expect("write");
            let mut reader = Encryption::default();
            reader.add_identity_file(file.path()).expect("keys");
            for writer in [to(&classic.to_public()), to(&quantum.to_public())] {
                let body = writer.encrypt(b"value".into()).expect("encrypt");
                let plaintext = reader.decrypt("name", &writer.labels(), &body).expect("decrypt");
                assert_eq!(io::read_to_string(plaintext).expect("read"), "value");
            }
            let error = reader.add_recipients_file(file.path()).expect_err("private").to_string();
            assert!(error.contains("line 3") && !error.contains(first), "{error}");
        }
        assert!(to(&classic.to_public()).add_recipient(&quantum.to_public().to_string()).is_err());
    }

    #[test]
    fn only_the_whole_public_key_tests_a_guess_against_a_fingerprint() {
        let put = |value: &'static str| {
            [Change {
                is_delete: false,
                kv: KeyValue { value: value.into(), ..KeyValue::default() },
            }]
        };
        let [local, other] = [(); 2].map(|()| to(&x25519::Identity::generate().to_public()));
        let stored = local.mask(&fingerprint(&put("1")));
        assert!(
            local.fingerprint_matches(&stored, &put("1"))
                && !local.fingerprint_matches(&stored, &put("2"))
        );
        assert!(
            other.fingerprint_matches(&stored, &put("2"))
                && !other.fingerprint_matches(&stored, &put("22"))
        );
        let plaintext = Encryption::default().mask(&fingerprint(&put("1")));
        assert!(
            local.fingerprint_matches(&plaintext, &put("1"))
                && !local.fingerprint_matches(&plaintext, &put("2"))
        );
    }
}
