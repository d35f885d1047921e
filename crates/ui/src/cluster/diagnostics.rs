//! Runs the checks of `etcdctl doctor` for the web UI.

use serde_json::{Value, json};
use tokio::sync::Semaphore;

use crate::error::{Code, Result};
use crate::store::Store;

/// `permits` has one permit, since an examination makes each member read its database.
pub(crate) async fn examine(store: &Store, permits: &Semaphore) -> Result<Value> {
    let _permit = permits.try_acquire().map_err(|_| {
        Code::Busy.with_message("The cluster is being examined already. Try again in a moment.")
    })?;
    let options = doctor::Options { timeout: store.timeout, ..doctor::Options::default() };
    Ok(json!(doctor::examine(&store.client, &options).await))
}
