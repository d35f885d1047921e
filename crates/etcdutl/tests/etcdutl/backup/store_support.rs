//! Keys, copies of stores, and direct access to a store, for the tests of formats and maintenance.

use std::fs;
use std::path::{Path, PathBuf};

use age::secrecy::ExposeSecret;
use backup::{Store, StoreOptions};
use testkit::{PATIENCE, in_time};

use super::support::Setup;

impl Setup {
    /// Writes a private key to a file as `age-keygen` does, and returns its public key.
    #[expect(deprecated, reason = "existing stores use X25519 keys")]
    pub(crate) fn make_key(&self, file: &str) -> String {
        let key = age::x25519::Identity::generate();
        let text =
            format!("# public key: {}\n{}\n", key.to_public(), key.to_string().expose_secret());
        fs::write(self.dir.join(file), text).expect("write");
        key.to_public().to_string()
    }

    /// Makes the store a copy of one in `fixtures`. Never write those again.
    pub(crate) fn copy_fixture(&self, name: &str) {
        let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures").join(name);
        testkit::copy_dir(&fixture, &self.dir.join("store"));
    }

    /// The files of the store whose names begin with `kind`, sorted.
    pub(crate) fn files(&self, kind: &str) -> Vec<PathBuf> {
        let mut files = files_below(&self.dir.join("store"));
        files.retain(|file| {
            file.file_name().is_some_and(|name| name.to_string_lossy().starts_with(kind))
        });
        files.sort();
        files
    }

    /// Opens the store in this process, for a test that interleaves the steps of commands.
    pub(crate) fn with_store<T>(&self, steps: impl AsyncFnOnce(&Store) -> backup::Result<T>) -> T {
        let options = StoreOptions {
            create: false,
            timeout: PATIENCE,
            s3_endpoint: None,
            s3_role_credentials: false,
            encryption: backup::Encryption::default().into(),
        };
        let store = Store::open(&self.dir.join("store"), &options).expect("a store");
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.expect("a runtime").block_on(in_time("the steps", steps(&store))).expect("steps")
    }
}

fn files_below(path: &Path) -> Vec<PathBuf> {
    match path.read_dir() {
        Ok(entries) => entries.flatten().flat_map(|entry| files_below(&entry.path())).collect(),
        Err(_) => vec![path.to_owned()],
    }
}
